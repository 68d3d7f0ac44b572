//! The flags that `berth service create` and `update` share, and how they change a deployment configuration.

use berth_proto::AwsName as _;
use berth_proto::ecs::v1::{
    AvailabilityZoneRebalancing, CanaryConfiguration, CapacityProviderStrategyItem, DeploymentCircuitBreaker,
    DeploymentConfiguration, DeploymentStrategy, LinearConfiguration, PlacementConstraint, PropagateTags,
};
use clap::{Args, ValueEnum};

use crate::cmd::deployment::task::Network;
use crate::syntax;
use crate::time::parse_duration;

/// The service settings that `create` and `update` share
#[derive(Debug, Args)]
pub(super) struct Settings {
    /// The task definition: family (its newest revision), family:revision or ARN
    #[arg(short, long, value_name = "NAME")]
    pub(super) task_definition: Option<String>,
    /// Desired number of tasks
    #[arg(short = 'n', long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(0..))]
    pub(super) desired_count: Option<i32>,
    #[command(flatten)]
    pub(super) sleep: crate::cmd::deployment::sleep::SleepArgs,
    /// Minimum healthy tasks during a deployment, in percent of the desired count
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(i32).range(0..))]
    pub(super) minimum_healthy_percent: Option<i32>,
    /// Maximum tasks during a deployment, in percent of the desired count
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(i32).range(0..))]
    pub(super) maximum_percent: Option<i32>,
    /// Fail a deployment whose tasks keep failing (on), and also roll it back (rollback)
    #[arg(long, value_enum, value_name = "MODE")]
    pub(super) circuit_breaker: Option<CircuitBreaker>,
    /// Never run two tasks at once: a host that loses contact stops the task before it is replaced (true or false)
    #[arg(long, num_args = 0..=1, default_missing_value = "true", value_name = "BOOL")]
    pub(super) at_most_one: Option<bool>,
    /// Two versions may use the service's volumes at once, so a deployment has no pause. Not for databases (true or false)
    #[arg(long, num_args = 0..=1, default_missing_value = "true", value_name = "BOOL")]
    pub(super) shares_volumes: Option<bool>,
    /// Deployment strategy: rolling, blue-green, canary or linear. Set the traffic share and time per step with
    /// canary=5%/10m or linear=10%/6m
    #[arg(long, value_parser = strategy, value_name = "STRATEGY")]
    pub(super) strategy: Option<Strategy>,
    /// How long the old version keeps running after all traffic has shifted, such as 10m
    #[arg(long, value_parser = minutes, value_name = "TIME")]
    pub(super) bake_time: Option<i32>,
    /// How long failed health checks of a new task are ignored [default for a new service: 0, or 120 with --expose]
    #[arg(long, visible_alias = "grace-period", value_name = "SECONDS", value_parser = clap::value_parser!(i32).range(0..))]
    pub(super) health_check_grace_period: Option<i32>,
    /// Whether tasks are moved when availability zones are unevenly loaded: enabled or disabled
    #[arg(long, value_parser = rebalancing, value_name = "MODE")]
    pub(super) availability_zone_rebalancing: Option<AvailabilityZoneRebalancing>,
    /// Allow `berth exec` in new tasks: true or false
    #[arg(long, num_args = 0..=1, default_missing_value = "true", value_name = "BOOLEAN")]
    pub(super) enable_execute_command: Option<bool>,
    /// Source of the tags of new tasks: service, task_definition or none
    #[arg(long, value_parser = propagate_tags, value_name = "SOURCE")]
    pub(super) propagate_tags: Option<PropagateTags>,
    /// Tag new tasks with aws:ecs:clusterName and aws:ecs:serviceName: true or false
    #[arg(long = "enable-ecs-managed-tags", num_args = 0..=1, default_missing_value = "true", value_name = "BOOLEAN")]
    pub(super) enable_ecs_managed_tags: Option<bool>,
    /// Capacity provider; repeat it for a strategy [default for a new service: the cluster's default strategy]
    #[arg(long, value_parser = syntax::capacity_provider, value_name = "NAME[:WEIGHT[:BASE]]")]
    pub(super) capacity_provider: Vec<CapacityProviderStrategyItem>,
    #[command(flatten)]
    pub(super) placement: crate::cmd::deployment::placement::PlacementArgs,
    /// distinctInstance, or memberOf=EXPRESSION
    #[arg(long, value_parser = syntax::placement_constraint, value_name = "CONSTRAINT")]
    pub(super) placement_constraint: Vec<PlacementConstraint>,
    #[command(flatten)]
    pub(super) network: Network,
    /// ECS request as a JSON or YAML file, or - for standard input; flags override it
    #[arg(short, long, value_name = "FILE")]
    pub(super) file: Option<String>,
}

