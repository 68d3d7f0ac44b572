//! Validates requests that suspend or resume a group's scaling processes, and enable or disable its metrics. An empty
//! list in a request means all processes or metrics.

use std::collections::BTreeSet;

use berth_proto::asg::v1 as pb;
use berth_state::state::State;
use berth_types::autoscaling::Group;
use berth_types::core::error::ApiError;
use berth_types::core::wire::Wire;

use super::{changeable, one_of, put};
use crate::Accepted;

/// The names of the scaling processes that can be suspended. Source: EC2 Auto Scaling API, `SuspendProcesses`.
const PROCESSES: [&str; 9] = [
    "Launch",
    "Terminate",
    "AddToLoadBalancer",
    "AlarmNotification",
    "AZRebalance",
    "HealthCheck",
    "InstanceRefresh",
    "ReplaceUnhealthy",
    "ScheduledActions",
];

/// The names of the group metrics that can be enabled. Source: EC2 Auto Scaling API, `EnableMetricsCollection`.
const METRICS: [&str; 20] = [
    "GroupMinSize",
    "GroupMaxSize",
    "GroupDesiredCapacity",
    "GroupInServiceInstances",
    "GroupPendingInstances",
    "GroupStandbyInstances",
    "GroupTerminatingInstances",
    "GroupTotalInstances",
    "GroupInServiceCapacity",
    "GroupPendingCapacity",
    "GroupStandbyCapacity",
    "GroupTerminatingCapacity",
    "GroupTotalCapacity",
    "WarmPoolDesiredCapacity",
    "WarmPoolWarmedCapacity",
    "WarmPoolPendingCapacity",
    "WarmPoolTerminatingCapacity",
    "WarmPoolTotalCapacity",
    "GroupAndWarmPoolDesiredCapacity",
    "GroupAndWarmPoolTotalCapacity",
];
const GRANULARITY: &str = "1Minute";

/// Validates `SuspendProcesses`.
pub fn suspend(request: &pb::SuspendProcessesRequest, view: &State) -> Accepted<()> {
    let mut group = changeable(request.auto_scaling_group_name(), view)?.clone();
    group.suspended.extend(selected("ScalingProcesses", &request.scaling_processes, &PROCESSES)?);
    Ok(((), put(group)))
}

/// Validates `ResumeProcesses`.
pub fn resume(request: &pb::ResumeProcessesRequest, view: &State) -> Accepted<()> {
    let mut group = changeable(request.auto_scaling_group_name(), view)?.clone();
    group.suspended =
        &group.suspended - &selected("ScalingProcesses", &request.scaling_processes, &PROCESSES)?;
    Ok(((), put(group)))
}

/// Validates `EnableMetricsCollection`.
pub fn enable_metrics(request: &pb::EnableMetricsCollectionRequest, view: &State) -> Accepted<()> {
    let group = changeable(request.auto_scaling_group_name(), view)?;
    one_of("Granularity", request.granularity(), &[GRANULARITY])?;
    let metrics = &enabled(group) | &selected("Metrics", &request.metrics, &METRICS)?;
    Ok(((), put(with_metrics(group, metrics))))
}

/// Validates `DisableMetricsCollection`.
pub fn disable_metrics(request: &pb::DisableMetricsCollectionRequest, view: &State) -> Accepted<()> {
    let group = changeable(request.auto_scaling_group_name(), view)?;
    let metrics = &enabled(group) - &selected("Metrics", &request.metrics, &METRICS)?;
    Ok(((), put(with_metrics(group, metrics))))
}

fn selected(field: &str, names: &[String], all: &[&str]) -> Result<BTreeSet<String>, ApiError> {
    if names.is_empty() {
        return Ok(all.iter().map(|name| (*name).to_owned()).collect());
    }
    names.iter().map(|name| one_of(field, name, all).map(|()| name.clone())).collect()
}

fn enabled(group: &Group) -> BTreeSet<String> {
    group.spec.enabled_metrics.iter().map(|enabled| enabled.metric().to_owned()).collect()
}

fn with_metrics(group: &Group, metrics: BTreeSet<String>) -> Group {
    let enabled = |name| pb::EnabledMetric { metric: Some(name), granularity: Some(GRANULARITY.to_owned()) };
    let enabled_metrics = metrics.into_iter().map(enabled).collect();
    let spec = Wire::new(pb::AutoScalingGroup { enabled_metrics, ..group.spec.to_owned_message() });
    Group { spec, ..group.clone() }
}
