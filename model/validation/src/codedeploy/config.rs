//! Deployment configurations, both predefined and custom, and their translation into ECS deployment strategies.

use berth_proto::codedeploy::v1 as pb;
use berth_proto::ecs::v1 as ecs;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::codedeploy::Command as Change;
use berth_types::codedeploy::limits::DEPLOYMENT_CONFIGS;
use berth_types::core::arn::{fnv128, uuid};
use berth_types::core::error::{ApiError, CodeDeployError, Exception};
use berth_types::core::wire::Wire;

use super::{PLATFORM, check_name, check_platform, error};
use crate::{Accepted, Admission, MaybeAccepted};

/// The default deployment configuration of a deployment group.
pub(super) const DEFAULT_CONFIG: &str = "CodeDeployDefault.ECSAllAtOnce";
const RESERVED: &str = "CodeDeployDefault.";

/// The predefined configurations: name, routing type and interval in minutes. Each step shifts 10 % of the traffic.
/// Source: CodeDeploy user guide, "Predefined deployment configurations".
const PREDEFINED: [(&str, &str, i32); 5] = [
    (DEFAULT_CONFIG, ALL_AT_ONCE, 0),
    ("CodeDeployDefault.ECSLinear10PercentEvery1Minutes", LINEAR, 1),
    ("CodeDeployDefault.ECSLinear10PercentEvery3Minutes", LINEAR, 3),
    ("CodeDeployDefault.ECSCanary10Percent5Minutes", CANARY, 5),
    ("CodeDeployDefault.ECSCanary10Percent15Minutes", CANARY, 15),
];
const ALL_AT_ONCE: &str = "AllAtOnce";
const LINEAR: &str = "TimeBasedLinear";
const CANARY: &str = "TimeBasedCanary";

/// ECS's limits on `stepPercent` and bake times. They apply because a deployment configuration runs as an ECS strategy.
const MIN_LINEAR_PERCENT: i32 = 3;
const MAX_MINUTES: i32 = 1_440;

/// Implements GetDeploymentConfig.
pub fn find(name: &str, view: &State) -> Result<pb::DeploymentConfigInfo, ApiError> {
    let own = view.codedeploy().configs.get(name).map(Wire::to_owned_message);
    own.or_else(|| predefined(name)).ok_or_else(|| {
        let text = format!("No Deployment Configuration found for name: {name}. ListDeploymentConfigs shows the available ones.");
        error(Exception::DeploymentConfigNotFound, text)
    })
}

/// Implements ListDeploymentConfigs.
pub fn list(view: &State) -> Vec<String> {
    view.codedeploy().configs.keys().cloned().chain(PREDEFINED.map(|(name, ..)| name.to_owned())).collect()
}

/// Validates CreateDeploymentConfig, and returns the new configuration's id.
pub fn create(
    request: &pb::CreateDeploymentConfigRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let name = check_name("deploymentConfigName", request.deployment_config_name())?;
    if name.starts_with(RESERVED) {
        return Err(error(
            CodeDeployError::InvalidDeploymentConfigName.into(),
            format!("Names that begin with {RESERVED} are reserved."),
        ));
    }
    check_platform(request.compute_platform())?;
    if let Some(routing) = &request.traffic_routing_config {
        check_routing(routing)
            .map_err(|text| error(CodeDeployError::InvalidTrafficRoutingConfiguration.into(), text))?;
    }
    let configs = &view.codedeploy().configs;
    if configs.contains_key(name) {
        return Err(error(
            CodeDeployError::DeploymentConfigAlreadyExists.into(),
            format!("Deployment configuration already exists: {name}"),
        ));
    }
    if configs.len() >= DEPLOYMENT_CONFIGS {
        let text = format!("The limit of {DEPLOYMENT_CONFIGS} deployment configurations is reached.");
        return Err(error(CodeDeployError::DeploymentConfigLimitExceeded.into(), text));
    }
    let id = uuid(admission.ids.number());
    let config = pb::DeploymentConfigInfo {
        deployment_config_id: Some(id.clone()),
        deployment_config_name: Some(name.to_owned()),
        create_time: Some(admission.now.to_message()),
        compute_platform: Some(PLATFORM.to_owned()),
        traffic_routing_config: request.traffic_routing_config.clone(),
    };
    Ok((id, Command::CodeDeploy(Box::new(Change::CreateConfig(Wire::new(config))))))
}

