//! `berth service update`: updates a service from flags or a file.

use berth_client::placement::require_support;
use berth_proto::admin::v1::ExposeServiceRequest;
use berth_proto::ecs::v1::{
    CapacityProviderStrategyItemList, LoadBalancerList, PlacementConstraintList, UpdateServiceRequest,
};
use clap::{ArgGroup, Args};
use serde_json::Value;

use super::settings::Settings;
use crate::cmd::deployment::conflict::should_repeat;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::wait::WaitArgs;
use crate::{api, input};

/// Update a service
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("change").required(true).multiple(true).args([
        "task_definition", "desired_count", "minimum_healthy_percent", "maximum_percent", "circuit_breaker", "strategy", "bake_time",
        "health_check_grace_period", "availability_zone_rebalancing", "enable_execute_command", "placement_strategy",
        "placement_constraint", "propagate_tags", "enable_ecs_managed_tags", "subnets", "security_groups", "file",
        "force_new_deployment", "capacity_provider", "at_most_one", "shares_volumes", "idle", "expires", "priority",
    ])),
    override_usage = "berth service update <NAME> <OPTIONS>...",
    after_help = "\
Settings that you omit are unchanged. In a file, an empty list clears a setting.

Examples:
  berth service update web --task-definition web:8 --wait
  berth service update web --force                        new tasks of the same revision
  berth service update web --circuit-breaker rollback --minimum-healthy-percent 50
  berth service update web --strategy blue-green --bake-time 5m
  berth service update web --security-group front         new tasks, in this group"
)]
pub(crate) struct Update {
    /// The service
    name: String,
    #[command(flatten)]
    settings: Settings,
    /// Replace all tasks, even when nothing else changes
    #[arg(long, visible_alias = "force")]
    force_new_deployment: bool,
    /// Let the new task definition start without the data of this volume
    #[arg(long, value_name = "NAME")]
    replace_volume: Vec<String>,
    #[command(flatten)]
    wait: WaitArgs,
}

// === impl Update ===

impl Update {
    pub(super) async fn run(mut self, context: &Context, session: &Session) -> Result<(), Failure> {
        self.settings.sleep.warn(context);
        let (mut request, lacks_hooks): (UpdateServiceRequest, _) = match self.settings.file.take() {
            Some(file) => {
                let document = input::read_document(&file)?;
                (input::message_of(&document, &file)?, omits_hooks(&document))
            }
            None => (UpdateServiceRequest::default(), false),
        };
        let name = api::service_name(&self.name);
        // The request file may name a cluster other than the session's.
        let session = &session.in_cluster(request.cluster());
        request.placement_strategy = self.settings.placement.strategies()?.or(request.placement_strategy);
        request.priority = self.settings.placement.priority.or(request.priority);
        if request.priority.is_some() {
            require_support(session, "a priority").await?;
        }
        (request.cluster, request.service) = (session.cluster(), Some(name));
        let mut conflicts = 0;
        let response = loop {
            let completed = Box::pin(self.complete(session, request.clone(), lacks_hooks)).await?;
            match session.client.call(completed).await {
                Err(failure)
                    if request.expected_generation.is_none() && should_repeat(&failure, &mut conflicts) => {}
                response => break response?,
            }
        };
        super::show_changed(context, session, &response, response.service.as_ref(), &self.wait).await
    }

    async fn complete(
        &self,
        session: &Session,
        mut request: UpdateServiceRequest,
        lacks_hooks: bool,
    ) -> Result<UpdateServiceRequest, Failure> {
        let name = request.service().to_owned();
        let lacks_deployment =
            self.settings.changes_deployment() && request.deployment_configuration.is_none();
        let lacks_network = self.settings.network.is_given() && request.network_configuration.is_none();
        let lacks_pairs = self.settings.moves_traffic() && request.load_balancers.is_none();
        if lacks_deployment || lacks_hooks || lacks_network || lacks_pairs {
            // `UpdateService` replaces whole configurations, so start from the service's current values.
            let response = api::services(session, std::slice::from_ref(&name)).await?;
            let known = response.services.into_iter().next().unwrap_or_default();
            request.expected_generation = request.expected_generation.or(known.generation);
            if lacks_deployment {
                request.deployment_configuration = known.deployment_configuration;
            } else if lacks_hooks && let Some(given) = &mut request.deployment_configuration {
                given.lifecycle_hooks = known.deployment_configuration.unwrap_or_default().lifecycle_hooks;
            }
            if lacks_pairs && !known.load_balancers.is_empty() {
                let pairs = ExposeServiceRequest {
                    cluster: session.cluster.clone(),
                    service: name.clone(),
                    prepare_only: true,
                    shifts_traffic: Some(true),
                    ..Default::default()
                };
                let items = Box::pin(session.client.call(pairs)).await?.load_balancers;
                request.load_balancers = Some(LoadBalancerList { items });
            }
            if lacks_network {
                request.network_configuration = known.network_configuration;
            }
        }
        self.change(&mut request);
        Ok(request)
    }

