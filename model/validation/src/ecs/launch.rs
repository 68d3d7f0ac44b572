//! Checks that a launch type and network configuration are compatible with a task definition. RunTask, StartTask and
//! services share these checks.

use berth_proto::AwsName;
use berth_proto::ecs::v1 as pb;
use berth_state::ec2::view::subnet;
use berth_state::ecs::view::capacity_provider::{available_in, has_capacity};
use berth_state::ecs::view::fargate;
use berth_state::state::State;
use berth_types::core::enums::member;
use berth_types::core::error::{ApiError, Exception};
use berth_types::ecs::capacity_provider::is_custom;
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::placement::{PlacementRules, parse};
use berth_types::ecs::task_definition::TaskDefinition;

use super::capacity_provider::strategy;
use crate::ec2::vpc::usage;
use crate::unsupported;

/// The maximum number of subnets. Source: ECS API, `AwsVpcConfiguration`.
const SUBNETS: usize = 16;
const SECURITY_GROUPS: usize = 5;
/// The Fargate platform versions that AWS still accepts. Source: ECS developer guide, "Fargate platform versions for
/// Linux".
const PLATFORM_VERSIONS: [&str; 3] = [fargate::LATEST, fargate::NEWEST_VERSION, OLD_VERSION];
const OLD_VERSION: &str = "1.3.0";

/// The launch settings in a request, before validation and defaults.
pub struct Launch<'a> {
    pub launch_type: Option<i32>,
    pub strategy: &'a [pb::CapacityProviderStrategyItem],
    pub platform_version: Option<&'a str>,
    pub network: Option<&'a pb::NetworkConfiguration>,
    /// The cluster, whose default capacity provider strategy applies if the request has neither a launch type nor a
    /// strategy.
    pub cluster: &'a Cluster,
}

/// The validated launch settings, with defaults applied.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ResolvedLaunch {
    pub(super) launch_type: pb::LaunchType,
    /// The Fargate platform version as requested, `LATEST` by default. `None` for other launch types.
    pub(super) platform_version: Option<String>,
    /// How tasks are divided between capacity providers. Empty if a launch type is used instead.
    pub(super) strategy: Vec<pb::CapacityProviderStrategyItem>,
}

// === impl Launch ===

impl Launch<'_> {
    /// Validates the launch settings. Rejects those that are incompatible with `definition`, and features that no Berth
    /// host supports.
    pub(super) fn check(
        &self,
        definition: &TaskDefinition,
        view: &State,
    ) -> Result<ResolvedLaunch, ApiError> {
        let requested = member("launchType", self.launch_type)?;
        let strategy = self.strategy(requested, definition, view)?;
        let launch_type = match strategy.first() {
            None => requested.unwrap_or(pb::LaunchType::Ec2),
            Some(_) if !is_custom(&strategy) => pb::LaunchType::Fargate,
            Some(item) if strategy::is_managed(item, view) => pb::LaunchType::ManagedInstances,
            Some(_) => pb::LaunchType::Ec2,
        };
        check_compatible(launch_type, definition)?;
        let has_volumes = launch_type == pb::LaunchType::Fargate && !definition.facts.volumes.is_empty();
        if has_volumes && fargate::uses_other_clusters(view, &self.cluster.name) {
            return Err(ApiError::invalid(
                "A persistent volume needs a container instance in the task's own cluster, which has none.",
            ));
        }
        let given = self.platform_version.filter(|version| !version.is_empty());
        let platform_version = match launch_type {
            pb::LaunchType::Fargate => Some(platform_version(given, &definition.definition)?.to_owned()),
            pb::LaunchType::ManagedInstances if strategy.is_empty() => {
                let message =
                    "To use managed instances, specify a capacityProviderStrategy and omit the launchType.";
                return Err(ApiError::invalid(message));
            }
            // EXTERNAL is ECS's launch type for self-managed hosts, which all Berth hosts are.
            pb::LaunchType::Ec2 | pb::LaunchType::External | pb::LaunchType::ManagedInstances => {
                if given.is_some() {
                    let message = "The platform version must be null when specifying an EC2 launch type.";
                    return Err(ApiError::invalid(message));
                }
                None
            }
            pb::LaunchType::Unspecified => {
                return Err(unsupported(&format!("The launchType {}", launch_type.aws_name())));
            }
        };
        check_network(self.network, definition.definition.network_mode(), launch_type)?;
        if let Some(given) = self.network.and_then(|network| network.awsvpc_configuration.as_ref()) {
            usage::check(given.subnets.iter().map(String::as_str), &given.security_groups, view)?;
        }
        check_runnable(&definition.definition)?;
        Ok(ResolvedLaunch { launch_type, platform_version, strategy })
    }

    /// Returns the capacity provider strategy that applies, with defaults filled in. It is empty if the request has a
    /// launch type.
    fn strategy(
        &self,
        requested: Option<pb::LaunchType>,
        definition: &TaskDefinition,
        view: &State,
    ) -> Result<Vec<pb::CapacityProviderStrategyItem>, ApiError> {
        if requested.is_some() && !self.strategy.is_empty() {
            return Err(launch_type_and_strategy());
        }
        if !self.strategy.is_empty() {
            // The Fargate providers need no association: widdix/aws-cf-templates uses them in clusters that have none.
            let mut providers = available_in(view, self.cluster);
            providers.extend(berth_types::ecs::capacity_provider::BUILT_IN.map(str::to_owned));
            return strategy::check_for_cluster(self.strategy, &providers, view);
        }
        Ok(if requested.is_none() {
            default_strategy(self.cluster, definition, view).to_vec()
        } else {
            Vec::new()
        })
    }
}

