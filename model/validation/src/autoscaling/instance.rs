//! Validates requests that protect, replace or terminate individual instances of a group.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_proto::asg::v1 as pb;
use berth_state::state::State;
use berth_types::autoscaling::machine::Cause;
use berth_types::autoscaling::{Command, Group, Machine, Retire};
use berth_types::core::error::ApiError;

use super::{check_removable, find, one_of, required};
use crate::{Admission, MaybeAccepted, check_names};

/// The maximum number of instances per request. Source: EC2 Auto Scaling API, `SetInstanceProtection`.
const PROTECTED_PER_CALL: usize = 50;
/// The maximum number of instances per request. Source: EC2 Auto Scaling API, `TerminateInstanceInAutoScalingGroup`.
const TERMINATED_PER_CALL: usize = 100;

/// The instances that a request terminates.
#[derive(Debug)]
pub struct TerminatedInstances {
    /// The name of the instances' Auto Scaling group.
    pub group: String,
    /// The ids of the terminated instances.
    pub machines: Vec<String>,
    /// Whether the request used `InstanceIds`, whose response is a list.
    pub is_batch: bool,
}

/// Validates `SetInstanceProtection`.
pub fn protect(request: &pb::SetInstanceProtectionRequest, view: &State) -> MaybeAccepted<()> {
    let group = find(request.auto_scaling_group_name(), view)?;
    let is_protected = required("ProtectedFromScaleIn", request.protected_from_scale_in)?;
    check_names("InstanceIds", &request.instance_ids, PROTECTED_PER_CALL)?;
    // Skip missing instances when removing scale-in protection from an emptied group. Terraform empties a group and
    // then unprotects the instances that it listed earlier, one of which may have been deleted in between. If the call
    // failed, Terraform would ignore the error and wait for the remaining instances, which would still be protected.
    let skips_missing = !is_protected && group.max == 0;
    let found = request.instance_ids.iter().map(|id| member(group, id, view));
    let found = found.filter(|found| found.is_ok() || !skips_missing).collect::<Result<Vec<_>, _>>()?;
    let changed = found.into_iter().filter(|machine| machine.is_protected != is_protected);
    let machines: Vec<String> = changed.map(|machine| machine.id.clone()).collect();
    let has_change = !machines.is_empty();
    Ok((
        (),
        has_change.then(|| Command::Protect { group: group.name.clone(), machines, is_protected }.into()),
    ))
}

/// Validates `SetInstanceHealth`. An unhealthy instance is replaced at once, so it cannot be marked healthy again.
pub fn set_health(
    request: &pb::SetInstanceHealthRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<()> {
    one_of("HealthStatus", request.health_status(), &["Healthy", "Unhealthy"])?;
    let machine = machine(request.instance_id(), view)?;
    let (id, group) = (&machine.id, find(&machine.group, view)?);
    let wants_healthy = request.health_status() == "Healthy";
    if wants_healthy && !machine.is_healthy() {
        return Err(ApiError::invalid(format!("Instance {id} is already being replaced.")));
    }
    if wants_healthy || !machine.is_active() {
        return Ok(((), None));
    }
    if group.is_suspended("ReplaceUnhealthy") {
        let message =
            format!("The ReplaceUnhealthy process of AutoScalingGroup {} is suspended.", group.name);
        return Err(ApiError::invalid(message));
    }
    let grace = Duration::from_secs(group.grace_s.into());
    let is_in_grace =
        !grace.is_zero() && machine.joined_at.is_none_or(|joined| admission.now < joined.plus(grace));
    if is_in_grace && request.should_respect_grace_period.unwrap_or(true) {
        return Err(ApiError::invalid(format!(
            "Instance {id} is in its health check grace period. Set ShouldRespectGracePeriod to false to replace it now."
        )));
    }
    check_removable([machine], view, admission.now)?;
    let reason = "An instance was taken out of service in response to a user health-check.";
    Ok(((), Some(retire(group, &[machine], group.desired, Cause::Unhealthy, reason))))
}

/// Validates `TerminateInstanceInAutoScalingGroup`. A repeated request does not lower the desired capacity again.
pub fn terminate(
    request: &pb::TerminateInstanceInAutoScalingGroupRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<TerminatedInstances> {
    let decrements = required("ShouldDecrementDesiredCapacity", request.should_decrement_desired_capacity)?;
    let is_batch = !request.instance_ids.is_empty();
    if is_batch == request.instance_id.is_some() {
        return Err(ApiError::invalid("Specify either InstanceId or InstanceIds."));
    }
    let group = match request.auto_scaling_group_name.as_deref() {
        None if !is_batch => find(&machine(request.instance_id(), view)?.group, view)?,
        name => find(required("AutoScalingGroupName", name)?, view)?,
    };
    let ids =
        Vec::from_iter(BTreeSet::from_iter(request.instance_ids.iter().chain(&request.instance_id).cloned()));
    check_names("InstanceIds", &ids, TERMINATED_PER_CALL)?;
    let mut machines = ids.iter().map(|id| member(group, id, view)).collect::<Result<Vec<_>, _>>()?;
    machines.retain(|machine| machine.is_active());
    check_removable(machines.iter().copied(), view, admission.now)?;
    let fewer = if decrements { u32::try_from(machines.len()).unwrap_or(u32::MAX) } else { 0 };
    let desired = group.desired.saturating_sub(fewer);
    if desired < group.min {
        return Err(ApiError::invalid(format!(
            "Terminating instance without replacement will violate group's min size constraint ({}). Either set \
             shouldDecrementDesiredCapacity flag to false or lower group's min size.",
            group.min
        )));
    }
    let reason = "An instance was taken out of service in response to a user request.";
    let command = (!machines.is_empty()).then(|| retire(group, &machines, desired, Cause::Requested, reason));
    Ok((TerminatedInstances { group: group.name.clone(), machines: ids, is_batch }, command))
}

fn retire(
    group: &Group,
    machines: &[&Machine],
    desired: u32,
    cause: Cause,
    reason: &str,
) -> berth_state::command::Command {
    Command::Retire(Retire {
        group: group.name.clone(),
        generation: group.generation,
        machines: machines.iter().map(|machine| machine.id.clone()).collect(),
        desired,
        cause,
        reason: reason.to_owned(),
    })
    .into()
}

fn machine<'a>(id: &str, view: &'a State) -> Result<&'a Machine, ApiError> {
    view.asg().machine(id).map(AsRef::as_ref).ok_or_else(|| {
        ApiError::invalid(format!("Instance Id not found - No managed instance found for instance ID: {id}"))
    })
}

fn member<'a>(group: &Group, id: &str, view: &'a State) -> Result<&'a Machine, ApiError> {
    view.asg().machines.get(&(group.name.clone(), id.to_owned())).map(AsRef::as_ref).ok_or_else(|| {
        ApiError::invalid(format!("The instance {id} is not part of Auto Scaling group {}.", group.name))
    })
}
