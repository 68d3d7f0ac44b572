//! Parses AppSpec files for ECS, which name a service's new task definition and the deployment's lifecycle hooks.
//!
//! Keys are case-insensitive. Source: CodeDeploy user guide, "AppSpec file structure".

use berth_proto::AwsName as _;
use berth_proto::ecs::v1::{self as ecs, DeploymentLifecycleHookStage as Stage};
use berth_types::core::error::ApiError;
use serde_json::{Map, Value};

/// The contents of an AppSpec file.
#[derive(Debug, PartialEq)]
pub(super) struct AppSpec {
    pub(super) task_definition: String,
    pub(super) container: String,
    pub(super) port: i32,
    pub(super) platform_version: Option<String>,
    pub(super) network: Option<ecs::NetworkConfiguration>,
    pub(super) providers: Option<Vec<ecs::CapacityProviderStrategyItem>>,
    /// The lifecycle hooks: the stage of each hook, and the target that it calls.
    pub(super) hooks: Vec<(Stage, String)>,
}

/// CodeDeploy's lifecycle events in lower case, each with the corresponding ECS lifecycle stage.
const EVENTS: [(&str, Stage); 5] = [
    ("beforeinstall", Stage::PreScaleUp),
    ("afterinstall", Stage::PostScaleUp),
    ("afterallowtesttraffic", Stage::PostTestTrafficShift),
    ("beforeallowtraffic", Stage::PreProductionTrafficShift),
    ("afterallowtraffic", Stage::PostProductionTrafficShift),
];

fn invalid_revision(text: impl std::fmt::Display) -> ApiError {
    ApiError::new(
        berth_types::core::error::Exception::InvalidRevision,
        format!("The AppSpec file is not valid: {text}."),
    )
}

fn get<'a>(members: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    // Tools that generate AppSpec files write null for omitted keys.
    members
        .iter()
        .find(|(key, value)| key.eq_ignore_ascii_case(name) && !value.is_null())
        .map(|(_, value)| value)
}

fn text(members: &Map<String, Value>, name: &str) -> Result<String, ApiError> {
    let found = get(members, name).and_then(Value::as_str).filter(|text| !text.is_empty());
    found.map(str::to_owned).ok_or_else(|| invalid_revision(format_args!("{name} is missing")))
}

fn number(members: &Map<String, Value>, name: &str) -> Result<Option<i32>, ApiError> {
    let parse = |value: &Value| {
        let number = value.as_i64().or_else(|| value.as_str()?.parse().ok());
        number
            .and_then(|number| i32::try_from(number).ok())
            .ok_or_else(|| invalid_revision(format_args!("{name} must be a number")))
    };
    get(members, name).map(parse).transpose()
}

fn texts(members: &Map<String, Value>, name: &str) -> Result<Vec<String>, ApiError> {
    let Some(list) = get(members, name) else { return Ok(Vec::new()) };
    let texts =
        list.as_array().and_then(|items| items.iter().map(|item| item.as_str().map(str::to_owned)).collect());
    texts.ok_or_else(|| invalid_revision(format_args!("{name} must be a list of strings")))
}

fn network(given: &Value) -> Result<ecs::NetworkConfiguration, ApiError> {
    let awsvpc = given.as_object().and_then(|given| get(given, "AwsvpcConfiguration")?.as_object());
    let awsvpc =
        awsvpc.ok_or_else(|| invalid_revision("NetworkConfiguration needs an AwsvpcConfiguration"))?;
    let public_ip = get(awsvpc, "AssignPublicIp").map(|value| {
        let known = value.as_str().and_then(ecs::AssignPublicIp::from_aws_name);
        known.map(i32::from).ok_or_else(|| invalid_revision("AssignPublicIp must be ENABLED or DISABLED"))
    });
    Ok(ecs::NetworkConfiguration {
        awsvpc_configuration: Some(ecs::AwsVpcConfiguration {
            subnets: texts(awsvpc, "Subnets")?,
            security_groups: texts(awsvpc, "SecurityGroups")?,
            assign_public_ip: public_ip.transpose()?,
        }),
    })
}

