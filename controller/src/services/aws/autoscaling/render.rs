//! Groups, machines, activities and refreshes as the EC2 Auto Scaling API returns them.

use berth_proto::asg::v1 as pb;
use berth_state::autoscaling::view;
use berth_state::state::State;
use berth_types::autoscaling::activity::ActivityStatus;
use berth_types::autoscaling::group::GroupTag;
use berth_types::autoscaling::refresh::Outcome;
use berth_types::autoscaling::{Activity, Group, Machine, Refresh};
use berth_types::core::time::Timestamp;
use berth_validation::autoscaling::instance::TerminatedInstances;
use berth_validation::autoscaling::tag::RESOURCE_TYPE;
use serde_json::json;

/// Renders a group without its instances. Unset settings get AWS's defaults, which Terraform reads back.
pub(super) fn group(group: &Group, view: &State) -> pb::AutoScalingGroup {
    let mut spec = group.spec.to_owned_message();
    if spec.termination_policies.is_empty() {
        spec.termination_policies.push("Default".to_owned());
    }
    spec.default_cooldown.get_or_insert(300);
    spec.health_check_type.get_or_insert_with(|| "EC2".to_owned());
    spec.vpc_zone_identifier.get_or_insert_default();
    spec.service_linked_role_arn.get_or_insert_with(|| {
        view.scope().role("/aws-service-role/autoscaling.amazonaws.com/", "AWSServiceRoleForAutoScaling")
    });
    let suspended = |process: &String| pb::SuspendedProcess {
        process_name: Some(process.clone()),
        suspension_reason: Some("User suspended".to_owned()),
    };
    pb::AutoScalingGroup {
        auto_scaling_group_name: Some(group.name.clone()),
        auto_scaling_group_arn: Some(view::arn(group, view)),
        min_size: int(group.min),
        max_size: int(group.max),
        desired_capacity: int(group.desired),
        availability_zones: group.zones.clone(),
        availability_zone_distribution: Some(pb::AvailabilityZoneDistribution {
            capacity_distribution_strategy: Some("balanced-best-effort".to_owned()),
        }),
        health_check_grace_period: int(group.grace_s),
        created_time: Some(group.created_at.to_message()),
        suspended_processes: group.suspended.iter().map(suspended).collect(),
        status: group.is_deleting.then(|| "Delete in progress".to_owned()),
        tags: group.tags.iter().map(|(key, value)| tag(&group.name, key, value)).collect(),
        new_instances_protected_from_scale_in: Some(group.protects_new_instances),
        max_instance_lifetime: int(group.max_lifetime_s).filter(|seconds| *seconds > 0),
        ..spec
    }
}

pub(super) fn instances(group: &Group, view: &State) -> Vec<pb::Instance> {
    view.asg().machines_of(&group.name).map(|machine| instance(machine, view)).collect()
}

/// Renders the details of an instance. This is the only response type in which AWS returns the health status in upper
/// case.
pub(super) fn instance_details(machine: &Machine, view: &State) -> pb::AutoScalingInstanceDetails {
    let instance = instance(machine, view);
    pb::AutoScalingInstanceDetails {
        auto_scaling_group_name: Some(machine.group.clone()),
        health_status: Some(instance.health_status().to_uppercase()),
        instance_id: instance.instance_id,
        instance_type: instance.instance_type,
        availability_zone: instance.availability_zone,
        lifecycle_state: instance.lifecycle_state,
        launch_template: instance.launch_template,
        image_id: instance.image_id,
        protected_from_scale_in: instance.protected_from_scale_in,
    }
}

pub(super) fn tag(group: &str, key: &str, tag: &GroupTag) -> pb::TagDescription {
    pb::TagDescription {
        resource_id: Some(group.to_owned()),
        resource_type: Some(RESOURCE_TYPE.to_owned()),
        key: Some(key.to_owned()),
        value: Some(tag.value.clone()),
        propagate_at_launch: Some(tag.propagates),
    }
}

