//! Looks up S3 objects for the other services that read them.

use berth_types::s3::{Bucket, Object, Tables};

use crate::state::Installation;

/// An S3 object that was looked up by ARN, with its bucket.
#[derive(Clone, Copy, Debug)]
pub struct ObjectRef<'a> {
    pub bucket_name: &'a str,
    pub key: &'a str,
    pub bucket: &'a Bucket,
    pub object: &'a Object,
}

// === impl Installation ===

impl Installation {
    /// Returns the S3 tables.
    pub fn s3(&self) -> &Tables {
        &self.s3
    }
}

/// Returns the ARN of a bucket, or of an object if `path` is `BUCKET/KEY`.
pub fn arn(path: &str, deployment: &Installation) -> String {
    format!("arn:{}:s3:::{path}", deployment.scope().partition)
}

/// Looks up an object by its ARN, `arn:PARTITION:s3:::BUCKET/KEY`.
pub fn locate<'a>(arn: &'a str, deployment: &'a Installation) -> Option<ObjectRef<'a>> {
    let (bucket_name, key) = arn.splitn(6, ':').nth(5)?.split_once('/')?;
    let bucket = deployment.s3.bucket(bucket_name).ok()?;
    Some(ObjectRef { bucket_name, key, bucket, object: bucket.object(key).ok()? })
}
