//! Finds objects for the services that read them.

use berth_proto::ecs::v1 as ecs;

use super::{Bucket, Object, Tables};
use crate::state::Installation;

/// An object that an ARN names.
#[derive(Clone, Copy, Debug)]
pub struct Located<'a> {
    /// The name of its bucket.
    pub bucket_name: &'a str,
    /// Its key.
    pub key: &'a str,
    /// Its bucket.
    pub bucket: &'a Bucket,
    /// The object.
    pub object: &'a Object,
}

// === impl Installation ===

impl Installation {
    /// Buckets and objects.
    pub fn s3(&self) -> &Tables {
        &self.s3
    }
}

/// The ARN of a bucket, or of an object if `path` is `BUCKET/KEY`.
pub fn arn(path: &str, deployment: &Installation) -> String {
    format!("arn:{}:s3:::{path}", deployment.scope().partition)
}

/// The object `arn:PARTITION:s3:::BUCKET/KEY`, if it exists.
pub fn locate<'a>(arn: &'a str, deployment: &'a Installation) -> Option<Located<'a>> {
    let (bucket_name, key) = arn.splitn(6, ':').nth(5)?.split_once('/')?;
    let bucket = deployment.s3.bucket(bucket_name).ok()?;
    Some(Located { bucket_name, key, bucket, object: bucket.object(key).ok()? })
}

/// The ARN of a log router's configuration file, if it is in S3.
pub fn router_file(container: &ecs::ContainerDefinition) -> Option<&str> {
    let options = &container.firelens_configuration.as_ref()?.options;
    options.get("config-file-type").filter(|kind| *kind == "s3")?;
    Some(options.get("config-file-value").map_or("", String::as_str))
}
