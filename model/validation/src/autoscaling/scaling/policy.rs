//! Validates requests for the scaling policies of Auto Scaling groups.

use std::time::Duration;

use berth_planners::autoscaling::scaling::Scaler;
use berth_proto::asg::v1 as pb;
use berth_proto::autoscaling::v1 as application;
use berth_state::autoscaling::view;
use berth_state::state::State;
use berth_types::application_autoscaling::step::StepScaling;
use berth_types::application_autoscaling::{Metric, TargetTracking};
use berth_types::autoscaling::scaling::{
    CPU_METRIC, Command, DIMENSION, MEMORY_METRIC, POLICIES_PER_GROUP, Policy, Rule,
};
use berth_types::core::arn::uuid;
use berth_types::core::error::{ApiError, AsgError, Exception};
use berth_types::core::page::{Order, Page};
use berth_types::core::wire::Wire;

use super::{check_name, listed, log_command, page_key};
use crate::application_autoscaling::policy as shared;
use crate::application_autoscaling::predictive::{self, PREDICTIVE};
use crate::autoscaling::{bounds, changeable, find, one_of, required, seconds, unsupported};
use crate::{Accepted, Admission, ListResult, MaybeAccepted};

const SIMPLE: &str = "SimpleScaling";
const STEP: &str = "StepScaling";
const TRACKING: &str = "TargetTrackingScaling";

