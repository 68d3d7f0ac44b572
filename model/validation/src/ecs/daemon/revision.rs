//! Validates the fields that CreateDaemon and UpdateDaemon share, and converts them to the settings of a DAEMON
//! service.

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::{capacity_provider, daemon, name};
use berth_state::state::State;
use berth_types::core::arn::resource_part;
use berth_types::core::enums;
use berth_types::core::error::ApiError;
use berth_types::core::id::TaskDefinitionKey;
use berth_types::core::wire::Wire;
use berth_types::ecs::capacity_provider::{ATTRIBUTE, BUILT_IN};
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::daemon::Settings;
use berth_types::ecs::limits::{ALARMS_PER_DAEMON, CAPACITY_PROVIDERS};
use berth_types::ecs::service::DeploymentBounds;
use berth_types::ecs::service::settings::{Alarms, CircuitBreaker, DeploymentSettings};
use berth_types::ecs::task_definition::TaskDefinitionStatus;

use crate::{check_names, required_text};

/// The default `drainPercent`. With this value, a deployment runs in four batches.
const DRAIN_PERCENT: f64 = 25.0;
/// The maximum bake time. Source: CloudFormation, `AWS::ECS::Daemon` `BakeTimeInMinutes`.
const BAKE_MINUTES: i32 = 1440;

/// The unvalidated fields that CreateDaemon and UpdateDaemon requests share.
pub(super) struct RevisionRequest<'a> {
    definition: Option<&'a str>,
    providers: &'a [String],
    configuration: Option<&'a pb::DaemonDeploymentConfiguration>,
    propagate_tags: Option<i32>,
    has_managed_tags: bool,
    allows_exec: bool,
    is_critical: bool,
}

/// The validated settings of a daemon revision.
pub(super) struct Revision {
    pub(super) definition: TaskDefinitionKey,
    pub(super) bounds: DeploymentBounds,
    pub(super) deployment: DeploymentSettings,
    pub(super) spec: pb::Service,
    pub(super) settings: Settings,
}

/// Validates a list of capacity provider names or ARNs, and returns the plain names.
pub(super) fn provider_names(references: &[String], view: &State) -> Result<Vec<String>, ApiError> {
    if references.is_empty() {
        return Ok(Vec::new());
    }
    check_names("capacityProviderArns", references, CAPACITY_PROVIDERS)?;
    let short = |reference: &String| {
        name::check_scope(reference, view)?;
        let short = resource_part("capacity-provider", reference).ok().filter(|it| name::is_name(it));
        let invalid = || ApiError::invalid(format!("Invalid capacity provider ARN: {reference}."));
        short.map(str::to_owned).ok_or_else(invalid)
    };
    references.iter().map(short).collect()
}

// === impl RevisionRequest ===

macro_rules! wanted_from {
    ($($request:ty),*) => {$(
        impl<'a> From<&'a $request> for RevisionRequest<'a> {
            fn from(request: &'a $request) -> Self {
                Self {
                    definition: request.daemon_task_definition_arn.as_deref(),
                    providers: &request.capacity_provider_arns,
                    configuration: request.deployment_configuration.as_ref(),
                    propagate_tags: request.propagate_tags,
                    has_managed_tags: request.enable_ecs_managed_tags(),
                    allows_exec: request.enable_execute_command(),
                    is_critical: request.critical.unwrap_or(true),
                }
            }
        }
    )*};
}

wanted_from!(pb::CreateDaemonRequest, pb::UpdateDaemonRequest);

