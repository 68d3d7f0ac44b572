//! Validates deployment strategies, which define how traffic shifts to a new revision, and checks that a service meets
//! their requirements.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::elbv2::view::weight;
use berth_state::state::State;
use berth_types::core::enums::member;
use berth_types::core::error::ApiError;
use berth_types::ecs::service::settings::DeploymentSettings;
use berth_types::ecs::service::shifting::{ShiftStrategy, Steps};
use pb::DeploymentStrategy as Strategy;

use crate::elbv2::target_group;

/// The minimum step percentage, default step percentage and default bake time in minutes, for linear and canary
/// deployments. Source: ECS API, `LinearConfiguration` and `CanaryConfiguration`.
const LINEAR: (f64, f64, i32) = (3.0, 10.0, 6);
const CANARY: (f64, f64, i32) = (0.1, 5.0, 10);
/// The maximum bake time: one day.
const MAX_BAKE_MINUTES: i32 = 1_440;

/// Validates the strategy in `given` and merges it into `shown`, the current configuration that responses echo. Returns
/// `None` for a rolling deployment.
pub(super) fn parse(
    given: &pb::DeploymentConfiguration,
    shown: &mut pb::DeploymentConfiguration,
) -> Result<Option<ShiftStrategy>, ApiError> {
    if let Some(strategy) = member::<Strategy>("deploymentConfiguration.strategy", given.strategy)? {
        shown.strategy = Some(strategy.into());
    }
    let strategy = shown.strategy();
    let (is_linear, is_canary) = (strategy == Strategy::Linear, strategy == Strategy::Canary);
    // Source: ECS API, `DeploymentConfiguration`: each is "only valid" with its strategy.
    for (is_given, fits, what) in [
        (given.linear_configuration.is_some(), is_linear, "linearConfiguration requires the strategy LINEAR"),
        (given.canary_configuration.is_some(), is_canary, "canaryConfiguration requires the strategy CANARY"),
    ] {
        if is_given && !fits {
            return Err(ApiError::invalid(format!("{what}, not {}.", name(strategy))));
        }
    }
    if matches!(strategy, Strategy::Rolling | Strategy::Unspecified) {
        (shown.linear_configuration, shown.canary_configuration) = (None, None);
        // It has no effect here: a rolling deployment keeps no old tasks to return to.
        shown.bake_time_in_minutes = Some(minutes("bakeTimeInMinutes", given.bake_time_in_minutes, 0)?);
        return Ok(None);
    }
    if given.early_success_criteria.is_some_and(|early| early.enable()) {
        return Err(ApiError::invalid("earlySuccessCriteria requires the strategy ROLLING."));
    }
    let bake = minutes("bakeTimeInMinutes", given.bake_time_in_minutes, shown.bake_time_in_minutes())?;
    shown.bake_time_in_minutes = Some(bake);
    let before = shown.linear_configuration.take().filter(|_| is_linear);
    shown.linear_configuration = is_linear.then(|| given.linear_configuration.or(before).unwrap_or_default());
    let before = shown.canary_configuration.take().filter(|_| is_canary);
    shown.canary_configuration = is_canary.then(|| given.canary_configuration.or(before).unwrap_or_default());
    let steps = if let Some(linear) = &mut shown.linear_configuration {
        let percent = linear.step_percent.get_or_insert(LINEAR.1);
        let share = traffic_share("stepPercent", *percent, LINEAR.0)?;
        let pause = minutes("stepBakeTimeInMinutes", linear.step_bake_time_in_minutes, LINEAR.2)?;
        linear.step_bake_time_in_minutes = Some(pause);
        Steps::Linear { share, pause: duration(pause) }
    } else if let Some(canary) = &mut shown.canary_configuration {
        let percent = canary.canary_percent.get_or_insert(CANARY.1);
        let share = traffic_share("canaryPercent", *percent, CANARY.0)?;
        let pause = minutes("canaryBakeTimeInMinutes", canary.canary_bake_time_in_minutes, CANARY.2)?;
        canary.canary_bake_time_in_minutes = Some(pause);
        Steps::Canary { share, pause: duration(pause) }
    } else {
        Steps::AtOnce
    };
    Ok(Some(ShiftStrategy { steps, bake: duration(bake) }))
}

