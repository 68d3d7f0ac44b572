//! Task definitions. Every change, except to tags, registers a new revision.
//!
//! Unlike on AWS, a replaced revision stays active, so that a service can still be rolled back to it. It is tagged as
//! replaced, and deregistered when enough newer revisions have been replaced or when the resource is deleted.

use serde_json::{Value, json};

use super::ECS;
use crate::api::Failure;
use crate::resource::json::{at, list, renamed, text};
use crate::resource::spec::Source::{Id, Path};
use crate::resource::spec::{Call, Delete, Find, Read, Spec, reusable_name};
use crate::resource::step::{Step, or_missing};
use crate::resource::{Progress, limits, tag};

/// The tag of a revision that its stack no longer uses.
const REPLACED: &str = "cloudformation:replaced";

pub(super) const TASK_DEFINITION: Spec = Spec {
    name: "AWS::ECS::TaskDefinition",
    naming: reusable_name("Family", 255),
    mutable: "Tags",
    immutable: "ContainerDefinitions Cpu EnableFaultInjection EphemeralStorage ExecutionRoleArn InferenceAccelerators \
        IpcMode Memory NetworkMode PidMode PlacementConstraints ProxyConfiguration RequiresCompatibilities \
        RuntimePlatform TaskRoleArn Volumes",
    find: Find::ByToken(Read::With(|r| Box::pin(async move { find(r, revisions(r).await?).await }))),
    create: Some(Read::At(
        Call("RegisterTaskDefinition", |r| {
            let proxy = renamed(&r["ProxyConfiguration"], "ProxyConfigurationProperties", "Properties");
            r.except("", json!({"Family": r.name(), "ProxyConfiguration": proxy, "Tags": r.tags()}))
        }),
        "taskDefinition/taskDefinitionArn",
    )),
    id: Path(""),
    attributes: &[("TaskDefinitionArn", Id)],
    delete: Delete::Steps(|r| Box::pin(delete(r))),
    ..ECS
};

pub(super) const DAEMON_TASK_DEFINITION: Spec = Spec {
    name: "AWS::ECS::DaemonTaskDefinition",
    naming: reusable_name("Family", 200),
    mutable: "Tags",
    immutable: "ContainerDefinitions Cpu ExecutionRoleArn IpcMode Memory PidMode TaskRoleArn Volumes",
    find: Find::ByToken(Read::With(|r| Box::pin(find_of_daemon(r)))),
    create: Some(Read::At(
        Call("RegisterDaemonTaskDefinition", |r| r.except("", json!({"Family": r.name(), "Tags": r.tags()}))),
        "daemonTaskDefinitionArn",
    )),
    id: Path(""),
    attributes: &[("DaemonTaskDefinitionArn", Id)],
    delete: Delete::Once(Call("DeleteDaemonTaskDefinition", |r| json!({"daemonTaskDefinition": r.id()}))),
    ..ECS
};

/// Returns the ARNs of the family's newest active revisions, newest first.
async fn revisions(r: Step<'_>) -> Result<Vec<Value>, Failure> {
    let request = json!({"familyPrefix": r.name(), "sort": "DESC", "maxResults": limits::SEARCHED_REVISIONS});
    Ok(list(at(&r.call("ListTaskDefinitions", request).await?, "taskDefinitionArns")).to_vec())
}

async fn tags_of(r: Step<'_>, arn: &Value) -> Result<tag::Tags, Failure> {
    Ok(tag::parse(at(&or_missing(r.call("ListTagsForResource", json!({"resourceArn": arn})).await)?, "tags")))
}

async fn find(r: Step<'_>, arns: Vec<Value>) -> Result<Value, Failure> {
    for arn in arns {
        if tags_of(r, &arn).await?.get(tag::TOKEN).is_some_and(|token| token == r.token()) {
            return Ok(arn);
        }
    }
    Ok(Value::Null)
}

async fn find_of_daemon(r: Step<'_>) -> Result<Value, Failure> {
    let request = json!({"family": r.name(), "sort": "DESC", "maxResults": limits::SEARCHED_REVISIONS});
    let listed = r.call("ListDaemonTaskDefinitions", request).await?;
    find(r, list(at(&listed, "daemonTaskDefinitions")).iter().map(|it| it["arn"].clone()).collect()).await
}

async fn delete(r: Step<'_>) -> Result<Progress, Failure> {
    let mut doomed = vec![json!(r.id())];
    // A rollback deregisters only the failed revision, because the earlier revisions are in use again.
    if !r.context.is_rollback {
        let (mut replaced, mut has_successor) = (Vec::new(), false);
        for arn in revisions(r).await?.into_iter().filter(|arn| arn != r.id()) {
            let tags = tags_of(r, &arn).await?;
            let has = |key: &str, value: &str| tags.get(key).is_some_and(|found| found == value);
            // Skip task definition revisions that lack this stack resource's tags. The checks below handle revisions
            // that a deployment pipeline registered with a copy of those tags.
            if !has(tag::STACK, r.context.stack_name) || !has(tag::LOGICAL_ID, r.context.logical_id) {
                continue;
            }
            if has(REPLACED, &text(&arn)) {
                replaced.push(arn);
            } else if !has(tag::TOKEN, r.token()) && revision(&text(&arn)) > revision(r.id()) {
                has_successor = true;
            }
        }
        if has_successor {
            let mark = json!({"resourceArn": r.id(), "tags": [{"key": REPLACED, "value": r.id()}]});
            // If tagging fails (too many tags, or no permission), the revision is deregistered, as on AWS.
            match r.call("TagResource", mark).await {
                Ok(_) => doomed.clear(),
                Err(failure) if failure.is_transient => return Err(failure),
                Err(_) => {}
            }
            replaced.drain(..replaced.len().min(limits::RETAINED_REVISIONS - 1));
        }
        doomed.splice(..0, replaced);
    }
    for arn in doomed {
        or_missing(r.call("DeregisterTaskDefinition", json!({"taskDefinition": arn})).await)?;
    }
    Ok(Progress::Done)
}

fn revision(arn: &str) -> u64 {
    arn.rsplit(':').next().and_then(|number| number.parse().ok()).unwrap_or(0)
}