impl RevisionRequest<'_> {
    pub(super) fn check(
        &self,
        cluster: &Cluster,
        tags: Vec<pb::Tag>,
        view: &State,
    ) -> Result<Revision, ApiError> {
        let definition = definition(required_text("Daemon task definition", self.definition)?, view)?;
        let providers = providers(self.providers, cluster, view)?;
        let configuration = configuration(self.configuration)?;
        let propagate = match enums::member("propagateTags", self.propagate_tags)? {
            Some(pb::DaemonPropagateTags::Daemon) => pb::PropagateTags::Service,
            None | Some(pb::DaemonPropagateTags::None | pb::DaemonPropagateTags::Unspecified) => {
                pb::PropagateTags::None
            }
        };
        let quoted: Vec<String> = providers.iter().map(|provider| format!("'{provider}'")).collect();
        let spec = pb::Service {
            launch_type: Some(pb::LaunchType::Ec2.into()),
            scheduling_strategy: Some(pb::SchedulingStrategy::Daemon.into()),
            placement_constraints: vec![pb::PlacementConstraint {
                r#type: Some(pb::PlacementConstraintType::MemberOf.into()),
                expression: Some(format!("attribute:{ATTRIBUTE} in [{}]", quoted.join(", "))),
            }],
            tags,
            propagate_tags: Some(propagate.into()),
            enable_ecs_managed_tags: Some(self.has_managed_tags),
            enable_execute_command: Some(self.allows_exec),
            ..pb::Service::default()
        };
        let deployment = DeploymentSettings {
            breaker: Some(CircuitBreaker { rollback: true, ..CircuitBreaker::default() }),
            alarms: alarms(configuration.alarms.as_ref(), view)?,
            ..DeploymentSettings::default()
        };
        // `drain_percent` has already been range-checked, and the cast rounds down.
        let minimum_healthy_percent = 100 - configuration.drain_percent() as u32;
        let bounds = DeploymentBounds { minimum_healthy_percent, maximum_percent: 100 };
        let configuration = Wire::new(configuration);
        let settings = Settings { providers, is_critical: self.is_critical, configuration };
        Ok(Revision { definition, bounds, deployment, spec, settings })
    }
}

fn definition(reference: &str, view: &State) -> Result<TaskDefinitionKey, ApiError> {
    let found = daemon::definition(&daemon::definition_reference(reference, view)?, view);
    let found = found.filter(|definition| definition.status == TaskDefinitionStatus::Active);
    found.map(|definition| definition.key.clone()).ok_or_else(|| {
        ApiError::client(format!("The daemon task definition {reference} does not exist or was deleted."))
    })
}

fn providers(references: &[String], cluster: &Cluster, view: &State) -> Result<Vec<String>, ApiError> {
    check_names("capacityProviderArns", references, CAPACITY_PROVIDERS)?;
    let names = provider_names(references, view)?;
    let available = capacity_provider::available_in(view, cluster);
    for (index, provider) in names.iter().enumerate() {
        let problem = if BUILT_IN.contains(&provider.as_str()) {
            "has no hosts of its own and cannot run daemons".to_owned()
        } else if !available.contains(provider) {
            format!("is not associated with the cluster {}", cluster.name)
        } else if names[..index].contains(provider) {
            "is specified more than once".to_owned()
        } else {
            continue;
        };
        return Err(ApiError::invalid(format!("The capacity provider {provider} {problem}.")));
    }
    Ok(names)
}

/// Validates a daemon's deployment configuration and fills in its defaults.
fn configuration(
    given: Option<&pb::DaemonDeploymentConfiguration>,
) -> Result<pb::DaemonDeploymentConfiguration, ApiError> {
    let mut configuration = given.cloned().unwrap_or_default();
    let percent = *configuration.drain_percent.get_or_insert(DRAIN_PERCENT);
    if !(0.0..=100.0).contains(&percent) {
        return Err(ApiError::invalid(format!("drainPercent must be between 0 and 100, is {percent}.")));
    }
    let minutes = *configuration.bake_time_in_minutes.get_or_insert(0);
    if !(0..=BAKE_MINUTES).contains(&minutes) {
        let message = format!("bakeTimeInMinutes must be between 0 and {BAKE_MINUTES}, is {minutes}.");
        return Err(ApiError::invalid(message));
    }
    Ok(configuration)
}

fn alarms(given: Option<&pb::DaemonAlarmConfiguration>, view: &State) -> Result<Option<Alarms>, ApiError> {
    let Some(given) = given.filter(|given| given.enable() || !given.alarm_names.is_empty()) else {
        return Ok(None);
    };
    let names = &given.alarm_names;
    check_names("alarmNames", names, ALARMS_PER_DAEMON)?;
    if names.iter().any(|alarm| !(1..=name::NAME_LENGTH).contains(&alarm.chars().count())) {
        return Err(ApiError::invalid(format!(
            "An alarm name must have 1 to {} characters.",
            name::NAME_LENGTH
        )));
    }
    if !given.enable() {
        return Ok(None);
    }
    match names.iter().find(|alarm| view.cloudwatch().alarm(alarm).is_none()) {
        Some(missing) => Err(ApiError::invalid(format!("The alarm {missing} in alarms does not exist."))),
        None => Ok(Some(Alarms { names: names.clone(), rollback: true })),
    }
}
