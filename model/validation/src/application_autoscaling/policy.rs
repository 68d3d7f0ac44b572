//! Validates Application Auto Scaling requests for scaling policies.

use std::time::Duration;

use berth_proto::autoscaling::v1 as pb;
use berth_proto::cloudwatch::v1 as watch;
use berth_state::state::State;
use berth_types::application_autoscaling::limits::{POLICIES_PER_TARGET, STEPS_PER_POLICY};
use berth_types::application_autoscaling::step::{self, Adjustment, Aggregation, Step, StepScaling};
use berth_types::application_autoscaling::{
    DIMENSION, Metric, NAMESPACE, Policy, Rule, Target, TargetTracking,
};
use berth_types::cloudwatch::query;
use berth_types::core::arn::uuid;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::Page;
use berth_types::core::wire::Wire;

use super::predictive::{self, PREDICTIVE};
use super::{find, invalid, matching_targets, missing, next_generation, paginate, put};
use crate::{Accepted, Admission};

/// The default cooldown. Source: ECS developer guide, "Target tracking scaling policies".
const COOLDOWN_S: i32 = 300;
/// The maximum length of a policy name. Source: Application Auto Scaling API, `PolicyName`.
const NAME_LENGTH: usize = 256;
const TARGET_TRACKING: &str = "TargetTrackingScaling";
const STEP_SCALING: &str = "StepScaling";