fn providers(given: &Value) -> Result<Vec<ecs::CapacityProviderStrategyItem>, ApiError> {
    let not_a_list = || invalid_revision("CapacityProviderStrategy must be a list of objects");
    let item = |item: &Value| {
        let item = item.as_object().ok_or_else(not_a_list)?;
        Ok(ecs::CapacityProviderStrategyItem {
            capacity_provider: Some(text(item, "CapacityProvider")?),
            weight: number(item, "Weight")?,
            base: number(item, "Base")?,
        })
    };
    given.as_array().ok_or_else(not_a_list)?.iter().map(item).collect()
}

/// Parses an AppSpec file in JSON format.
pub(super) fn parse(content: &str) -> Result<AppSpec, ApiError> {
    let document: Value = serde_json::from_str(content).map_err(invalid_revision)?;
    let document = document.as_object().ok_or_else(|| invalid_revision("it is not an object"))?;
    let resources = get(document, "Resources").and_then(Value::as_array).map(Vec::as_slice);
    let resource = match resources {
        Some([Value::Object(resource)]) if resource.len() == 1 => resource.values().next(),
        _ => None,
    };
    let resource = resource
        .and_then(Value::as_object)
        .ok_or_else(|| invalid_revision("Resources must have exactly one service"))?;
    if text(resource, "Type")? != "AWS::ECS::Service" {
        return Err(invalid_revision("the Type of its resource must be AWS::ECS::Service"));
    }
    let properties = get(resource, "Properties")
        .and_then(Value::as_object)
        .ok_or_else(|| invalid_revision("Properties are missing"))?;
    let known = [
        "taskdefinition",
        "loadbalancerinfo",
        "platformversion",
        "networkconfiguration",
        "capacityproviderstrategy",
    ];
    if let Some(other) = properties.keys().find(|key| !known.contains(&key.to_lowercase().as_str())) {
        return Err(invalid_revision(format_args!("{other} is not a property of a service")));
    }
    let behind = get(properties, "LoadBalancerInfo").and_then(Value::as_object);
    let behind = behind.ok_or_else(|| invalid_revision("LoadBalancerInfo is missing"))?;
    let mut hooks = Vec::new();
    for hook in get(document, "Hooks").and_then(Value::as_array).into_iter().flatten() {
        for (event, function) in hook.as_object().into_iter().flatten() {
            let stage = EVENTS.iter().find(|(name, _)| event.eq_ignore_ascii_case(name));
            let (_, stage) = stage
                .ok_or_else(|| invalid_revision(format_args!("{event} is not an ECS lifecycle event")))?;
            let function = function
                .as_str()
                .ok_or_else(|| invalid_revision(format_args!("the hook for {event} must be a string")))?;
            hooks.push((*stage, function.to_owned()));
        }
    }
    Ok(AppSpec {
        task_definition: text(properties, "TaskDefinition")?,
        container: text(behind, "ContainerName")?,
        port: number(behind, "ContainerPort")?.ok_or_else(|| invalid_revision("ContainerPort is missing"))?,
        network: get(properties, "NetworkConfiguration").map(network).transpose()?,
        providers: get(properties, "CapacityProviderStrategy").map(providers).transpose()?,
        platform_version: get(properties, "PlatformVersion").and_then(Value::as_str).map(str::to_owned),
        hooks,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_case_insensitive_and_errors_give_the_reason() {
        let file = r#"{"version": 0.0, "resources": [{"web": {"type": "AWS::ECS::Service", "properties": {
            "taskDefinition": "web:2", "LoadBalancerInfo": {"containerName": "web", "containerPort": 80}}}}],
            "Hooks": [{"BeforeAllowTraffic": "https://check.example"}]}"#;
        let read = parse(file).expect("the AppSpec file is valid");
        assert_eq!((read.task_definition.as_str(), read.port), ("web:2", 80));
        let expected = [(Stage::PreProductionTrafficShift, "https://check.example".to_owned())];
        assert_eq!(read.hooks, expected);
        for (from, to, said) in [
            ("AWS::ECS::Service", "AWS::Lambda::Function", "the Type"),
            ("taskDefinition", "task", "task is not a property"),
            ("containerPort", "port", "ContainerPort is missing"),
            ("BeforeAllowTraffic", "BeforeLunch", "BeforeLunch is not an ECS lifecycle event"),
            ("{\"version\"", "[\"version\"", "not valid"),
        ] {
            let reason = parse(&file.replace(from, to)).expect_err(to).message;
            assert!(reason.contains(said), "{reason}");
        }
    }
}
