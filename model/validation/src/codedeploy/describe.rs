//! Descriptions of deployment groups and of a deployment's target, and the batch operations.

use berth_proto::codedeploy::v1 as pb;
use berth_state::codedeploy::view::{TaskSet, task_sets};
use berth_state::ecs::view::task_count;
use berth_state::state::State;
use berth_types::codedeploy::{Deployment, Group};
use berth_types::core::error::{ApiError, CodeDeployError};
use berth_types::ecs::service::rollout::{ServiceDeployment, Stage};

use super::deployment::{self, record, status};
use super::{application, error, render_application};

/// The maximum number of names in a batch request. Source: CodeDeploy API, `BatchGetApplications.applicationNames`.
const BATCH: usize = 100;

/// CodeDeploy's lifecycle events, each with the corresponding stage of an ECS service deployment.
const EVENTS: [(&str, Stage); 8] = [
    ("BeforeInstall", Stage::PreScaleUp),
    ("Install", Stage::ScaleUp),
    ("AfterInstall", Stage::PostScaleUp),
    ("AllowTestTraffic", Stage::TestTrafficShift),
    ("AfterAllowTestTraffic", Stage::PostTestTrafficShift),
    ("BeforeAllowTraffic", Stage::PreProductionTrafficShift),
    ("AllowTraffic", Stage::ProductionTrafficShift),
    ("AfterAllowTraffic", Stage::PostProductionTrafficShift),
];

/// Renders a deployment group with its latest deployments, for GetDeploymentGroup.
pub fn group(group: &Group, view: &State) -> pb::DeploymentGroupInfo {
    let own = view.codedeploy().deployments().filter(|one| {
        one.spec.application_name == group.spec.application_name
            && one.spec.deployment_group_name == group.spec.deployment_group_name
    });
    let mut own = own
        .map(|one| pb::LastDeploymentInfo {
            deployment_id: Some(one.id.clone()),
            status: Some(status(record(one, view)).to_owned()),
            end_time: record(one, view).and_then(|record| record.finished_at).map(|at| at.to_message()),
            create_time: Some(one.created_at.to_message()),
        })
        .peekable();
    pb::DeploymentGroupInfo {
        last_attempted_deployment: own.peek().cloned(),
        last_successful_deployment: own.find(|one| one.status() == "Succeeded"),
        ..group.spec.to_owned_message()
    }
}

/// Implements BatchGetApplications. Unknown names are omitted.
pub fn applications(names: &[String], view: &State) -> Result<Vec<pb::ApplicationInfo>, ApiError> {
    Ok(batch(names)?.filter_map(|name| view.codedeploy().application(name)).map(render_application).collect())
}

/// Implements BatchGetDeploymentGroups. Unknown names are listed in `errorMessage`.
pub fn groups(
    request: &pb::BatchGetDeploymentGroupsRequest,
    view: &State,
) -> Result<pb::BatchGetDeploymentGroupsResponse, ApiError> {
    let known = &application(request.application_name(), view)?.groups;
    let names = &request.deployment_group_names;
    let missing: Vec<&str> = batch(names)?.filter(|name| !known.contains_key(*name)).collect();
    Ok(pb::BatchGetDeploymentGroupsResponse {
        deployment_groups_info: names
            .iter()
            .filter_map(|name| known.get(name))
            .map(|one| group(one, view))
            .collect(),
        error_message: (!missing.is_empty())
            .then(|| format!("No Deployment Group found for name: {}", missing.join(", "))),
    })
}

/// Implements BatchGetDeployments. Unknown ids are omitted.
pub fn deployments(ids: &[String], view: &State) -> Result<Vec<pb::DeploymentInfo>, ApiError> {
    Ok(batch(ids)?.filter_map(|id| deployment::get(id, view).ok()).collect())
}

/// Returns the id of a deployment's only target: `CLUSTER:SERVICE`.
pub fn target_id(deployment: &Deployment) -> String {
    format!("{}:{}", deployment.service.cluster, deployment.service.name)
}

/// Implements BatchGetDeploymentTargets.
pub fn targets(
    request: &pb::BatchGetDeploymentTargetsRequest,
    view: &State,
) -> Result<Vec<pb::DeploymentTarget>, ApiError> {
    batch(&request.target_ids)?.map(|id| target(request.deployment_id(), id, view)).collect()
}

