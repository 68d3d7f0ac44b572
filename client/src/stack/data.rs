//! Finds the data that the deletion or update of a stack would destroy, so that it is deleted only on request.

use berth_proto::cloudformation::v1 as pb;
use berth_proto::s3::v1 as s3;
use berth_stack::template::parse_document;
use serde_json::Value;

use crate::context::Session;
use crate::failure::Failure;

/// The resources with data that a change deletes.
#[derive(Default)]
pub struct Data {
    descriptions: Vec<String>,
    /// The buckets that must be emptied first.
    buckets: Vec<String>,
}

/// What a change of a stack does to one of its resources.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Kept,
    Removed,
    /// Replaced without `UpdateReplacePolicy: Retain`.
    Replaced,
}

pub(super) async fn delete_objects(session: &Session, bucket: &str, prefix: &str) -> Result<(), Failure> {
    let mut after = String::new();
    loop {
        let keys = keys(session, bucket, prefix, after).await?;
        let Some(last) = keys.last().cloned() else { return Ok(()) };
        after = last;
        session.client.call(s3::DeleteObjectsRequest { bucket_name: bucket.to_owned(), keys }).await?;
    }
}

/// Returns the template with which a stack is deployed.
pub async fn deployed_template(session: &Session, id: &str) -> Result<Value, Failure> {
    let request = pb::GetTemplateRequest { stack_name: Some(id.to_owned()), ..Default::default() };
    parse_document(session.client.call(request).await?.template_body()).map_err(Failure::rejected)
}

// === impl Data ===

impl Data {
    /// Finds the data of stacks that are to be deleted. Fails for a protected stack, whose buckets must not be emptied.
    pub async fn of_deleted(session: &Session, stacks: &[pb::Stack]) -> Result<Self, Failure> {
        let mut data = Self::default();
        for stack in stacks {
            if stack.enable_termination_protection() {
                return Err(Failure::rejected(format!(
                    "the stack {} has termination protection",
                    stack.stack_name()
                )));
            }
            data.add(session, stack.stack_id(), &|_| Outcome::Removed).await?;
        }
        Ok(data)
    }

    /// Adds the data of a stack and its nested stacks, except for the resources that are kept.
    pub async fn add(
        &mut self,
        session: &Session,
        id: &str,
        outcome_of: &(dyn Fn(&str) -> Outcome + Sync),
    ) -> Result<(), Failure> {
        let request =
            pb::DescribeStackResourcesRequest { stack_name: Some(id.to_owned()), ..Default::default() };
        let mut template = Value::Null;
        for resource in session.client.call(request).await?.stack_resources {
            let (logical_id, name) = (resource.logical_resource_id(), resource.physical_resource_id());
            let outcome = outcome_of(logical_id);
            let noun = match resource.resource_type() {
                _ if name.is_empty() || outcome == Outcome::Kept => continue,
                _ if matches!(resource.resource_status(), "DELETE_COMPLETE" | "DELETE_SKIPPED") => continue,
                "AWS::CloudFormation::Stack" => "stack",
                "AWS::S3::Bucket" => "bucket",
                "AWS::SecretsManager::Secret" => "secret",
                "AWS::SSM::Parameter" => "parameter",
                "AWS::ECR::Repository" => "repository",
                _ => continue,
            };
            if template.is_null() {
                template = deployed_template(session, id).await?;
            }
            let declared = &template["Resources"][logical_id];
            let policy = if outcome == Outcome::Removed { &declared["DeletionPolicy"] } else { &Value::Null };
            let is_bucket = resource.resource_type() == "AWS::S3::Bucket";
            match resource.resource_type() {
                _ if policy.as_str().is_some_and(|policy| policy.starts_with("Retain")) => {}
                "AWS::CloudFormation::Stack" => {
                    Box::pin(self.add(session, name, &|_| Outcome::Removed)).await?
                }
                _ if is_bucket && keys(session, name, "", String::new()).await?.is_empty() => {}
                _ => {
                    let cause = if outcome == Outcome::Replaced { " (replaced)" } else { "" };
                    self.descriptions.push(format!("the {noun} {name}{cause}"));
                    // A policy that is computed may turn out to be `Retain`.
                    if is_bucket && declared.is_object() && !policy.is_object() {
                        self.buckets.push(name.to_owned());
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns a note for each resource, or an error unless the user has allowed the deletion.
    pub fn confirm(&self, is_allowed: bool) -> Result<Vec<String>, Failure> {
        if is_allowed || self.descriptions.is_empty() {
            return Ok(self
                .descriptions
                .iter()
                .map(|one| format!("This deletes {one} with its data."))
                .collect());
        }
        Err(Failure::rejected(format!("this would delete data:\n  {}", self.descriptions.join("\n  ")))
            .hint("run `berth apply` with `--delete-data`, or first deploy these resources with `DeletionPolicy` and `UpdateReplacePolicy` set to Retain"))
    }

    /// An update never empties a bucket, because it may still roll back.
    pub fn check_buckets_are_empty(&self) -> Result<(), Failure> {
        let Some(bucket) = self.buckets.first() else { return Ok(()) };
        Err(Failure::rejected(format!("the bucket {bucket} would be deleted, but has objects")).hint(
            "empty it, or first deploy it with `DeletionPolicy` and `UpdateReplacePolicy` set to Retain",
        ))
    }

    pub(super) async fn empty_buckets(&self, session: &Session) -> Result<(), Failure> {
        for bucket in &self.buckets {
            delete_objects(session, bucket, "").await?;
        }
        Ok(())
    }
}

/// Returns one page of a bucket's keys.
async fn keys(
    session: &Session,
    bucket: &str,
    prefix: &str,
    start_after: String,
) -> Result<Vec<String>, Failure> {
    let (bucket_name, prefix) = (bucket.to_owned(), prefix.to_owned());
    match session
        .client
        .call(s3::ListObjectsRequest { bucket_name, prefix, start_after, ..Default::default() })
        .await
    {
        Err(failure) if failure.is("NoSuchBucket") => Ok(Vec::new()),
        page => Ok(page?.objects.into_iter().map(|object| object.key).collect()),
    }
}
