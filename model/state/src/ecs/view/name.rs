//! Parses and resolves references to ECS resources (short names, ids and ARNs), and defines the rules for names.

use std::sync::Arc;

use berth_types::core::arn::resource_part;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{
    ClusterName, Family, InstanceId, ServiceKey, ServiceName, TaskDefinitionKey, TaskId,
};
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::task_definition::{TaskDefinition, TaskDefinitionStatus};

use crate::state::State;

/// The cluster that is used when a request does not name one.
pub const DEFAULT_CLUSTER: &str = "default";

/// The maximum length of a cluster, service, family or container name.
pub const NAME_LENGTH: usize = 255;

/// Returns whether `text` is a valid cluster, service, family or container name.
pub fn is_name(text: &str) -> bool {
    (1..=NAME_LENGTH).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
}

/// Parses a cluster name or ARN. An absent or empty reference means the cluster `default`.
pub fn cluster(reference: Option<&str>, view: &State) -> Result<ClusterName, ApiError> {
    let text = reference.filter(|text| !text.is_empty()).unwrap_or(DEFAULT_CLUSTER);
    check_scope(text, view)?;
    let wrong_kind = |_| ApiError::invalid(format!("Invalid cluster ARN: {text}."));
    let name = resource_part("cluster", text).map_err(wrong_kind)?;
    if is_name(name) { Ok(ClusterName::new(name)) } else { Err(bad_name("cluster name", name)) }
}

/// Validates the name of a new cluster. An absent or empty name means `default`.
pub fn new_cluster(name: Option<&str>) -> Result<ClusterName, ApiError> {
    let name = name.filter(|text| !text.is_empty()).unwrap_or(DEFAULT_CLUSTER);
    if is_name(name) { Ok(ClusterName::new(name)) } else { Err(bad_name("cluster name", name)) }
}

/// Returns the cluster that a request refers to, or an error if the cluster is missing or not ACTIVE.
pub fn active_cluster<'a>(reference: Option<&str>, view: &'a State) -> Result<&'a Cluster, ApiError> {
    let name = cluster(reference, view)?;
    let missing = || match view.cluster(&name) {
        Some(_inactive) => ApiError::cluster_inactive(),
        None => ApiError::cluster_not_found(),
    };
    view.active_cluster(&name).ok_or_else(missing)
}

/// Parses a service name, or a service ARN in the short or long format, into the key of a service in `cluster`.
pub fn service(reference: &str, cluster: &ClusterName, view: &State) -> Result<ServiceKey, ApiError> {
    check_scope(reference, view)?;
    let name = in_cluster("service", reference, cluster)?;
    if !is_name(name) {
        return Err(bad_name("service name", name));
    }
    Ok(ServiceKey { cluster: cluster.clone(), name: ServiceName::new(name) })
}

/// Parses a task id, or a task ARN in the short or long format. A long ARN must name `cluster`.
pub fn task(reference: &str, cluster: &ClusterName, view: &State) -> Result<TaskId, ApiError> {
    check_scope(reference, view)?;
    let id = in_cluster("task", reference, cluster)?;
    check_id_length("taskId", id)?;
    strip_hyphens(id).parse().map_err(|_| ApiError::invalid(format!("Invalid task identifier: {id}.")))
}

/// Parses a container instance id, or its ARN in the short or long format. A long ARN must name `cluster`.
pub fn instance(reference: &str, cluster: &ClusterName, view: &State) -> Result<InstanceId, ApiError> {
    check_scope(reference, view)?;
    let id = in_cluster("container-instance", reference, cluster)?;
    check_id_length("containerInstanceId", id)?;
    let malformed = |_| ApiError::invalid(format!("Invalid container instance identifier: {id}."));
    strip_hyphens(id).parse().map_err(malformed)
}

/// A parsed reference to a task definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DefinitionReference {
    /// The latest ACTIVE revision of a family.
    Latest(Family),
    /// A specific revision of a family.
    Exactly(TaskDefinitionKey),
}