/// Validates PutScalingPolicy and returns the policy's ARN. An existing policy with the same name is replaced and
/// retains its ARN.
pub fn put(
    request: &pb::PutScalingPolicyRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let group = &changeable(request.auto_scaling_group_name(), view)?.name;
    let policies = view.asg().scaling.of(group).map(|scaling| &scaling.policies);
    let name = request.policy_name();
    check_name("PolicyName", name)?;
    let known = policies.and_then(|policies| policies.get(name));
    if known.is_none() && policies.is_some_and(|policies| policies.len() >= POLICIES_PER_GROUP) {
        let text = format!("A group can have at most {POLICIES_PER_GROUP} scaling policies.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    let kind = request.policy_type.as_deref().unwrap_or(SIMPLE);
    let rule = rule(kind, request)?;
    let spec = pb::ScalingPolicy {
        policy_type: Some(kind.to_owned()),
        adjustment_type: request.adjustment_type.clone(),
        min_adjustment_step: request.min_adjustment_step,
        min_adjustment_magnitude: request.min_adjustment_magnitude.or(request.min_adjustment_step),
        scaling_adjustment: request.scaling_adjustment,
        cooldown: request.cooldown,
        step_adjustments: request.step_adjustments.clone(),
        metric_aggregation_type: request
            .metric_aggregation_type
            .clone()
            .or_else(|| (kind == STEP).then(|| "Average".to_owned())),
        estimated_instance_warmup: request.estimated_instance_warmup,
        target_tracking_configuration: request.target_tracking_configuration.clone(),
        predictive_scaling_configuration: request.predictive_scaling_configuration.clone(),
        enabled: request.enabled.or(Some(true)),
        ..pb::ScalingPolicy::default()
    };
    let id = known.map_or_else(|| uuid(admission.ids.number()), |known| known.id.clone());
    let policy = Policy { id, spec: Wire::new(spec), rule };
    let arn = policy.arn(group, name, view.scope());
    Ok((
        arn,
        log_command(Command::SetPolicy {
            group: group.clone(),
            name: name.to_owned(),
            policy: Some(Box::new(policy)),
        }),
    ))
}

/// Validates DeletePolicy.
pub fn delete(request: &pb::DeletePolicyRequest, view: &State) -> Accepted<()> {
    let (group, name, _) = named(request.auto_scaling_group_name(), request.policy_name(), view)?;
    Ok(((), log_command(Command::SetPolicy { group: group.to_owned(), name: name.to_owned(), policy: None })))
}

/// Validates ExecutePolicy. As on AWS, it also works while `AlarmNotification` is suspended.
pub fn execute(request: &pb::ExecutePolicyRequest, view: &State, admission: &Admission) -> MaybeAccepted<()> {
    let (group, name, policy) = named(request.auto_scaling_group_name(), request.policy_name(), view)?;
    let (scaling, group) = (required("PolicyName", view.asg().scaling.of(group))?, changeable(group, view)?);
    if !policy.spec.enabled() {
        return Err(ApiError::invalid(format!("The policy {name} is disabled.")));
    }
    if view::is_managed(view, group) {
        let text = format!("The group {} has managed scaling, so its policies have no effect.", group.name);
        return Err(ApiError::invalid(text));
    }
    let scaler = Scaler { view, group, scaling, now: admission.now };
    let wanted = match (&policy.rule, request.metric_value, request.breach_threshold) {
        (Rule::Simple(steps), None, None) => {
            let wanted = steps.apply(group.desired, 0.0);
            if request.honor_cooldown() && scaler.is_cooling_down(policy, wanted) {
                let text = format!(
                    "The policy {name} cannot be executed while machines start, or during its cooldown."
                );
                return Err(ApiError::new(Exception::Asg(AsgError::ScalingActivityInProgress), text));
            }
            wanted
        }
        (Rule::Step(_), ..) if request.honor_cooldown() => {
            return Err(unsupported(format_args!("HonorCooldown for {STEP}")));
        }
        (Rule::Step(steps), value, threshold) => {
            let distance = required("MetricValue", value)? - required("BreachThreshold", threshold)?;
            if !steps.covers(distance) {
                return Err(ApiError::invalid(format!(
                    "The policy {name} has no step adjustment for this MetricValue."
                )));
            }
            scaler.stepped(policy, steps, distance)
        }
        (Rule::Simple(_), ..) => {
            return Err(unsupported(format_args!("MetricValue or BreachThreshold for {SIMPLE}")));
        }
        (Rule::Track(_), ..) => return Err(unsupported(format_args!("ExecutePolicy for {TRACKING}"))),
        (Rule::Predictive, ..) => return Err(unsupported(format_args!("ExecutePolicy for {PREDICTIVE}"))),
    };
    Ok(((), scaler.scale(name, wanted, "A user request").map(log_command)))
}

/// Returns a page of policies for DescribePolicies.
pub fn describe(request: &pb::DescribePoliciesRequest, view: &State) -> ListResult<pb::ScalingPolicy> {
    let is_among =
        |list: &[String], texts: &[&str]| list.is_empty() || list.iter().any(|one| texts.contains(&&**one));
    let groups = listed(request.auto_scaling_group_name(), view)?;
    let all = groups.flat_map(|(group, scaling)| {
        scaling.policies.iter().map(move |(name, policy)| (group, name, policy))
    });
    let found = all.filter(|(group, name, policy)| {
        is_among(&request.policy_names, &[name, &policy.arn(group, name, view.scope())])
            && is_among(&request.policy_types, &[policy.spec.policy_type()])
    });
    let bounds = bounds(request.next_token.as_deref(), request.max_records)?;
    let page = bounds.paginate(found, Order::Ascending, |(group, name, _)| page_key(group, name));
    let items = page.items.into_iter().map(|(group, name, policy)| render(group, name, policy, view));
    Ok(Page { items: items.collect(), next_token: page.next_token })
}

fn render(group: &str, name: &str, policy: &Policy, view: &State) -> pb::ScalingPolicy {
    let arn = policy.arn(group, name, view.scope());
    let alarms = view.cloudwatch().alarms().filter(|alarm| {
        let spec = &alarm.spec;
        [&spec.alarm_actions, &spec.ok_actions, &spec.insufficient_data_actions]
            .iter()
            .any(|all| all.contains(&arn))
    });
    let alarms = alarms.map(|alarm| application::Alarm {
        alarm_name: Some(alarm.name.clone()),
        alarm_arn: Some(alarm.arn(view.scope())),
    });
    let alarms = alarms.collect();
    pb::ScalingPolicy {
        auto_scaling_group_name: Some(group.to_owned()),
        policy_name: Some(name.to_owned()),
        policy_arn: Some(arn),
        alarms,
        ..policy.spec.to_owned_message()
    }
}

/// Finds the policy that a request identifies by its ARN, or by its group and name.
fn named<'a>(
    group: &'a str,
    name: &'a str,
    view: &'a State,
) -> Result<(&'a str, &'a str, &'a Policy), ApiError> {
    let tables = &view.asg().scaling;
    let found = if name.starts_with("arn:") {
        tables.policy_by_arn(name, view.scope()).filter(|(of, ..)| group.is_empty() || *of == group)
    } else {
        find(required("AutoScalingGroupName", Some(group).filter(|group| !group.is_empty()))?, view)?;
        tables.of(group).and_then(|scaling| scaling.policies.get(name)).map(|policy| (group, name, policy))
    };
    found.ok_or_else(|| ApiError::invalid(format!("Policy {name} not found.")))
}

fn rule(kind: &str, request: &pb::PutScalingPolicyRequest) -> Result<Rule, ApiError> {
    one_of("PolicyType", kind, &[SIMPLE, STEP, TRACKING, PREDICTIVE])?;
    let misplaced = [
        ("ScalingAdjustment", request.scaling_adjustment.is_some_and(|value| value != 0) && kind != SIMPLE),
        (
            "PredictiveScalingConfiguration",
            request.predictive_scaling_configuration.is_some() && kind != PREDICTIVE,
        ),
        ("StepAdjustments", !request.step_adjustments.is_empty() && kind != STEP),
        ("TargetTrackingConfiguration", request.target_tracking_configuration.is_some() && kind != TRACKING),
    ];
    if let Some((field, _)) = misplaced.iter().find(|(_, is_misplaced)| *is_misplaced) {
        return Err(unsupported(format_args!("{field} for {kind}")));
    }
    seconds("Cooldown", request.cooldown())?;
    seconds("EstimatedInstanceWarmup", request.estimated_instance_warmup())?;
    match kind {
        SIMPLE => {
            let scaling_adjustment = Some(required("ScalingAdjustment", request.scaling_adjustment)?);
            let step = application::StepAdjustment { scaling_adjustment, ..Default::default() };
            steps(request, vec![step]).map(Rule::Simple)
        }
        PREDICTIVE => {
            let given = required(
                "PredictiveScalingConfiguration",
                request.predictive_scaling_configuration.as_ref(),
            )?;
            predictive::check(given).map(|()| Rule::Predictive).map_err(ApiError::invalid)
        }
        STEP => steps(request, request.step_adjustments.clone()).map(Rule::Step),
        _ => {
            let configuration = request.target_tracking_configuration.as_ref();
            tracking(required("TargetTrackingConfiguration", configuration)?, request).map(Rule::Track)
        }
    }
}

fn steps(
    request: &pb::PutScalingPolicyRequest,
    step_adjustments: Vec<application::StepAdjustment>,
) -> Result<StepScaling, ApiError> {
    let is_negative = step_adjustments.iter().any(|step| step.scaling_adjustment() < 0);
    if is_negative && request.adjustment_type() == "ExactCapacity" {
        return Err(ApiError::invalid("ScalingAdjustment cannot be negative with ExactCapacity."));
    }
    let configuration = application::StepScalingPolicyConfiguration {
        adjustment_type: request.adjustment_type.clone(),
        step_adjustments,
        min_adjustment_magnitude: request.min_adjustment_magnitude.or(request.min_adjustment_step),
        cooldown: Some(0),
        metric_aggregation_type: request.metric_aggregation_type.clone(),
    };
    shared::steps(&configuration).map_err(|error| ApiError::invalid(error.message))
}

fn tracking(
    given: &pb::TargetTrackingConfiguration,
    request: &pb::PutScalingPolicyRequest,
) -> Result<TargetTracking, ApiError> {
    let target = given.target_value();
    if !(target.is_finite() && target > 0.0) {
        return Err(ApiError::invalid(format!("TargetValue must be a positive number, got {target}.")));
    }
    let metric = match (&given.predefined_metric_specification, &given.customized_metric_specification) {
        (Some(predefined), None) => {
            let valid = ["ASGAverageCPUUtilization", "ASGAverageCPUUtilizationHighResolution"];
            one_of("PredefinedMetricType", predefined.predefined_metric_type(), &valid)?;
            if !predefined.resource_label().is_empty() {
                return Err(unsupported("ResourceLabel"));
            }
            Metric::Cpu
        }
        (None, Some(customized)) => self::customized(customized, request.auto_scaling_group_name())?,
        (None, None) | (Some(_), Some(_)) => {
            let text = "Specify either a PredefinedMetricSpecification or a CustomizedMetricSpecification.";
            return Err(ApiError::invalid(text));
        }
    };
    let (out_cooldown, in_cooldown) = (Duration::ZERO, Duration::ZERO);
    Ok(TargetTracking { metric, target, out_cooldown, in_cooldown, only_out: given.disable_scale_in() })
}

/// Parses a customised metric. The group's own CPU and memory metrics are read from the agents' samples, which are
/// fresher than CloudWatch's per-minute data.
fn customized(given: &pb::CustomizedMetricSpecification, group: &str) -> Result<Metric, ApiError> {
    let is_own = matches!(&*given.dimensions, [one] if one.name() == DIMENSION && one.value() == group)
        && given.statistic() == "Average"
        && matches!(given.unit(), "" | "Percent")
        && given.metrics.is_empty();
    match (given.namespace(), given.metric_name()) {
        CPU_METRIC if is_own => return Ok(Metric::Cpu),
        MEMORY_METRIC if is_own => return Ok(Metric::Memory),
        _ => {}
    }
    let query = |query: &pb::TargetTrackingMetricDataQuery| application::TargetTrackingMetricDataQuery {
        id: query.id.clone(),
        expression: query.expression.clone(),
        label: query.label.clone(),
        return_data: query.return_data,
        metric_stat: query.metric_stat.clone().map(|given| application::TargetTrackingMetricStat {
            metric: given.metric,
            stat: given.stat,
            unit: given.unit,
        }),
    };
    let specification = application::CustomizedMetricSpecification {
        metric_name: given.metric_name.clone(),
        namespace: given.namespace.clone(),
        dimensions: given.dimensions.clone(),
        statistic: given.statistic.clone(),
        unit: given.unit.clone(),
        metrics: given.metrics.iter().map(query).collect(),
    };
    shared::queries(&specification).map_err(|error| ApiError::invalid(error.message))
}