/// Returns the capacity provider strategy of a request that has neither a strategy nor a launch type.
///
/// The cluster's default is ignored if it would only prevent the tasks from running. Earlier Berth versions stored
/// default strategies whose providers have no hosts.
pub fn default_strategy<'a>(
    cluster: &'a Cluster,
    definition: &TaskDefinition,
    view: &State,
) -> &'a [pb::CapacityProviderStrategyItem] {
    let default = cluster.spec.default_capacity_provider_strategy.as_slice();
    let applies = if is_custom(default) {
        default.iter().all(|item| has_capacity(view, &cluster.name, item.capacity_provider()))
    } else {
        check_compatible(pb::LaunchType::Fargate, definition).is_ok()
    };
    if applies { default } else { &[] }
}

// === impl ResolvedLaunch ===

impl ResolvedLaunch {
    pub(super) fn is_fargate(&self) -> bool {
        self.launch_type == pb::LaunchType::Fargate
    }

    /// Returns the `launchType` that a service shows, or `None` if it uses a capacity provider strategy.
    pub(super) fn shown_launch_type(&self) -> Option<i32> {
        self.strategy.is_empty().then_some(self.launch_type.into())
    }

    /// Returns the launch-related fields that API responses show for a task. They are empty for the default EC2 launch
    /// type.
    pub(super) fn shown(&self, definition: &pb::TaskDefinition) -> pb::Task {
        match (self.launch_type, &self.platform_version) {
            (pb::LaunchType::Fargate, version) => {
                fargate::task_fields(definition, version.as_deref().unwrap_or_default())
            }
            (pb::LaunchType::Ec2, _) => pb::Task::default(),
            (other, _) => pb::Task { launch_type: Some(other.into()), ..pb::Task::default() },
        }
    }
}

/// Returns the error for a request that has both a launch type and a capacity provider strategy.
fn launch_type_and_strategy() -> ApiError {
    let what = "Specifying both a launch type and capacity provider strategy is not supported";
    ApiError::invalid(format!("{what}. Remove one and try again."))
}

fn platform_version<'a>(
    given: Option<&'a str>,
    definition: &pb::TaskDefinition,
) -> Result<&'a str, ApiError> {
    let given = given.unwrap_or(fargate::LATEST);
    if !PLATFORM_VERSIONS.contains(&given) {
        let there = PLATFORM_VERSIONS.join(", ");
        let message = format!("The platform version {given} does not exist; available versions: {there}.");
        return Err(ApiError::new(Exception::PlatformUnknown, message));
    }
    match unsupported_by_old_version(definition).filter(|_| given == OLD_VERSION) {
        None => Ok(given),
        Some(what) => {
            let message =
                format!("The platform version {given} does not support {what}; use {}.", fargate::LATEST);
            Err(ApiError::new(Exception::PlatformTaskDefinitionIncompatibility, message))
        }
    }
}

/// Returns the first feature in `definition` that Fargate platform version 1.3.0 does not support. Source: ECS
/// developer guide, "Fargate platform versions for Linux".
fn unsupported_by_old_version(definition: &pb::TaskDefinition) -> Option<&'static str> {
    let has_files = definition.volumes.iter().any(|volume| volume.efs_volume_configuration.is_some());
    let mut containers = definition.container_definitions.iter();
    [
        (has_files, "EFS volumes"),
        (definition.ephemeral_storage.is_some(), "ephemeralStorage"),
        (definition.pid_mode.is_some(), "pidMode"),
        (containers.any(|container| !container.environment_files.is_empty()), "environmentFiles"),
    ]
    .into_iter()
    .find_map(|(is_asked, what)| is_asked.then_some(what))
}

/// Parses a request's placement constraints and strategies, and adds a constraint for its subnets. Fargate requests may
/// not specify constraints or strategies, because Fargate hides its hosts from callers.
pub(super) fn rules(
    is_fargate: bool,
    constraints: &[pb::PlacementConstraint],
    strategy: &[pb::PlacementStrategy],
    network: Option<&pb::NetworkConfiguration>,
) -> Result<PlacementRules, ApiError> {
    let mut rules = requested_rules(is_fargate, constraints, strategy)?;
    rules.constraints.extend(subnet::constraint(network));
    Ok(rules)
}

fn requested_rules(
    is_fargate: bool,
    constraints: &[pb::PlacementConstraint],
    strategy: &[pb::PlacementStrategy],
) -> Result<PlacementRules, ApiError> {
    let rules = parse::rules(constraints, strategy)?;
    if !is_fargate {
        return Ok(rules);
    }
    let refuse = |what: &str| {
        let message = format!("Placement {what} are not supported with FARGATE launch type.");
        Err(ApiError::invalid(message))
    };
    match (rules.constraints.is_empty(), rules.strategy.is_empty()) {
        (false, _) => refuse("constraints"),
        (_, false) => refuse("strategies"),
        (true, true) => Ok(fargate::rules()),
    }
}

