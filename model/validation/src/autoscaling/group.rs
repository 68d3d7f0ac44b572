//! Validates requests that create, update, resize and delete Auto Scaling groups.
//!
//! A group is checked against its driver and launch template only when its launch settings change. So a group can
//! always shrink and be deleted, even after its driver has been removed.

use std::time::Duration;

use berth_proto::asg::v1 as pb;
use berth_state::autoscaling::view;
use berth_state::command::Command;
use berth_state::ecs::view::capacity_provider;
use berth_state::state::State;
use berth_types::autoscaling::limits::{GROUP_SIZE, GROUPS};
use berth_types::autoscaling::{self, Drivers, Group, SetDesired};
use berth_types::core::arn::uuid;
use berth_types::core::error::{ApiError, AsgError, Exception};
use berth_types::core::time::Timestamp;

use super::balancer::{self, List};
use super::{changeable, check_removable, find, launch, number, put, required, settings, tag};
use crate::{Accepted, Admission};

/// The maximum length of a group's name. Source: EC2 Auto Scaling API, `CreateAutoScalingGroup`.
const NAME_LENGTH: usize = 255;
/// The maximum number of instance ids listed in an error message.
const NAMED_INSTANCES: usize = 5;

/// Validates `CreateAutoScalingGroup` and returns the group's name.
pub fn create(
    request: &pb::CreateAutoScalingGroupRequest,
    view: &State,
    drivers: &Drivers,
    admission: &mut Admission,
) -> Accepted<String> {
    let name = request.auto_scaling_group_name().to_owned();
    check_new(&name, view)?;
    required("MinSize", request.min_size)?;
    required("MaxSize", request.max_size)?;
    if request.launch_template.is_none()
        && request.mixed_instances_policy.is_none()
        && request.launch_configuration_name().is_empty()
    {
        let message = "Valid requests must contain either LaunchTemplate or MixedInstancesPolicy, or a LaunchConfigurationName.";
        return Err(ApiError::invalid(message));
    }
    let id = uuid(admission.ids.number());
    let mut group = Group { name: name.clone(), id, created_at: admission.now, ..Group::default() };
    tag::set(&mut group, &request.tags)?;
    tag::interpret(&mut group, view, drivers)?;
    change(&mut group, &as_update(request), view, drivers)?;
    balancer::edit(&mut group, List::Classic, &request.load_balancer_names, &[])?;
    balancer::edit(&mut group, List::TargetGroups, &request.target_group_arns, &[])?;
    Ok((name, admit(group, view, drivers)?))
}

/// Validates `UpdateAutoScalingGroup` and returns the group's name.
pub fn update(
    request: &pb::UpdateAutoScalingGroupRequest,
    view: &State,
    drivers: &Drivers,
    admission: &mut Admission,
) -> Accepted<String> {
    let old = changeable(request.auto_scaling_group_name(), view)?;
    let mut group = old.clone();
    change(&mut group, request, view, drivers)?;
    if request.desired_capacity.is_some() || request.max_size.is_some() {
        check_shrinks(old, group.desired, view, admission.now)?;
    }
    let is_launch_same = (&old.template, &old.instance_types, &old.zones)
        == (&group.template, &group.instance_types, &group.zones)
        && view::launch::override_requirements(old) == view::launch::override_requirements(&group);
    let command = if is_launch_same { put(group) } else { admit(group, view, drivers)? };
    Ok((old.name.clone(), command))
}