/// Implements GetDeploymentTarget. Task sets are listed for as long as they have tasks.
pub fn target(deployment_id: &str, id: &str, view: &State) -> Result<pb::DeploymentTarget, ApiError> {
    let deployment = deployment::find(deployment_id, view)?;
    if id != target_id(deployment) {
        let text = format!(
            "The deployment {deployment_id} has no target {id}. Its target is {}.",
            target_id(deployment)
        );
        return Err(error(CodeDeployError::DeploymentTargetDoesNotExist.into(), text));
    }
    let record = record(deployment, view);
    let of_rollback = super::rollback::status(record).filter(|_| deployment_id != deployment.id);
    let status = match of_rollback.unwrap_or_else(|| status(record)) {
        "Created" => "Pending",
        "Stopped" => "Failed",
        other => other,
    };
    let target = pb::EcsTarget {
        deployment_id: Some(deployment_id.to_owned()),
        target_id: Some(id.to_owned()),
        target_arn: Some(view.scope().service(&deployment.service)),
        last_updated_at: Some(record.map_or(deployment.created_at, |record| record.updated_at).to_message()),
        lifecycle_events: EVENTS.into_iter().map(|event| lifecycle_event(event, record)).collect(),
        status: Some(status.to_owned()),
        task_sets_info: record.map(|record| sets(deployment, record, view)).unwrap_or_default(),
    };
    Ok(pb::DeploymentTarget {
        deployment_target_type: Some("ECSTarget".to_owned()),
        ecs_target: Some(target),
    })
}

fn batch(names: &[String]) -> Result<impl Iterator<Item = &str>, ApiError> {
    check_batch(names.len())?;
    Ok(names.iter().map(String::as_str))
}

pub(super) fn check_batch(size: usize) -> Result<(), ApiError> {
    if size > BATCH {
        return Err(error(
            CodeDeployError::BatchLimitExceeded.into(),
            format!("A batch can have at most {BATCH} elements."),
        ));
    }
    Ok(())
}

/// Renders a lifecycle event. Only the deployment's current stage is stored, so events have no timestamps, and their
/// outcome is unknown after a rollback.
fn lifecycle_event((name, stage): (&str, Stage), record: Option<&ServiceDeployment>) -> pb::LifecycleEvent {
    let status = match record.filter(|record| record.rollback.is_none()) {
        None => "Unknown",
        Some(record) if stage < record.stage || record.reached().is_some() => "Succeeded",
        Some(record) => match (stage == record.stage, record.is_forward()) {
            (true, true) => "InProgress",
            (true, false) => "Failed",
            (false, true) => "Pending",
            (false, false) => "Skipped",
        },
    };
    pb::LifecycleEvent {
        lifecycle_event_name: Some(name.to_owned()),
        status: Some(status.to_owned()),
        start_time: None,
        end_time: None,
    }
}

fn sets(deployment: &Deployment, record: &ServiceDeployment, view: &State) -> Vec<pb::EcsTaskSet> {
    let Some(service) = view.service(&deployment.service) else { return Vec::new() };
    let counts = task_count::of_service(view, service);
    let describe = |set: TaskSet<'_>| {
        let tasks = counts.get(&set.deployment.id).copied().unwrap_or_default();
        let group = view.elb().group(set.target_group, view.scope());
        pb::EcsTaskSet {
            identifer: Some(set.deployment.id.to_string()),
            desired_count: Some(service.desired_count.into()),
            pending_count: Some(tasks.pending.into()),
            running_count: Some(tasks.running.into()),
            status: Some(if set.is_primary { "PRIMARY" } else { "ACTIVE" }.to_owned()),
            traffic_weight: Some(set.traffic_percent),
            target_group: group.map(|group| pb::TargetGroupInfo { name: Some(group.name.clone()) }),
            task_set_label: Some(
                if set.deployment.id == record.target { "Green" } else { "Blue" }.to_owned(),
            ),
        }
    };
    let involved =
        task_sets(service).into_iter().filter(|set| record.revisions().any(|id| id == set.deployment.id));
    involved.map(describe).collect()
}