/// The deployment circuit breaker's reaction when tasks keep failing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum CircuitBreaker {
    // Keep retrying the deployment.
    Off,
    // Fail the deployment.
    On,
    // Fail the deployment, and roll back to the last successful one.
    Rollback,
}

/// A parsed `--strategy`: the deployment strategy, with the traffic share and bake time of a step.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Strategy {
    kind: DeploymentStrategy,
    percent: Option<f64>,
    minutes: Option<i32>,
}

fn strategy(text: &str) -> Result<Strategy, String> {
    let (name, step) = text.split_once('=').map_or((text, None), |(name, step)| (name, Some(step)));
    let kind = DeploymentStrategy::from_aws_name(&name.to_uppercase().replace('-', "_"))
        .ok_or_else(|| format!("`{name}` is not rolling, blue-green, canary or linear"))?;
    let has_steps = matches!(kind, DeploymentStrategy::Canary | DeploymentStrategy::Linear);
    if step.is_some() && !has_steps {
        return Err(format!("{name} has no steps"));
    }
    let step = step.unwrap_or_default();
    let (share, time) = step.split_once('/').unwrap_or((step, ""));
    let percent = match share.trim_end_matches('%') {
        "" => None,
        share => Some(share.parse().map_err(|_| format!("`{share}` is not a percentage such as 5%"))?),
    };
    let minutes = if time.is_empty() { None } else { Some(minutes(time)?) };
    Ok(Strategy { kind, percent, minutes })
}

fn minutes(text: &str) -> Result<i32, String> {
    let seconds = parse_duration(text)?.as_secs();
    i32::try_from(seconds.div_ceil(60)).map_err(|_| format!("`{text}` is too long"))
}

fn propagate_tags(text: &str) -> Result<PropagateTags, String> {
    PropagateTags::from_aws_name(&text.to_uppercase())
        .ok_or_else(|| format!("`{text}` is not service, task_definition or none"))
}

fn rebalancing(text: &str) -> Result<AvailabilityZoneRebalancing, String> {
    AvailabilityZoneRebalancing::from_aws_name(&text.to_uppercase())
        .ok_or_else(|| format!("`{text}` is neither enabled nor disabled"))
}

// === impl Settings ===

impl Settings {
    /// Returns whether any flag changes the deployment configuration.
    pub(super) fn changes_deployment(&self) -> bool {
        self.minimum_healthy_percent.is_some()
            || self.maximum_percent.is_some()
            || self.circuit_breaker.is_some()
            || self.at_most_one.is_some()
            || self.shares_volumes.is_some()
            || self.strategy.is_some()
            || self.bake_time.is_some()
    }

    /// Returns whether the flags select a strategy that shifts traffic between two target groups.
    pub(super) fn moves_traffic(&self) -> bool {
        self.strategy.is_some_and(|strategy| strategy.kind != DeploymentStrategy::Rolling)
    }