/// Validates `DeleteAutoScalingGroup` and returns the group's name.
pub fn delete(
    request: &pb::DeleteAutoScalingGroupRequest,
    view: &State,
    _drivers: &Drivers,
    admission: &mut Admission,
) -> Accepted<String> {
    let group = find(request.auto_scaling_group_name(), view)?;
    let name = group.name.clone();
    settings::check_deletable(group, request.force_delete())?;
    // Reject deleting a group that a capacity provider uses. AWS allows the deletion and leaves the provider broken.
    // The error code is deliberately not `ResourceInUse`, because Terraform retries that error for ten minutes.
    if let Some(provider) = capacity_provider::of_group(view, &name) {
        return Err(ApiError::invalid(format!(
            "AutoScalingGroup {name} is used by the capacity provider {}. Delete the capacity provider first.",
            provider.name
        )));
    }
    let machines: Vec<_> = view.asg().machines_of(&name).map(AsRef::as_ref).collect();
    if machines.is_empty() {
        return Ok((name.clone(), autoscaling::Command::RemoveGroup(name).into()));
    }
    check_removable(machines.iter().copied(), view, admission.now)?;
    if !request.force_delete() {
        let is_shrinking = machines.iter().all(|machine| !machine.is_active());
        let exception =
            if is_shrinking { AsgError::ScalingActivityInProgress.into() } else { Exception::ResourceInUse };
        let ids: Vec<&str> =
            machines.iter().take(NAMED_INSTANCES).map(|machine| machine.id.as_str()).collect();
        let more = if machines.len() > ids.len() { " and others" } else { "" };
        let message = format!(
            "You cannot delete an AutoScalingGroup while there are instances still in the group: {}{more}.",
            ids.join(", ")
        );
        return Err(ApiError::new(exception, message));
    }
    let mut group = Group { min: 0, max: 0, desired: 0, is_deleting: true, ..group.clone() };
    group.suspended.clear();
    Ok((name.clone(), put(group)))
}

/// Validates `SetDesiredCapacity`.
pub fn set_desired(
    request: &pb::SetDesiredCapacityRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let group = changeable(request.auto_scaling_group_name(), view)?;
    let desired = size("DesiredCapacity", required("DesiredCapacity", request.desired_capacity)?)?;
    check_desired(group, desired)?;
    check_shrinks(group, desired, view, admission.now)?;
    if request.honor_cooldown() {
        check_cooldown(group, view, admission.now)?;
    }
    let cause = format!("A user request changed the desired capacity from {} to {desired}.", group.desired);
    let set =
        SetDesired { group: group.name.clone(), generation: group.generation, bounds: None, desired, cause };
    Ok(((), autoscaling::Command::SetDesired(set).into()))
}

/// Checks that a new or changed group can launch machines, and returns the command that stores it.
pub fn admit(group: Group, view: &State, drivers: &Drivers) -> Result<Command, ApiError> {
    if group.generation == 0 {
        check_new(&group.name, view)?;
    }
    let resolved = view::launch::resolve(&group, view, drivers).map_err(ApiError::invalid)?;
    view::launch::check_new_types(&group, view, drivers).map_err(ApiError::invalid)?;
    launch::check_offered(&group, &resolved, view, drivers)?;
    Ok(put(group))
}

fn check_new(name: &str, view: &State) -> Result<(), ApiError> {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && byte != b':';
    if name.is_empty() || name.len() > NAME_LENGTH || !name.bytes().all(is_allowed) {
        return Err(ApiError::invalid(format!(
            "AutoScalingGroupName must have 1 to {NAME_LENGTH} printable ASCII characters, without spaces and colons."
        )));
    }
    if let Some(existing) = view.asg().group(name) {
        let state = if existing.is_deleting { " and is pending delete" } else { "" };
        let message = format!("AutoScalingGroup by this name already exists{state}: {name}");
        return Err(ApiError::new(AsgError::AlreadyExists.into(), message));
    }
    if view.asg().groups().count() >= GROUPS {
        let message = format!("A region can have at most {GROUPS} Auto Scaling groups.");
        return Err(ApiError::new(Exception::LimitExceeded, message));
    }
    Ok(())
}

