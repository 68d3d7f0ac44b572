//! Stores nested and large templates in S3. Keys contain a checksum, so a rollback finds the template that it had.

use berth_proto::admin::v1::WhoAmIRequest;
use berth_proto::s3::v1 as s3;
use serde_json::{Value, json};

use crate::context::Session;
use crate::deploy::manifest::checksum;
use crate::failure::Failure;

const BUCKET: &str = "berth-templates";

/// Returns the `TemplateURL` that a template nested in `stack` will have.
pub fn nested_url(stack: &str, template: &Value) -> Value {
    json!({"Fn::Sub": format!("s3://{BUCKET}/${{AWS::Region}}/{stack}/{}", checksum(&template.to_string()))})
}

/// Stores a template of `stack`, and returns its URL.
pub(super) async fn put(session: &Session, stack: &str, template: &Value) -> Result<String, Failure> {
    let text = template.to_string();
    let key = prefix(session, stack).await? + &checksum(&text);
    let url = format!("s3://{BUCKET}/{key}");
    let content = Some(s3::Content { body: text.into(), ..Default::default() });
    let request = s3::PutObjectRequest { bucket_name: BUCKET.to_owned(), key, content, ..Default::default() };
    match session.client.call(request.clone()).await {
        Err(failure) if failure.is("NoSuchBucket") => {}
        result => return result.map(|_| url),
    }
    let bucket = s3::CreateBucketRequest { bucket_name: BUCKET.to_owned(), ..Default::default() };
    match session.client.call(bucket).await {
        Err(failure) if !failure.is("BucketAlreadyOwnedByYou") => Err(failure),
        _ => session.client.call(request).await.map(|_| url),
    }
}

/// Deletes the templates of a deleted stack.
pub(super) async fn remove(session: &Session, stack: &str) -> Result<(), Failure> {
    super::data::delete_objects(session, BUCKET, &prefix(session, stack).await?).await
}

/// Buckets are shared by all regions, and stack names are not.
async fn prefix(session: &Session, stack: &str) -> Result<String, Failure> {
    Ok(format!("{}/{stack}/", session.client.call(WhoAmIRequest {}).await?.region))
}