fn name(strategy: Strategy) -> &'static str {
    match strategy {
        Strategy::Rolling | Strategy::Unspecified => "ROLLING",
        Strategy::BlueGreen => "BLUE_GREEN",
        Strategy::Linear => "LINEAR",
        Strategy::Canary => "CANARY",
    }
}

fn duration(minutes: i32) -> Duration {
    Duration::from_secs(u64::try_from(minutes).unwrap_or(0) * 60)
}

fn minutes(name: &str, given: Option<i32>, otherwise: i32) -> Result<i32, ApiError> {
    let minutes = given.unwrap_or(otherwise);
    if (0..=MAX_BAKE_MINUTES).contains(&minutes) {
        return Ok(minutes);
    }
    Err(ApiError::invalid(format!("{name} must be between 0 and {MAX_BAKE_MINUTES}, not {minutes}.")))
}

/// Converts a traffic percentage to thousandths, the finest supported resolution.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range was checked")]
fn traffic_share(name: &str, percent: f64, least: f64) -> Result<u32, ApiError> {
    let share = (percent * 10.0).round();
    if (least..=100.0).contains(&percent) && (share / 10.0 - percent).abs() < 1e-6 {
        return Ok(share as u32);
    }
    Err(ApiError::invalid(format!(
        "{name} must be a multiple of 0.1 between {least:.1} and 100.0, not {percent}."
    )))
}

/// Checks that a service has what its deployment strategy needs: for each load balancer, two target groups and listener
/// rules that shift traffic between them.
pub(super) fn check(spec: &pb::Service, settings: &DeploymentSettings, view: &State) -> Result<(), ApiError> {
    for balancer in &spec.load_balancers {
        if let Some(advanced) = &balancer.advanced_configuration {
            check_pair(balancer.target_group_arn(), advanced, view)?;
        }
    }
    if settings.shifting.is_none() {
        return Ok(());
    }
    let strategy = spec.deployment_configuration.as_ref().map_or(Strategy::Unspecified, |it| it.strategy());
    let strategy = name(strategy);
    if spec.scheduling_strategy() == pb::SchedulingStrategy::Daemon {
        return Err(ApiError::invalid(format!(
            "The strategy {strategy} is only supported for REPLICA services."
        )));
    }
    if spec.load_balancers.iter().any(|balancer| balancer.advanced_configuration.is_none()) {
        return Err(ApiError::invalid(format!(
            "The strategy {strategy} needs an advancedConfiguration for each of the loadBalancers, with \
             alternateTargetGroupArn and productionListenerRule."
        )));
    }
    Ok(())
}

fn check_pair(own: &str, advanced: &pb::AdvancedConfiguration, view: &State) -> Result<(), ApiError> {
    let other = advanced.alternate_target_group_arn();
    let invalid = |text: String| ApiError::invalid(text);
    let group = |arn| target_group::find(arn, view).map_err(|error| invalid(error.message));
    let (first, second) = (group(own)?, group(other)?);
    if own == other {
        return Err(invalid("alternateTargetGroupArn must be different from targetGroupArn.".into()));
    }
    for (what, one, another) in [
        ("target type", first.spec.target_type(), second.spec.target_type()),
        ("protocol", first.spec.protocol(), second.spec.protocol()),
    ] {
        if one != another {
            return Err(invalid(format!(
                "The two target groups of advancedConfiguration need the same {what}, not {one} and {another}."
            )));
        }
    }
    let rules = [advanced.production_listener_rule(), advanced.test_listener_rule()];
    for (at, rule) in rules.into_iter().enumerate().filter(|(at, rule)| *at == 0 || !rule.is_empty()) {
        let name = ["productionListenerRule", "testListenerRule"][at];
        weight::share(view, rule, [own, other]).map_err(|reason| invalid(format!("{name}: {reason}.")))?;
    }
    if rules[0] == rules[1] {
        return Err(invalid("testListenerRule must be different from productionListenerRule.".into()));
    }
    Ok(())
}