/// Validates PutScalingPolicy. An existing policy with the same name is replaced and retains its ARN.
pub fn put_policy(
    request: &pb::PutScalingPolicyRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<pb::PutScalingPolicyResponse> {
    let place = (request.service_namespace.as_deref(), request.resource_id.as_deref());
    let target = find((place.0, place.1, request.scalable_dimension.as_deref()), view)?;
    let name = request.policy_name();
    if name.is_empty() || name.chars().count() > NAME_LENGTH || name.chars().any(char::is_control) {
        return Err(invalid(format!(
            "PolicyName must have 1 to {NAME_LENGTH} printable characters: {name:?}."
        )));
    }
    let known = target.policies.get(name);
    if known.is_none() && target.policies.len() >= POLICIES_PER_TARGET {
        let text = format!("The scalable target has reached its limit of {POLICIES_PER_TARGET} policies.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    let rule = rule(request, target, view)?;
    let kind = match rule {
        Rule::Track(_) => TARGET_TRACKING,
        Rule::Step(_) => STEP_SCALING,
        Rule::Predictive => PREDICTIVE,
    };
    let policy = Policy {
        id: known.map_or_else(|| uuid(admission.ids.number()), |known| known.id.clone()),
        created_at: known.map_or(admission.now, |known| known.created_at),
        spec: Wire::new(pb::ScalingPolicy {
            policy_type: Some(kind.to_owned()),
            step_scaling_policy_configuration: request.step_scaling_policy_configuration.clone(),
            target_tracking_scaling_policy_configuration: request
                .target_tracking_scaling_policy_configuration
                .clone(),
            predictive_scaling_policy_configuration: request.predictive_scaling_policy_configuration.clone(),
            ..pb::ScalingPolicy::default()
        }),
        rule,
    };
    let response = pb::PutScalingPolicyResponse {
        policy_arn: Some(target.policy_arn(name, &policy, view.scope())),
        alarms: alarms(target, &policy, view),
    };
    let mut next = next_generation(target);
    next.policies.insert(name.to_owned(), policy);
    Ok((response, put(next)))
}

fn rule(request: &pb::PutScalingPolicyRequest, target: &Target, view: &State) -> Result<Rule, ApiError> {
    let tracking = request.target_tracking_scaling_policy_configuration.as_ref();
    let forecast = request.predictive_scaling_policy_configuration.as_ref();
    match (request.policy_type(), tracking, &request.step_scaling_policy_configuration, forecast) {
        ("" | PREDICTIVE, None, None, Some(given)) => {
            predictive::check(given).map(|()| Rule::Predictive).map_err(invalid)
        }
        (PREDICTIVE, ..) | (.., Some(_)) => Err(invalid(format!(
            "The PolicyType {PREDICTIVE} and a PredictiveScalingPolicyConfiguration require each other, and allow no \
             other configuration."
        ))),
        ("" | TARGET_TRACKING, Some(tracking), None, None) => {
            self::tracking(tracking, target, view).map(Rule::Track)
        }
        ("" | STEP_SCALING, None, Some(given), None) => steps(given).map(Rule::Step),
        (TARGET_TRACKING | STEP_SCALING | "", ..) => Err(invalid(format!(
            "A {TARGET_TRACKING} policy requires a TargetTrackingScalingPolicyConfiguration, and a {STEP_SCALING} policy \
             a StepScalingPolicyConfiguration."
        ))),
        (other, ..) => Err(invalid(format!(
            "PolicyType must be {TARGET_TRACKING}, {STEP_SCALING} or {PREDICTIVE}, not {other:?}."
        ))),
    }
}

fn tracking(
    given: &pb::TargetTrackingScalingPolicyConfiguration,
    target: &Target,
    view: &State,
) -> Result<TargetTracking, ApiError> {
    let value = given.target_value();
    if !(value.is_finite() && value > 0.0) {
        return Err(invalid(format!("TargetValue must be a positive number, is {value}.")));
    }
    Ok(TargetTracking {
        metric: metric(given, target, view)?,
        target: value,
        out_cooldown: cooldown("ScaleOutCooldown", given.scale_out_cooldown)?,
        in_cooldown: cooldown("ScaleInCooldown", given.scale_in_cooldown)?,
        only_out: given.disable_scale_in(),
    })
}

pub(crate) fn steps(given: &pb::StepScalingPolicyConfiguration) -> Result<StepScaling, ApiError> {
    let adjustment = match given.adjustment_type() {
        "ChangeInCapacity" => Adjustment::Change,
        "PercentChangeInCapacity" => Adjustment::Percent,
        "ExactCapacity" => Adjustment::Exact,
        other => {
            let known = "ChangeInCapacity, PercentChangeInCapacity or ExactCapacity";
            return Err(invalid(format!("AdjustmentType must be {known}, not {other:?}.")));
        }
    };
    let aggregation = match given.metric_aggregation_type() {
        "" | "Average" => Aggregation::Average,
        "Minimum" => Aggregation::Minimum,
        "Maximum" => Aggregation::Maximum,
        other => {
            return Err(invalid(format!(
                "MetricAggregationType must be Average, Minimum or Maximum, not {other:?}."
            )));
        }
    };
    if given.step_adjustments.len() > STEPS_PER_POLICY {
        return Err(invalid(format!("A policy can have at most {STEPS_PER_POLICY} step adjustments.")));
    }
    let steps = given.step_adjustments.iter().map(|step| {
        let adjustment =
            step.scaling_adjustment.ok_or_else(|| invalid("Each step requires a ScalingAdjustment."))?;
        let (lower, upper) = (step.metric_interval_lower_bound, step.metric_interval_upper_bound);
        Ok(Step { lower, upper, adjustment })
    });
    let steps = step::sort_and_check(steps.collect::<Result<_, ApiError>>()?)
        .map_err(|error| invalid(error.to_string()))?;
    let least = u32::try_from(given.min_adjustment_magnitude());
    let least = least.map_err(|_| invalid("MinAdjustmentMagnitude can not be negative."))?;
    let cooldown = cooldown("Cooldown", given.cooldown)?;
    Ok(StepScaling { adjustment, steps, least, cooldown, aggregation })
}

fn cooldown(name: &str, given: Option<i32>) -> Result<Duration, ApiError> {
    let seconds = given.unwrap_or(COOLDOWN_S);
    let seconds =
        u64::try_from(seconds).map_err(|_| invalid(format!("{name} can not be negative, is {seconds}.")))?;
    Ok(Duration::from_secs(seconds))
}

fn metric(
    tracking: &pb::TargetTrackingScalingPolicyConfiguration,
    target: &Target,
    view: &State,
) -> Result<Metric, ApiError> {
    match (&tracking.predefined_metric_specification, &tracking.customized_metric_specification) {
        (Some(predefined), None) => self::predefined(predefined, view),
        (None, Some(customized)) => self::customized(customized, target),
        _ => Err(invalid(
            "A policy must have either a PredefinedMetricSpecification or a CustomizedMetricSpecification.",
        )),
    }
}

fn predefined(given: &pb::PredefinedMetricSpecification, view: &State) -> Result<Metric, ApiError> {
    let kind = given.predefined_metric_type();
    let label = given.resource_label();
    let metric = match kind {
        // Standard and high-resolution metrics are treated alike, because Berth's sampling interval is shorter than the
        // period of either.
        "ECSServiceAverageCPUUtilization" | "ECSServiceAverageCPUUtilizationHighResolution" => Metric::Cpu,
        "ECSServiceAverageMemoryUtilization" | "ECSServiceAverageMemoryUtilizationHighResolution" => {
            Metric::Memory
        }
        "ALBRequestCountPerTarget" => return requests(label, view),
        _ => return Err(invalid(format!("PredefinedMetricType {kind:?} is not valid for an ECS service."))),
    };
    if !label.is_empty() {
        return Err(invalid(format!(
            "ResourceLabel is only valid with ALBRequestCountPerTarget, not with {kind}."
        )));
    }
    Ok(metric)
}

/// Resolves the request count metric from a resource label of the form `app/BALANCER/ID/targetgroup/GROUP/ID`.
fn requests(label: &str, view: &State) -> Result<Metric, ApiError> {
    let group = label.find("targetgroup/").map(|at| view.scope().elb(&label[at..]));
    let tables = view.elb();
    let group = group.filter(|arn| tables.group(arn, view.scope()).is_some());
    let has_balancer = tables.balancers().any(|balancer| {
        let arn = balancer.arn(view.scope());
        let own = arn.split_once("loadbalancer/").map_or("", |(_, own)| own);
        label.strip_prefix(own).is_some_and(|rest| rest.starts_with("/targetgroup/"))
    });
    group.filter(|_| has_balancer).map(|target_group| Metric::Requests { target_group }).ok_or_else(|| {
        invalid(format!(
            "ResourceLabel must name an existing load balancer and target group, as \
             app/BALANCER/ID/targetgroup/GROUP/ID, is {label:?}."
        ))
    })
}

/// Parses a customised metric. The service's own `AWS/ECS` CPU and memory metrics are treated as the predefined CPU and
/// memory metrics. Any other metric becomes CloudWatch queries.
fn customized(given: &pb::CustomizedMetricSpecification, target: &Target) -> Result<Metric, ApiError> {
    let dimension = |name: &str| {
        let found = given.dimensions.iter().find(|dimension| dimension.name() == name);
        found.map(pb::MetricDimension::value).unwrap_or_default()
    };
    let is_own = given.namespace() == "AWS/ECS"
        && given.dimensions.len() == 2
        && dimension("ClusterName") == target.service.cluster.as_str()
        && dimension("ServiceName") == target.service.name.as_str()
        && given.statistic() == "Average"
        && matches!(given.unit(), "" | "Percent")
        && given.metrics.is_empty();
    match given.metric_name() {
        "CPUUtilization" if is_own => Ok(Metric::Cpu),
        "MemoryUtilization" if is_own => Ok(Metric::Memory),
        _ => queries(given),
    }
}

/// Converts a customised metric, either a single metric or metric math, into CloudWatch queries.
pub(crate) fn queries(given: &pb::CustomizedMetricSpecification) -> Result<Metric, ApiError> {
    let dimension = |dimension: &pb::MetricDimension| watch::Dimension {
        name: dimension.name.clone(),
        value: dimension.value.clone(),
    };
    let stat = |metric: watch::Metric, stat: &Option<String>, unit: &Option<String>| watch::MetricStat {
        metric: Some(metric),
        period: Some(60),
        stat: stat.clone(),
        unit: unit.clone(),
    };
    let is_one = given.metric_name.is_some() || given.namespace.is_some() || given.statistic.is_some();
    let queries: Vec<watch::MetricDataQuery> = if given.metrics.is_empty() {
        let metric = watch::Metric {
            namespace: given.namespace.clone(),
            metric_name: given.metric_name.clone(),
            dimensions: given.dimensions.iter().map(dimension).collect(),
        };
        let metric_stat = Some(stat(metric, &given.statistic, &given.unit));
        vec![watch::MetricDataQuery { id: Some("m".to_owned()), metric_stat, ..Default::default() }]
    } else if is_one || given.unit.is_some() || !given.dimensions.is_empty() {
        return Err(invalid(
            "A CustomizedMetricSpecification must have either Metrics, or MetricName, Namespace, \
             Dimensions, Statistic and Unit.",
        ));
    } else {
        let query = |query: &pb::TargetTrackingMetricDataQuery| watch::MetricDataQuery {
            id: query.id.clone(),
            expression: query.expression.clone(),
            label: query.label.clone(),
            return_data: query.return_data,
            metric_stat: query.metric_stat.as_ref().map(|given| {
                let metric = given.metric.clone().unwrap_or_default();
                let metric = watch::Metric {
                    namespace: metric.namespace,
                    metric_name: metric.metric_name,
                    dimensions: metric.dimensions.iter().map(dimension).collect(),
                };
                stat(metric, &given.stat, &given.unit)
            }),
            ..Default::default()
        };
        given.metrics.iter().map(query).collect()
    };
    let parsed = query::parse(&queries).map_err(invalid)?;
    if parsed.iter().filter(|query| query.is_returned).count() != 1 {
        return Err(invalid("Exactly one element of Metrics must have ReturnData set to true."));
    }
    Ok(Metric::Custom { queries: queries.into_iter().map(Wire::new).collect() })
}

fn alarms(target: &Target, policy: &Policy, view: &State) -> Vec<pb::Alarm> {
    let Rule::Track(tracking) = &policy.rule else { return Vec::new() };
    let sides = [true, false].into_iter().filter(|is_high| *is_high || !tracking.only_out);
    let alarm = |is_high| {
        let name = target.alarm(policy, is_high);
        pb::Alarm { alarm_arn: Some(view.scope().alarm(&name)), alarm_name: Some(name) }
    };
    sides.map(alarm).collect()
}

/// Validates DeleteScalingPolicy.
pub fn delete_policy(request: &pb::DeleteScalingPolicyRequest, view: &State) -> Accepted<()> {
    let place = (request.service_namespace.as_deref(), request.resource_id.as_deref());
    let target = find((place.0, place.1, request.scalable_dimension.as_deref()), view)?;
    let mut next = next_generation(target);
    let name = request.policy_name();
    let gone = || missing("scaling policy found", &target.service, &format!(", policy name: {name}"));
    next.policies.remove(name).ok_or_else(gone)?;
    Ok(((), put(next)))
}

/// Returns a page of policies for DescribeScalingPolicies.
pub fn describe_policies(
    request: &pb::DescribeScalingPoliciesRequest,
    view: &State,
) -> Result<Page<pb::ScalingPolicy>, ApiError> {
    let targets =
        matching_targets(request.service_namespace.as_deref(), request.scalable_dimension.as_deref(), view)?;
    let targets = targets.filter(|target| match &request.resource_id {
        Some(id) => *id == target.resource_id(),
        None => true,
    });
    let names = &request.policy_names;
    let found =
        targets.flat_map(|target| target.policies.iter().map(move |(name, policy)| (target, name, policy)));
    let found = found.filter(|(_, name, _)| names.is_empty() || names.contains(name));
    let shown = found.map(|(target, name, policy)| pb::ScalingPolicy {
        policy_name: Some(name.clone()),
        policy_arn: Some(target.policy_arn(name, policy, view.scope())),
        service_namespace: Some(NAMESPACE.to_owned()),
        resource_id: Some(target.resource_id()),
        scalable_dimension: Some(DIMENSION.to_owned()),
        alarms: alarms(target, policy, view),
        creation_time: Some(policy.created_at.to_message()),
        ..policy.spec.to_owned_message()
    });
    let key = |one: &pb::ScalingPolicy| format!("{} {}", one.resource_id(), one.policy_name());
    paginate(shown, (request.next_token.as_deref(), request.max_results), key)
}