pub(super) fn activity(activity: &Activity, group: &Group, view: &State) -> pb::Activity {
    pb::Activity {
        activity_id: Some(activity.id.clone()),
        auto_scaling_group_name: Some(group.name.clone()),
        auto_scaling_group_arn: Some(view::arn(group, view)),
        description: Some(activity.description()),
        cause: Some(printable(&activity.cause)),
        start_time: Some(activity.started_at.to_message()),
        end_time: activity.ended_at.map(Timestamp::to_message),
        status_code: Some(activity.status.as_str().to_owned()),
        status_message: activity.message.as_deref().map(printable),
        progress: Some(if activity.status == ActivityStatus::InProgress { 50 } else { 100 }),
        details: Some(json!({ "Availability Zone": activity.zone }).to_string()),
    }
}

/// Returns the latest activity of each terminated instance, or `None` if the group was deleted.
pub(super) fn terminated(
    terminated_instances: &TerminatedInstances,
    view: &State,
) -> Option<pb::TerminateInstanceInAutoScalingGroupResponse> {
    let group = view.asg().group(&terminated_instances.group)?;
    let latest = |id: &String| view.asg().activities(&group.name).find(|it| it.machine == *id);
    let mut activities: Vec<_> =
        terminated_instances.machines.iter().filter_map(latest).map(|it| activity(it, group, view)).collect();
    let activity = if terminated_instances.is_batch { None } else { activities.pop() };
    Some(pb::TerminateInstanceInAutoScalingGroupResponse { activity, activities })
}

pub(super) fn refresh(refresh: &Refresh, group: &str, view: &State) -> pb::InstanceRefresh {
    let (ended, total) = (refresh.ended.as_ref(), refresh.machines.len());
    let remaining = ended.map_or_else(
        || view.asg().machines_of(group).filter(|machine| refresh.covers(machine)).count(),
        |ended| ended.remaining as usize,
    );
    let status = match ended.map(|ended| ended.outcome) {
        None => "InProgress",
        Some(Outcome::Successful) => "Successful",
        Some(Outcome::Failed) => "Failed",
        Some(Outcome::Cancelled) => "Cancelled",
    };
    pb::InstanceRefresh {
        instance_refresh_id: Some(refresh.id.clone()),
        auto_scaling_group_name: Some(group.to_owned()),
        status: Some(status.to_owned()),
        status_reason: ended.and_then(|ended| ended.reason.as_deref()).map(printable),
        start_time: Some(refresh.started_at.to_message()),
        end_time: ended.map(|ended| ended.at.to_message()),
        percentage_complete: int((total.saturating_sub(remaining) * 100).checked_div(total).unwrap_or(100)),
        instances_to_update: int(remaining),
        ..refresh.spec.to_owned_message()
    }
}

/// Converts a count to an `i32` response field, or `None` if it does not fit.
pub(super) fn int(number: impl TryInto<i32>) -> Option<i32> {
    number.try_into().ok()
}

fn instance(machine: &Machine, view: &State) -> pb::Instance {
    let template = |(id, version): &(String, u32)| pb::LaunchTemplateSpecification {
        launch_template_id: Some(id.clone()),
        launch_template_name: view.launch_templates().by_id(id).map(|template| template.name.clone()),
        version: Some(version.to_string()),
    };
    pb::Instance {
        instance_id: Some(machine.id.clone()),
        instance_type: Some(machine.spec.instance_type.clone()),
        availability_zone: Some(machine.spec.zone.clone()),
        lifecycle_state: Some(machine.lifecycle_state().to_owned()),
        health_status: Some(if machine.is_healthy() { "Healthy" } else { "Unhealthy" }.to_owned()),
        launch_template: machine.spec.template.as_ref().map(template),
        image_id: Some(machine.spec.image_id.clone()),
        protected_from_scale_in: Some(view::is_protected(view, machine)),
    }
}

/// Removes the control characters that XML cannot carry. A driver's messages and console output may contain them.
fn printable(text: &str) -> String {
    let is_allowed =
        |char: &char| !(char.is_control() || ['\u{fffe}', '\u{ffff}'].contains(char)) || *char == '\n';
    text.chars().filter(is_allowed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_that_xml_forbids_are_removed() {
        assert_eq!(printable("\u{1b}[0mboot\u{0}\r\n<é>\u{ffff}"), "[0mboot\n<é>");
    }
}