/// Converts a create request into an update request, because a group is created by updating an empty group.
fn as_update(request: &pb::CreateAutoScalingGroupRequest) -> pb::UpdateAutoScalingGroupRequest {
    let request = request.clone();
    pb::UpdateAutoScalingGroupRequest {
        auto_scaling_group_name: request.auto_scaling_group_name,
        launch_template: request.launch_template,
        launch_configuration_name: request.launch_configuration_name,
        mixed_instances_policy: request.mixed_instances_policy,
        min_size: request.min_size,
        max_size: request.max_size,
        desired_capacity: request.desired_capacity,
        default_cooldown: request.default_cooldown,
        availability_zones: request.availability_zones,
        health_check_type: request.health_check_type,
        health_check_grace_period: request.health_check_grace_period,
        vpc_zone_identifier: request.vpc_zone_identifier,
        termination_policies: request.termination_policies,
        new_instances_protected_from_scale_in: request.new_instances_protected_from_scale_in,
        service_linked_role_arn: request.service_linked_role_arn,
        max_instance_lifetime: request.max_instance_lifetime,
        capacity_rebalance: request.capacity_rebalance,
        desired_capacity_type: request.desired_capacity_type,
        default_instance_warmup: request.default_instance_warmup,
        instance_maintenance_policy: request.instance_maintenance_policy,
        availability_zone_distribution: request.availability_zone_distribution,
        deletion_protection: request.deletion_protection,
        capacity_reservation_specification: request.capacity_reservation_specification,
    }
}

fn change(
    group: &mut Group,
    request: &pb::UpdateAutoScalingGroupRequest,
    view: &State,
    drivers: &Drivers,
) -> Result<(), ApiError> {
    resize(group, request)?;
    settings::change(group, request)?;
    launch::set_template(
        group,
        request.launch_template.as_ref(),
        request.mixed_instances_policy.as_ref(),
        view,
    )?;
    launch::set_configuration(group, request, view)?;
    launch::set_zones(group, request, view, drivers)
}

/// Applies the request's minimum, maximum and desired size. Without `DesiredCapacity`, the current desired capacity is
/// clamped to the new bounds.
fn resize(group: &mut Group, request: &pb::UpdateAutoScalingGroupRequest) -> Result<(), ApiError> {
    group.min = request.min_size.map_or(Ok(group.min), |min| size("MinSize", min))?;
    group.max = request.max_size.map_or(Ok(group.max), |max| size("MaxSize", max))?;
    let (min, max) = (group.min, group.max);
    if max < min {
        return Err(ApiError::invalid(format!(
            "Max bound, {max}, must be greater than or equal to min bound, {min}"
        )));
    }
    group.desired = match request.desired_capacity {
        Some(desired) => size("DesiredCapacity", desired)?,
        None => group.desired.clamp(min, max),
    };
    check_desired(group, group.desired)
}

fn size(field: &str, value: i32) -> Result<u32, ApiError> {
    number(field, value, 0..=GROUP_SIZE)
}

fn check_desired(group: &Group, desired: u32) -> Result<(), ApiError> {
    if (group.min..=group.max).contains(&desired) {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "Desired capacity:{desired} must be between the specified min size:{} and max size:{}",
        group.min, group.max
    )))
}

/// Rejects lowering the desired capacity to a size that the group can never reach, because too many of its machines
/// cannot be removed. Terraform would otherwise wait for that size until it times out.
fn check_shrinks(group: &Group, desired: u32, view: &State, now: Timestamp) -> Result<(), ApiError> {
    if desired >= group.desired && desired > 0 {
        return Ok(());
    }
    let active = view.asg().machines_of(&group.name).map(AsRef::as_ref).filter(|machine| machine.is_active());
    let pinned = active.filter(|machine| view::pinned_by(view, machine, now).is_some());
    check_removable(pinned.skip(desired as usize), view, now)
}

fn check_cooldown(group: &Group, view: &State, now: Timestamp) -> Result<(), ApiError> {
    let seconds = group.spec.default_cooldown.unwrap_or(settings::DEFAULT_COOLDOWN_S).unsigned_abs();
    let cooldown = Duration::from_secs(seconds.into());
    let mut activities = view.asg().activities(&group.name);
    match activities.find(|activity| activity.ended_at.is_none_or(|ended| now < ended.plus(cooldown))) {
        Some(activity) => Err(ApiError::new(
            AsgError::ScalingActivityInProgress.into(),
            format!(
                "Scaling activity {} is in progress or in its cooldown, and blocks this action.",
                activity.id
            ),
        )),
        None => Ok(()),
    }
}
