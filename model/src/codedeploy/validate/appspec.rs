//! AppSpec files for ECS: which task definition a service gets, and what is asked on the way.
//!
//! Source: CodeDeploy user guide, "AppSpec file structure". Their keys are in any case.

use berth_proto::ecs::v1::DeploymentLifecycleHookStage as Stage;
use serde_json::{Map, Value};

use crate::core::error::ApiError;

/// What a file says.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AppSpec {
    pub(super) task_definition: String,
    pub(super) container: String,
    pub(super) port: i32,
    pub(super) platform_version: Option<String>,
    /// Who is asked, and when.
    pub(super) hooks: Vec<(Stage, String)>,
}

/// Which stage an event of CodeDeploy is.
const EVENTS: [(&str, Stage); 5] = [
    ("beforeinstall", Stage::PreScaleUp),
    ("afterinstall", Stage::PostScaleUp),
    ("afterallowtesttraffic", Stage::PostTestTrafficShift),
    ("beforeallowtraffic", Stage::PreProductionTrafficShift),
    ("afterallowtraffic", Stage::PostProductionTrafficShift),
];

fn wrong(text: impl std::fmt::Display) -> ApiError {
    ApiError::new(
        crate::core::error::Exception::InvalidRevision,
        format!("The AppSpec file is not valid: {text}."),
    )
}

fn get<'a>(members: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    members.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

fn text(members: &Map<String, Value>, name: &str) -> Result<String, ApiError> {
    let found = get(members, name).and_then(Value::as_str).filter(|text| !text.is_empty());
    found.map(str::to_owned).ok_or_else(|| wrong(format_args!("{name} is missing")))
}

/// Reads a file, as JSON.
pub(super) fn parse(content: &str) -> Result<AppSpec, ApiError> {
    let document: Value = serde_json::from_str(content).map_err(wrong)?;
    let document = document.as_object().ok_or_else(|| wrong("it is not an object"))?;
    let resources = get(document, "Resources").and_then(Value::as_array).map(Vec::as_slice);
    let resource = match resources {
        Some([Value::Object(resource)]) if resource.len() == 1 => resource.values().next(),
        _ => None,
    };
    let resource = resource
        .and_then(Value::as_object)
        .ok_or_else(|| wrong("Resources must have exactly one service"))?;
    if text(resource, "Type")? != "AWS::ECS::Service" {
        return Err(wrong("the Type of its resource must be AWS::ECS::Service"));
    }
    let properties = get(resource, "Properties")
        .and_then(Value::as_object)
        .ok_or_else(|| wrong("Properties are missing"))?;
    let known = ["taskdefinition", "loadbalancerinfo", "platformversion"];
    if let Some(other) = properties.keys().find(|key| !known.contains(&key.to_lowercase().as_str())) {
        return Err(super::unsupported(&format!("{other} in an AppSpec file")));
    }
    let behind = get(properties, "LoadBalancerInfo").and_then(Value::as_object);
    let behind = behind.ok_or_else(|| wrong("LoadBalancerInfo is missing"))?;
    let port = get(behind, "ContainerPort");
    let port = port.and_then(|port| port.as_i64().or_else(|| port.as_str()?.parse().ok()));
    let mut hooks = Vec::new();
    for hook in get(document, "Hooks").and_then(Value::as_array).into_iter().flatten() {
        for (event, function) in hook.as_object().into_iter().flatten() {
            let stage = EVENTS.iter().find(|(name, _)| event.eq_ignore_ascii_case(name));
            let (_, stage) =
                stage.ok_or_else(|| wrong(format_args!("{event} is not an ECS lifecycle event")))?;
            let function = function
                .as_str()
                .ok_or_else(|| wrong(format_args!("the hook for {event} must be a string")))?;
            hooks.push((*stage, function.to_owned()));
        }
    }
    Ok(AppSpec {
        task_definition: text(properties, "TaskDefinition")?,
        container: text(behind, "ContainerName")?,
        port: port
            .and_then(|port| i32::try_from(port).ok())
            .ok_or_else(|| wrong("ContainerPort is missing"))?,
        platform_version: get(properties, "PlatformVersion").and_then(Value::as_str).map(str::to_owned),
        hooks,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_in_any_case_and_refused_with_a_reason() {
        let file = r#"{"version": 0.0, "resources": [{"web": {"type": "AWS::ECS::Service", "properties": {
            "taskDefinition": "web:2", "LoadBalancerInfo": {"containerName": "web", "containerPort": 80}}}}],
            "Hooks": [{"BeforeAllowTraffic": "https://check.example"}]}"#;
        let read = parse(file).expect("it is right");
        assert_eq!((read.task_definition.as_str(), read.port), ("web:2", 80));
        let expected = [(Stage::PreProductionTrafficShift, "https://check.example".to_owned())];
        assert_eq!(read.hooks, expected);
        for (from, to, said) in [
            ("AWS::ECS::Service", "AWS::Lambda::Function", "the Type"),
            ("taskDefinition", "task", "not supported"),
            ("containerPort", "port", "ContainerPort is missing"),
            ("BeforeAllowTraffic", "BeforeLunch", "BeforeLunch is not an ECS lifecycle event"),
            ("{\"version\"", "[\"version\"", "not valid"),
        ] {
            let reason = parse(&file.replace(from, to)).expect_err(to).message;
            assert!(reason.contains(said), "{reason}");
        }
    }
}