/// Parses `family`, `family:revision` or a task definition ARN. Does not check that the task definition exists.
pub fn definition_reference(reference: &str, view: &State) -> Result<DefinitionReference, ApiError> {
    check_scope(reference, view)?;
    let malformed = || {
        ApiError::client(format!(
            "Invalid task definition: {reference:?} is not a family, family:revision or ARN."
        ))
    };
    let text = resource_part("task-definition", reference).map_err(|_| malformed())?;
    let (family, revision) = text.split_once(':').map_or((text, None), |(family, rest)| (family, Some(rest)));
    if !is_name(family) {
        return Err(malformed());
    }
    let family = Family::new(family);
    match revision {
        None => Ok(DefinitionReference::Latest(family)),
        Some(number) => match number.parse() {
            Ok(revision) if revision > 0 => {
                Ok(DefinitionReference::Exactly(TaskDefinitionKey { family, revision }))
            }
            _ => Err(ApiError::client(format!("Invalid revision number. Number: {number}"))),
        },
    }
}

/// Looks up the task definition that `family:revision` or an ARN refers to, whatever its status. A family alone
/// resolves to its latest ACTIVE revision.
pub fn task_definition<'a>(
    reference: &str,
    view: &'a State,
) -> Result<Option<&'a Arc<TaskDefinition>>, ApiError> {
    Ok(match definition_reference(reference, view)? {
        DefinitionReference::Exactly(key) => view.task_definition(&key),
        DefinitionReference::Latest(family) => {
            view.family(&family).rev().find(|definition| definition.status == TaskDefinitionStatus::Active)
        }
    })
}

/// Looks up the task definition for new tasks. Returns an error unless it exists and is ACTIVE.
pub fn usable_task_definition<'a>(
    reference: Option<&str>,
    view: &'a State,
) -> Result<&'a Arc<TaskDefinition>, ApiError> {
    let reference = reference
        .filter(|text| !text.is_empty())
        .ok_or_else(|| ApiError::invalid("TaskDefinition can not be blank."))?;
    let definition =
        task_definition(reference, view)?.ok_or_else(|| ApiError::client("TaskDefinition not found."))?;
    if definition.status == TaskDefinitionStatus::Active {
        Ok(definition)
    } else {
        Err(ApiError::client("TaskDefinition is inactive"))
    }
}

/// Rejects an ARN of another region or account, because a local resource with the same name is a different resource.
pub fn check_scope(reference: &str, view: &State) -> Result<(), ApiError> {
    view.scope().check(reference).map_err(|elsewhere| ApiError::invalid(elsewhere.to_string()))
}

/// Returns the name or id at the end of an ARN, or a short name unchanged. Returns an error if the ARN names a cluster
/// other than `cluster`.
fn in_cluster<'a>(kind: &str, reference: &'a str, cluster: &ClusterName) -> Result<&'a str, ApiError> {
    let wrong_kind =
        |_| ApiError::invalid(format!("Invalid identifier: {reference} is not the ARN of a {kind}."));
    let part = resource_part(kind, reference).map_err(wrong_kind)?;
    match part.rsplit_once('/').filter(|_| reference.starts_with("arn:")) {
        None => Ok(part),
        Some((of, last)) if of == cluster.as_str() => Ok(last),
        Some((of, _)) => {
            let problem = format!("Identifier is for cluster {of}. Your cluster is {cluster}");
            Err(ApiError::invalid(format!("Invalid identifier: {problem}")))
        }
    }
}

fn bad_name(what: &str, name: &str) -> ApiError {
    ApiError::new(
        Exception::InvalidParameter,
        format!(
            "Invalid {what}: {name:?} must have 1 to {NAME_LENGTH} letters, numbers, hyphens and underscores."
        ),
    )
}

/// Checks the length of an id. Ids have 32 hexadecimal digits, but before 2018 ECS used UUIDs of 36 characters.
fn check_id_length(what: &str, id: &str) -> Result<(), ApiError> {
    match id.len() {
        32 | 36 => Ok(()),
        _ => Err(ApiError::invalid(format!("{what} length should be one of [32,36]"))),
    }
}

fn strip_hyphens(id: &str) -> String {
    id.chars().filter(|char| *char != '-').collect()
}