    fn change(&self, request: &mut UpdateServiceRequest) {
        let settings = &self.settings;
        request.deployment_configuration = settings.deployment(request.deployment_configuration.take());
        request.task_definition = settings.task_definition.clone().or_else(|| request.task_definition.take());
        request.desired_count = settings.desired_count.or(request.desired_count);
        request.idle_seconds = settings.sleep.idle_seconds().or(request.idle_seconds);
        request.expires_in_seconds = settings.sleep.expires_in_seconds().or(request.expires_in_seconds);
        request.health_check_grace_period_seconds =
            settings.health_check_grace_period.or(request.health_check_grace_period_seconds);
        request.network_configuration = settings.network.apply_to(request.network_configuration.take());
        request.propagate_tags = settings.propagate_tags.map(i32::from).or(request.propagate_tags);
        request.enable_ecs_managed_tags =
            settings.enable_ecs_managed_tags.or(request.enable_ecs_managed_tags);
        request.enable_execute_command = settings.enable_execute_command.or(request.enable_execute_command);
        request.availability_zone_rebalancing =
            settings.availability_zone_rebalancing.map(i32::from).or(request.availability_zone_rebalancing);
        request.replace_volumes.extend_from_slice(&self.replace_volume);
        if self.force_new_deployment {
            request.force_new_deployment = Some(true);
        }
        if !settings.capacity_provider.is_empty() {
            let items = settings.capacity_provider.clone();
            request.capacity_provider_strategy = Some(CapacityProviderStrategyItemList { items });
            // ECS accepts a new capacity provider strategy only with a forced deployment.
            request.force_new_deployment = Some(true);
        }
        if !settings.placement_constraint.is_empty() {
            let items = settings.placement_constraint.clone();
            request.placement_constraints = Some(PlacementConstraintList { items });
        }
    }
}

/// Returns whether a request file has a deployment configuration without a list of lifecycle hooks. Protobuf would send
/// that as an empty list, which removes the hooks.
fn omits_hooks(document: &Value) -> bool {
    let configuration = &document["deploymentConfiguration"];
    configuration.is_object() && configuration["lifecycleHooks"].is_null()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use serde_json::json;

    use super::omits_hooks;

    #[test]
    fn omitted_hooks_differ_from_an_empty_list() {
        assert!(omits_hooks(&json!({"deploymentConfiguration": {"maximumPercent": 150}})));
        assert!(!omits_hooks(&json!({"deploymentConfiguration": {"lifecycleHooks": []}})));
        assert!(!omits_hooks(&json!({"desiredCount": 2})));
    }

    /// Returns the flags of `command` and its subcommands that request a change, each with whether it may be given
    /// without any other such flag.
    fn changing_flags(command: &clap::Command) -> Vec<(String, bool)> {
        let mut flags: Vec<_> = command.get_subcommands().flat_map(changing_flags).collect();
        if let Some(group) = command.get_groups().find(|group| group.get_id() == "change") {
            for flag in command.get_arguments().filter(|flag| !flag.is_positional() && !flag.is_global_set())
            {
                let id = flag.get_id();
                if !["help", "wait", "timeout", "replace_volume"].contains(&id.as_str()) {
                    flags.push((id.to_string(), group.get_args().any(|member| member == id)));
                }
            }
        }
        flags
    }

    #[test]
    fn each_flag_of_an_update_command_is_enough_by_itself() {
        let mut root = crate::args::Cli::command();
        root.build();
        let flags = changing_flags(&root);
        assert!(flags.iter().any(|(id, _)| id == "at_most_one"));
        let missing: Vec<_> = flags.iter().filter(|(_, is_enough)| !is_enough).collect();
        assert!(missing.is_empty(), "not in their command's group `change`: {missing:?}");
    }
}
