//! The revisions of an application. They are not stored separately: they are those of its retained deployments.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::codedeploy::v1 as pb;
use berth_state::state::State;
use berth_types::core::error::{ApiError, CodeDeployError, Exception};
use berth_types::core::time::Timestamp;

use super::deployment::{record, status};
use super::describe::check_batch;
use super::{application, error};

/// What identifies a revision: its AppSpec file, or the file's bucket, key and ETag.
type Key<'a> = [&'a str; 3];

struct Revision<'a> {
    location: &'a pb::RevisionLocation,
    first_used: Timestamp,
    last_used: Timestamp,
    /// The deployment groups whose last successful deployment has this revision.
    groups: Vec<String>,
}

/// Implements GetApplicationRevision.
pub fn get(
    request: &pb::GetApplicationRevisionRequest,
    view: &State,
) -> Result<pb::GetApplicationRevisionResponse, ApiError> {
    let known = revisions(request.application_name(), view)?;
    let found = request.revision.as_ref().and_then(|wanted| known.get(&key(wanted))).ok_or_else(|| {
        let text =
            format!("No deployment of the application {} has this revision.", request.application_name());
        error(CodeDeployError::RevisionDoesNotExist.into(), text)
    })?;
    Ok(pb::GetApplicationRevisionResponse {
        application_name: request.application_name.clone(),
        revision: Some(found.location.clone()),
        revision_info: Some(found.info()),
    })
}

/// Implements BatchGetApplicationRevisions. Unknown revisions are omitted.
pub fn batch(
    request: &pb::BatchGetApplicationRevisionsRequest,
    view: &State,
) -> Result<pb::BatchGetApplicationRevisionsResponse, ApiError> {
    check_batch(request.revisions.len())?;
    let known = revisions(request.application_name(), view)?;
    let found =
        request.revisions.iter().filter_map(|wanted| known.get(&key(wanted))).map(|found| pb::RevisionInfo {
            revision_location: Some(found.location.clone()),
            generic_revision_info: Some(found.info()),
        });
    Ok(pb::BatchGetApplicationRevisionsResponse {
        application_name: request.application_name.clone(),
        revisions: found.collect(),
    })
}

/// Implements ListApplicationRevisions.
pub fn list(
    request: &pb::ListApplicationRevisionsRequest,
    view: &State,
) -> Result<pb::ListApplicationRevisionsResponse, ApiError> {
    let invalid = |text: &str| Err(error(Exception::Validation, text.to_owned()));
    let mut found: Vec<_> = revisions(request.application_name(), view)?.into_values().collect();
    if let Some(bucket) = &request.s3_bucket {
        let is_wanted = |file: &pb::S3Location| {
            file.bucket() == bucket && file.key().starts_with(request.s3_key_prefix())
        };
        found.retain(|revision| revision.location.s3_location.as_ref().is_some_and(is_wanted));
    } else if request.s3_key_prefix.is_some() {
        return invalid("s3KeyPrefix requires s3Bucket.");
    }
    match request.deployed() {
        "" | "ignore" => {}
        "include" => found.retain(|revision| !revision.groups.is_empty()),
        "exclude" => found.retain(|revision| revision.groups.is_empty()),
        _ => return invalid("deployed must be include, exclude or ignore."),
    }
    match request.sort_by() {
        "" | "registerTime" | "firstUsedTime" => found.sort_by_key(|revision| revision.first_used),
        "lastUsedTime" => found.sort_by_key(|revision| revision.last_used),
        _ => return invalid("sortBy must be registerTime, firstUsedTime or lastUsedTime."),
    }
    match request.sort_order() {
        "" | "ascending" => {}
        "descending" => found.reverse(),
        _ => return invalid("sortOrder must be ascending or descending."),
    }
    let revisions = found.iter().map(|revision| revision.location.clone()).collect();
    Ok(pb::ListApplicationRevisionsResponse { revisions, next_token: None })
}

// === impl Revision ===

impl Revision<'_> {
    fn info(&self) -> pb::GenericRevisionInfo {
        pb::GenericRevisionInfo {
            deployment_groups: self.groups.clone(),
            first_used_time: Some(self.first_used.to_message()),
            last_used_time: Some(self.last_used.to_message()),
            register_time: Some(self.first_used.to_message()),
        }
    }
}

fn revisions<'a>(name: &str, view: &'a State) -> Result<BTreeMap<Key<'a>, Revision<'a>>, ApiError> {
    let mut groups: BTreeSet<String> = application(name, view)?.groups.keys().cloned().collect();
    let mut revisions = BTreeMap::new();
    for deployment in view.codedeploy().deployments().filter(|it| it.spec.application_name() == name) {
        let (Some(location), at) = (&deployment.spec.revision, deployment.created_at) else { continue };
        let new = Revision { location, first_used: at, last_used: at, groups: Vec::new() };
        let revision = revisions.entry(key(location)).or_insert(new);
        // Deployments come newest first.
        revision.first_used = at;
        if status(record(deployment, view)) == "Succeeded" {
            revision.groups.extend(groups.take(deployment.spec.deployment_group_name()));
        }
    }
    Ok(revisions)
}

fn key(location: &pb::RevisionLocation) -> Key<'_> {
    if let Some(file) = &location.s3_location {
        return [file.bucket(), file.key(), file.e_tag()];
    }
    let file = location.app_spec_content.as_ref().or(location.string.as_ref());
    ["", file.map_or("", pb::AppSpecContent::content), ""]
}
