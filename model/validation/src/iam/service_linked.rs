//! Service-linked roles. Berth's services do not need them. They allow nothing, and exist only so that stacks can
//! create them.

use berth_proto::iam::v1 as pb;
use berth_state::command::Command;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, Exception};
use berth_types::iam::built_in;
use serde_json::json;

use super::{checked_name, create_role, missing, role};
use crate::{Accepted, Admission};

const PATH: &str = "/aws-service-role/";
const TASK: &str = "task";

/// Service principals and their role names. Source: IAM user guide, "AWS services that work with IAM".
const NAMES: [(&str, &str); 5] = [
    ("autoscaling.amazonaws.com", "AWSServiceRoleForAutoScaling"),
    ("ecs.amazonaws.com", "AWSServiceRoleForECS"),
    ("ecs.application-autoscaling.amazonaws.com", "AWSServiceRoleForApplicationAutoScaling_ECSService"),
    ("elasticloadbalancing.amazonaws.com", "AWSServiceRoleForElasticLoadBalancing"),
    ("spot.amazonaws.com", "AWSServiceRoleForEC2Spot"),
];

/// Validates a `CreateServiceLinkedRole` request.
pub fn create(
    request: &pb::CreateServiceLinkedRoleRequest,
    view: &Installation,
    admission: &mut Admission,
) -> Accepted<String> {
    let (path, name) = path_and_name(request).ok_or_else(|| {
        let text = format!("Berth has no service-linked role for {:?}.", request.aws_service_name());
        ApiError::new(Exception::InvalidInput, text)
    })?;
    checked_name("customSuffix", &name, super::NAME_LENGTH)?;
    if view.role(&name).is_some() {
        let text = format!(
            "Service role name {name} has been taken in this account, please try a different suffix."
        );
        return Err(ApiError::new(Exception::InvalidInput, text));
    }
    let statement = json!({"Effect": "Allow", "Principal": {"Service": request.aws_service_name()}, "Action": "sts:AssumeRole"});
    let request = pb::CreateRoleRequest {
        role_name: Some(name),
        path: Some(path),
        assume_role_policy_document: Some(
            json!({"Version": "2012-10-17", "Statement": [statement]}).to_string(),
        ),
        description: request.description.clone(),
        ..Default::default()
    };
    let (name, mut command) = create_role(&request, view, admission)?;
    // Attach `AWSDenyAll`, because a role without any policy would get default permissions.
    if let Command::PutRole(role) = &mut command {
        role.attached.extend(built_in::get("AWSDenyAll").map(|policy| policy.arn(view.scope())));
    }
    Ok((name, command))
}

/// Returns the path and name of the role that the request would create, or `None` if the service has no service-linked
/// role.
pub fn path_and_name(request: &pb::CreateServiceLinkedRoleRequest) -> Option<(String, String)> {
    let (service, name) = NAMES.into_iter().find(|(service, _)| *service == request.aws_service_name())?;
    let name = match request.custom_suffix() {
        "" => name.to_owned(),
        suffix => format!("{name}_{suffix}"),
    };
    Some((format!("{PATH}{service}/"), name))
}

/// Validates a `DeleteServiceLinkedRole` request. Returns the id of the deletion task.
pub fn delete(request: &pb::DeleteServiceLinkedRoleRequest, view: &Installation) -> Accepted<String> {
    let role = role(request.role_name.as_deref(), view)?;
    if !role.path.starts_with(PATH) {
        return Err(missing(format!("The role {} is not a service-linked role.", role.name)));
    }
    if view.instance_profiles().any(|profile| profile.role.as_ref() == Some(&role.name)) {
        return Err(super::conflict("Cannot delete entity, must remove roles from instance profile first."));
    }
    Ok((format!("{TASK}{}{}/{}", role.path, role.name, role.id), Command::DeleteRole(role.name.clone())))
}

/// Returns the status for `GetServiceLinkedRoleDeletionStatus`. A deletion is already complete when the delete request
/// returns.
pub fn deletion_status(task: &str) -> Result<&'static str, ApiError> {
    let is_task = task.strip_prefix(TASK).is_some_and(|rest| rest.starts_with(PATH));
    is_task.then_some("SUCCEEDED").ok_or_else(|| missing("The deletion task cannot be found.".to_owned()))
}
