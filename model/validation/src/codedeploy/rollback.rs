//! Rollbacks. ECS rolls a service deployment back in place, but CodeDeploy's clients expect a second deployment.

use berth_proto::codedeploy::v1 as pb;
use berth_types::codedeploy::Deployment;
use berth_types::ecs::service::rollout::{ServiceDeployment, ServiceDeploymentStatus};

/// The start of a rollback's id. Other deployment ids contain no 0.
const PREFIX: &str = "d-0";

/// Returns the id that the rollback of a deployment has or would have.
pub(super) fn id(deployment: &Deployment) -> String {
    format!("{PREFIX}{}", deployment.id.get(PREFIX.len()..).unwrap_or_default())
}

/// Returns the status of a service deployment's rollback, if it has one.
pub(super) fn status(record: Option<&ServiceDeployment>) -> Option<&'static str> {
    Some(match record.filter(|record| record.rollback.is_some())?.status {
        ServiceDeploymentStatus::Pending
        | ServiceDeploymentStatus::InProgress
        | ServiceDeploymentStatus::StopRequested
        | ServiceDeploymentStatus::RollbackRequested
        | ServiceDeploymentStatus::RollbackInProgress => "InProgress",
        ServiceDeploymentStatus::Successful | ServiceDeploymentStatus::RollbackSuccessful => "Succeeded",
        ServiceDeploymentStatus::RollbackFailed => "Failed",
        ServiceDeploymentStatus::Stopped => "Stopped",
    })
}

/// Adds the rollback to a deployment's description, or describes the rollback itself if `wanted` is its id.
pub(super) fn describe(
    wanted: &str,
    deployment: &Deployment,
    record: Option<&ServiceDeployment>,
    info: pb::DeploymentInfo,
) -> pb::DeploymentInfo {
    let Some(rollback) = record.and_then(|record| record.rollback.as_ref()) else { return info };
    let is_original = wanted == deployment.id;
    let rollback_info = Some(pb::RollbackInfo {
        rollback_deployment_id: is_original.then(|| id(deployment)),
        rollback_triggering_deployment_id: (!is_original).then(|| deployment.id.clone()),
        rollback_message: Some(rollback.reason.clone()),
    });
    if is_original {
        return pb::DeploymentInfo { rollback_info, ..info };
    }
    let (status, started) = (status(record), Some(rollback.started_at.to_message()));
    pb::DeploymentInfo {
        deployment_id: Some(id(deployment)),
        status: status.map(str::to_owned),
        error_information: info.error_information.filter(|_| status == Some("Failed")),
        creator: Some("codeDeployRollback".to_owned()),
        create_time: started,
        start_time: started,
        description: None,
        revision: None,
        rollback_info,
        ..info
    }
}
