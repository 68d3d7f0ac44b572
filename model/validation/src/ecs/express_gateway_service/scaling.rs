//! Auto scaling of Express services, which uses an ordinary scalable target with one target tracking policy.

use berth_proto::autoscaling::v1 as scaling;
use berth_proto::ecs::v1 as pb;
use berth_state::state::State;
use berth_types::application_autoscaling::{DIMENSION, NAMESPACE, resource_id};
use berth_types::core::enums;
use berth_types::core::error::ApiError;
use berth_types::core::id::ServiceKey;
use berth_types::ecs::gateway::Route;

use crate::draft::Draft;
use crate::{Admission, application_autoscaling as validate};

/// The default minimum and maximum task count. `TARGET` is the default target value of the scaling metric.
const TASKS: (i32, i32) = (1, 20);
const TARGET: i32 = 60;
const POLICY: &str = "express";

const CPU: &str = "ECSServiceAverageCPUUtilization";
const MEMORY: &str = "ECSServiceAverageMemoryUtilization";
const REQUESTS: &str = "ALBRequestCountPerTarget";

/// Returns the desired count of a new service. One with an idle time starts awake, to prove that it works.
pub(super) fn initial_tasks(request: &pb::CreateExpressGatewayServiceRequest) -> i32 {
    let minimum = request.scaling_target.and_then(|given| given.min_task_count);
    minimum.filter(|_| request.idle_seconds() == 0).unwrap_or(TASKS.0)
}

/// Adds the minimum that an idle time implies: 0 when it is set, and the default again when it is turned off.
pub(super) fn with_idle_time(
    given: Option<pb::ExpressGatewayScalingTarget>,
    idle_seconds: Option<i32>,
    key: &ServiceKey,
    view: &State,
) -> Result<Option<pb::ExpressGatewayScalingTarget>, ApiError> {
    let could_sleep = view.autoscaling().lifetime(key).idle_s.is_some()
        && view.autoscaling().target(key).is_some_and(|target| target.bounds.min == 0);
    let minimum = match (idle_seconds, given.and_then(|given| given.min_task_count)) {
        (Some(1..), Some(1..)) => {
            return Err(ApiError::invalid("An idle time needs a minimum task count of 0."));
        }
        (Some(1..), None) => 0,
        (Some(0), None) if could_sleep => TASKS.0,
        _ => return Ok(given),
    };
    Ok(Some(pb::ExpressGatewayScalingTarget { min_task_count: Some(minimum), ..given.unwrap_or_default() }))
}

/// Adds the service's scalable target and scaling policy to `draft`. Omitted fields keep their current values, or take
/// their defaults.
pub(super) fn scale(
    given: &pb::ExpressGatewayScalingTarget,
    key: &ServiceKey,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<(), ApiError> {
    let known = described(key, draft.view()).unwrap_or_default();
    let least = given.min_task_count.or(known.min_task_count).unwrap_or(TASKS.0);
    let most = given.max_task_count.or(known.max_task_count).unwrap_or_else(|| TASKS.1.max(least));
    let target = given.auto_scaling_target_value.or(known.auto_scaling_target_value);
    enums::member::<pb::ExpressGatewayServiceScalingMetric>("autoScalingMetric", given.auto_scaling_metric)?;
    let metric = if given.auto_scaling_metric.is_some() { given } else { &known }.auto_scaling_metric();
    let (namespace, dimension) = (Some(NAMESPACE.to_owned()), Some(DIMENSION.to_owned()));
    let request = scaling::RegisterScalableTargetRequest {
        service_namespace: namespace.clone(),
        resource_id: Some(resource_id(key)),
        scalable_dimension: dimension.clone(),
        min_capacity: Some(least),
        max_capacity: Some(most),
        ..scaling::RegisterScalableTargetRequest::default()
    };
    draft.accept(&request, admission, validate::register)?;
    let (kind, label) = match metric {
        pb::ExpressGatewayServiceScalingMetric::AverageMemory => (MEMORY, None),
        pb::ExpressGatewayServiceScalingMetric::RequestCountPerTarget => (REQUESTS, label(key, draft.view())),
        pb::ExpressGatewayServiceScalingMetric::AverageCpu
        | pb::ExpressGatewayServiceScalingMetric::Unspecified => (CPU, None),
    };
    let request = scaling::PutScalingPolicyRequest {
        policy_name: Some(POLICY.to_owned()),
        service_namespace: namespace,
        resource_id: Some(resource_id(key)),
        scalable_dimension: dimension,
        target_tracking_scaling_policy_configuration: Some(
            scaling::TargetTrackingScalingPolicyConfiguration {
                target_value: Some(f64::from(target.unwrap_or(TARGET))),
                predefined_metric_specification: Some(scaling::PredefinedMetricSpecification {
                    predefined_metric_type: Some(kind.to_owned()),
                    resource_label: label,
                }),
                ..scaling::TargetTrackingScalingPolicyConfiguration::default()
            },
        ),
        ..scaling::PutScalingPolicyRequest::default()
    };
    draft.accept(&request, admission, validate::policy::put_policy).map(drop)
}

/// Returns the resource label by which a scaling policy identifies the service's first load balancer and its target
/// group.
fn label(key: &ServiceKey, view: &State) -> Option<String> {
    let route: &Route = view.gateways().routes_of(key).next()?;
    let balancer = view.gateways().gateway(&route.gateway)?.balancer.as_ref()?;
    let (_, balancer) = balancer.split_once("loadbalancer/")?;
    let (_, group) = route.groups()[0].split_once("targetgroup/")?;
    Some(format!("{balancer}/targetgroup/{group}"))
}

/// Returns the service's scaling settings, or `None` if it has no scalable target.
pub(super) fn described(key: &ServiceKey, view: &State) -> Option<pb::ExpressGatewayScalingTarget> {
    let target = view.autoscaling().target(key)?;
    let count = |count: u32| i32::try_from(count).ok();
    let policy = target.policies.get(POLICY);
    let tracking = policy.and_then(|own| own.spec.target_tracking_scaling_policy_configuration.clone());
    let metric = tracking.as_ref().and_then(|own| own.predefined_metric_specification.as_ref());
    let metric = metric.map(|metric| match metric.predefined_metric_type() {
        MEMORY => pb::ExpressGatewayServiceScalingMetric::AverageMemory.into(),
        REQUESTS => pb::ExpressGatewayServiceScalingMetric::RequestCountPerTarget.into(),
        _ => pb::ExpressGatewayServiceScalingMetric::AverageCpu.into(),
    });
    #[expect(clippy::cast_possible_truncation, reason = "it was a whole number")]
    let value = tracking.map(|own| own.target_value() as i32);
    Some(pb::ExpressGatewayScalingTarget {
        min_task_count: count(target.bounds.min),
        max_task_count: count(target.bounds.max),
        auto_scaling_metric: metric,
        auto_scaling_target_value: value,
    })
}