/// Validates DeleteDeploymentConfig. Deleting a configuration that does not exist succeeds.
pub fn delete(request: &pb::DeleteDeploymentConfigRequest, view: &State) -> MaybeAccepted<()> {
    let name = request.deployment_config_name();
    if predefined(name).is_some() {
        return Err(error(
            CodeDeployError::InvalidOperation.into(),
            format!("The predefined configuration {name} cannot be deleted."),
        ));
    }
    if let Some(group) = view.codedeploy().group_using_config(name) {
        let text = format!(
            "The deployment group {} uses the configuration {name}.",
            group.spec.deployment_group_name()
        );
        return Err(error(CodeDeployError::DeploymentConfigInUse.into(), text));
    }
    let exists = view.codedeploy().configs.contains_key(name);
    Ok(((), exists.then(|| Command::CodeDeploy(Box::new(Change::DeleteConfig(name.to_owned()))))))
}

/// Translates a CodeDeploy deployment configuration into the ECS strategy with the same traffic steps.
pub(super) fn strategy(config: &pb::DeploymentConfigInfo) -> ecs::DeploymentConfiguration {
    let routing = config.traffic_routing_config.clone().unwrap_or_default();
    let strategy = match routing.r#type() {
        LINEAR => ecs::DeploymentStrategy::Linear,
        CANARY => ecs::DeploymentStrategy::Canary,
        _ => ecs::DeploymentStrategy::BlueGreen,
    };
    ecs::DeploymentConfiguration {
        strategy: Some(strategy.into()),
        linear_configuration: routing.time_based_linear.map(|linear| ecs::LinearConfiguration {
            step_percent: Some(linear.linear_percentage().into()),
            step_bake_time_in_minutes: Some(linear.linear_interval()),
        }),
        canary_configuration: routing.time_based_canary.map(|canary| ecs::CanaryConfiguration {
            canary_percent: Some(canary.canary_percentage().into()),
            canary_bake_time_in_minutes: Some(canary.canary_interval()),
        }),
        ..ecs::DeploymentConfiguration::default()
    }
}

fn predefined(name: &str) -> Option<pb::DeploymentConfigInfo> {
    let (_, kind, minutes) = PREDEFINED.into_iter().find(|(known, ..)| *known == name)?;
    let (percent, minutes) = (Some(10), Some(minutes));
    Some(pb::DeploymentConfigInfo {
        deployment_config_id: Some(uuid(fnv128(name.as_bytes()))),
        deployment_config_name: Some(name.to_owned()),
        create_time: None,
        compute_platform: Some(PLATFORM.to_owned()),
        traffic_routing_config: Some(pb::TrafficRoutingConfig {
            r#type: Some(kind.to_owned()),
            time_based_canary: (kind == CANARY)
                .then_some(pb::TimeBasedCanary { canary_percentage: percent, canary_interval: minutes }),
            time_based_linear: (kind == LINEAR)
                .then_some(pb::TimeBasedLinear { linear_percentage: percent, linear_interval: minutes }),
        }),
    })
}

fn check_routing(routing: &pb::TrafficRoutingConfig) -> Result<(), String> {
    let (percent, least, minutes) = match (
        routing.r#type(),
        routing.time_based_canary,
        routing.time_based_linear,
    ) {
        ("" | ALL_AT_ONCE, None, None) => return Ok(()),
        (CANARY, Some(canary), None) => (canary.canary_percentage(), 1, canary.canary_interval()),
        (LINEAR, None, Some(linear)) => {
            (linear.linear_percentage(), MIN_LINEAR_PERCENT, linear.linear_interval())
        }
        _ => {
            return Err(format!(
                "The type must be {ALL_AT_ONCE}, {CANARY} with timeBasedCanary, or {LINEAR} with timeBasedLinear."
            ));
        }
    };
    if !(least..=99).contains(&percent) || !(0..=MAX_MINUTES).contains(&minutes) {
        return Err(format!(
            "The percentage must be between {least} and 99, and the interval between 0 and {MAX_MINUTES} minutes."
        ));
    }
    Ok(())
}