/// Returns a network configuration as ECS echoes it, with `assignPublicIp` defaulting to DISABLED.
pub(super) fn echo(network: Option<&pb::NetworkConfiguration>) -> Option<pb::NetworkConfiguration> {
    let mut network = network.cloned();
    if let Some(own) = network.as_mut().and_then(|network| network.awsvpc_configuration.as_mut()) {
        own.assign_public_ip.get_or_insert_with(|| pb::AssignPublicIp::Disabled.into());
    }
    network
}

/// Checks that a task definition supports a launch type. Every definition supports EC2 and EXTERNAL. Any other launch
/// type must be listed in its `compatibilities`.
fn check_compatible(launch_type: pb::LaunchType, definition: &TaskDefinition) -> Result<(), ApiError> {
    let name = launch_type.aws_name();
    let mut compatible = definition.definition.compatibilities();
    let is_own = matches!(launch_type, pb::LaunchType::Ec2 | pb::LaunchType::External);
    if is_own || compatible.any(|one| one.aws_name() == name) {
        return Ok(());
    }
    Err(ApiError::invalid(format!("Task definition does not support launch_type {name}.")))
}

/// Returns the number of GPUs in a resource requirement. Other resource types are rejected.
pub(super) fn gpus(requirement: &pb::ResourceRequirement) -> Result<u32, ApiError> {
    let kind = requirement.r#type();
    if kind != pb::ResourceType::Gpu {
        return Err(unsupported(&format!("A resourceRequirement of type {}", kind.aws_name())));
    }
    let value = requirement.value();
    if value == "ALL" || requirement.sharing_strategy.is_some() {
        return Err(unsupported("A GPU requirement other than a number of GPUs"));
    }
    let wrong = || ApiError::invalid(format!("The number of GPUs must be above 0, is '{value}'."));
    value.parse().ok().filter(|count| *count > 0).ok_or_else(wrong)
}

fn check_network(
    network: Option<&pb::NetworkConfiguration>,
    mode: pb::NetworkMode,
    launch_type: pb::LaunchType,
) -> Result<(), ApiError> {
    let given = network.and_then(|network| network.awsvpc_configuration.as_ref());
    match (mode == pb::NetworkMode::Awsvpc, given) {
        (true, Some(given)) => check_awsvpc(given, launch_type),
        (true, None) => Err(ApiError::invalid(
            "Network Configuration must be provided when networkMode 'awsvpc' is specified.",
        )),
        (false, Some(_)) => Err(ApiError::invalid(
            "Network Configuration is not valid for the given networkMode of this task definition.",
        )),
        (false, None) => Ok(()),
    }
}

fn check_awsvpc(given: &pb::AwsVpcConfiguration, launch_type: pb::LaunchType) -> Result<(), ApiError> {
    member::<pb::AssignPublicIp>("assignPublicIp", given.assign_public_ip)?;
    // Most Fargate requests enable a public IP to reach the internet, so accept it for Fargate. Berth tasks have
    // outbound access without one.
    if given.assign_public_ip() == pb::AssignPublicIp::Enabled && launch_type != pb::LaunchType::Fargate {
        return Err(ApiError::invalid("Assign public IP is not supported for this launch type."));
    }
    if given.subnets.is_empty() {
        return Err(ApiError::invalid("subnets can not be empty."));
    }
    if given.subnets.len() > SUBNETS {
        return Err(ApiError::invalid(format!("At most {SUBNETS} subnets are allowed.")));
    }
    if given.security_groups.len() > SECURITY_GROUPS {
        return Err(ApiError::invalid(format!("At most {SECURITY_GROUPS} security groups are allowed.")));
    }
    Ok(())
}

/// Rejects task definition features that no instance supports. Nothing else would stop such a task: registration
/// accepts these features, and placement does not check for them through instance attributes.
fn check_runnable(definition: &pb::TaskDefinition) -> Result<(), ApiError> {
    let requirements = definition.container_definitions.iter().flat_map(|one| &one.resource_requirements);
    requirements.map(gpus).try_fold(0, |_, count| count.map(|_| 0))?;
    let trusted = definition.trusted_execution_configuration.as_ref();
    match trusted.map(|trusted| trusted.isolation_mode()) {
        None | Some(pb::IsolationMode::Unspecified | pb::IsolationMode::Shared) => {}
        // A task that requests a sandbox must not silently run without one.
        Some(mode) => return Err(unsupported(&format!("The isolationMode {}", mode.aws_name()))),
    }
    let system = definition.runtime_platform.map(|platform| platform.operating_system_family());
    match system {
        None | Some(pb::OsFamily::Unspecified | pb::OsFamily::Linux) => Ok(()),
        Some(system) => Err(unsupported(&format!("The operatingSystemFamily {}", system.aws_name()))),
    }
}