    /// Applies the flags to the deployment configuration `before`. Settings without a flag are unchanged.
    pub(super) fn deployment(
        &self,
        before: Option<DeploymentConfiguration>,
    ) -> Option<DeploymentConfiguration> {
        if !self.changes_deployment() {
            return before;
        }
        let mut configuration = before.unwrap_or_default();
        configuration.minimum_healthy_percent =
            self.minimum_healthy_percent.or(configuration.minimum_healthy_percent);
        configuration.maximum_percent = self.maximum_percent.or(configuration.maximum_percent);
        configuration.at_most_one = self.at_most_one.or(configuration.at_most_one);
        configuration.shares_volumes = self.shares_volumes.or(configuration.shares_volumes);
        if let Some(breaker) = self.circuit_breaker {
            let before = configuration.deployment_circuit_breaker.take().unwrap_or_default();
            configuration.deployment_circuit_breaker = Some(DeploymentCircuitBreaker {
                enable: Some(breaker != CircuitBreaker::Off),
                rollback: Some(breaker == CircuitBreaker::Rollback),
                ..before
            });
        }
        if let Some(Strategy { kind, percent, minutes }) = self.strategy {
            configuration.strategy = Some(kind.into());
            let canary =
                CanaryConfiguration { canary_percent: percent, canary_bake_time_in_minutes: minutes };
            let linear = LinearConfiguration { step_percent: percent, step_bake_time_in_minutes: minutes };
            configuration.canary_configuration = (kind == DeploymentStrategy::Canary).then_some(canary);
            configuration.linear_configuration = (kind == DeploymentStrategy::Linear).then_some(linear);
            if kind == DeploymentStrategy::Rolling {
                configuration.bake_time_in_minutes = None;
            }
        }
        configuration.bake_time_in_minutes = self.bake_time.or(configuration.bake_time_in_minutes);
        Some(configuration)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        settings: Settings,
    }

    fn settings(line: &str) -> Settings {
        Line::try_parse_from(format!("x {line}").split_whitespace()).expect("valid flags").settings
    }

    #[test]
    fn flags_change_only_what_they_name() {
        let before = DeploymentConfiguration {
            minimum_healthy_percent: Some(100),
            maximum_percent: Some(150),
            bake_time_in_minutes: Some(5),
            ..DeploymentConfiguration::default()
        };
        let after = settings("--minimum-healthy-percent 50")
            .deployment(Some(before.clone()))
            .expect("the flags yield a deployment configuration");
        assert_eq!(after, DeploymentConfiguration { minimum_healthy_percent: Some(50), ..before.clone() });
        assert_eq!(settings("").deployment(Some(before.clone())), Some(before));
        assert_eq!(settings("").deployment(None), None);
    }

    #[test]
    fn a_strategy_sets_its_own_steps_and_clears_the_others() {
        let canary = settings("--strategy canary=2.5%/90s --bake-time 5m")
            .deployment(None)
            .expect("the flags yield a deployment configuration");
        let steps = canary.canary_configuration.expect("the canary configuration is set");
        assert_eq!((steps.canary_percent, steps.canary_bake_time_in_minutes), (Some(2.5), Some(2)));
        assert_eq!((canary.strategy(), canary.bake_time_in_minutes), (DeploymentStrategy::Canary, Some(5)));
        let rolling = settings("--strategy rolling")
            .deployment(Some(canary))
            .expect("the flags yield a deployment configuration");
        assert_eq!((rolling.canary_configuration, rolling.bake_time_in_minutes), (None, None));
        for wrong in ["green", "blue-green=5%", "canary=much", "linear=10%/soon"] {
            assert!(Line::try_parse_from(["x", "--strategy", wrong]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_circuit_breaker_flag_has_three_values() {
        let breaker = |line: &str| {
            let configuration =
                settings(line).deployment(None).expect("the flags yield a deployment configuration");
            let breaker = configuration.deployment_circuit_breaker.expect("the circuit breaker is set");
            (breaker.enable(), breaker.rollback())
        };
        assert_eq!(breaker("--circuit-breaker off"), (false, false));
        assert_eq!(breaker("--circuit-breaker on"), (true, false));
        assert_eq!(breaker("--circuit-breaker rollback"), (true, true));
    }
}
