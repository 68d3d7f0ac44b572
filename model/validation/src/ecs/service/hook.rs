//! Validates the lifecycle hooks of service deployments: their targets, stages and timeouts.
//!
//! ECS hooks are Lambda functions or pauses. In place of a function ARN, Berth accepts an `http://` or `https://` URL,
//! or a task definition whose task must exit with 0. The task definition is given by family, `family:revision` or ARN.
//! The value `task-definition:target` means the task definition of the revision being deployed. For a task hook,
//! `hookDetails` can hold `containerOverrides` in RunTask's format.

use std::ops::RangeInclusive;
use std::time::Duration;

use berth_proto::AwsName as _;
use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::enums::{member, members};
use berth_types::core::error::ApiError;
use berth_types::core::http_url;
use berth_types::core::wire::Wire;
use berth_types::ecs::limits::HOOKS;
use berth_types::ecs::service::rollout::Stage;
use berth_types::ecs::service::settings::{Hook, HookAction, HookTarget};
use prost_types::value::Kind;
use prost_types::{Struct, Value};

use crate::unsupported;

/// The hook target that refers to the task definition of the revision being deployed.
const TARGET: &str = "task-definition:target";

/// The allowed range of a hook's timeout. Source: ECS API, `timeoutInMinutes`.
const TIMEOUT_MINUTES: RangeInclusive<i32> = 1..=20_160;
const DEFAULT_TIMEOUT_MINUTES: i32 = 1_440;

/// Validates the lifecycle hooks of a deployment configuration. Hooks at traffic shift stages require `is_shifting`,
/// which means that the strategy shifts traffic.
pub(super) fn parse(
    given: &[pb::DeploymentLifecycleHook],
    is_shifting: bool,
    view: &State,
) -> Result<Vec<Hook>, ApiError> {
    if given.len() > HOOKS {
        return Err(ApiError::invalid(format!("lifecycleHooks cannot have more than {HOOKS} elements.")));
    }
    given.iter().map(|hook| parse_hook(hook, is_shifting, view)).collect()
}

fn parse_hook(hook: &pb::DeploymentLifecycleHook, is_shifting: bool, view: &State) -> Result<Hook, ApiError> {
    let kind =
        member::<pb::DeploymentLifecycleHookTargetType>("lifecycleHooks.targetType", hook.target_type)?;
    let is_pause = kind == Some(pb::DeploymentLifecycleHookTargetType::Pause);
    let stages = stages(hook, is_pause, is_shifting)?;
    let (timeout, on_timeout) = timeout(hook.timeout_configuration.as_ref())?;
    let target_arn = hook.hook_target_arn().to_owned();
    let target = match (is_pause, target_arn.as_str()) {
        (true, "") => HookTarget::Pause,
        (true, _) => {
            return Err(ApiError::invalid("A lifecycle hook of the type PAUSE cannot have a hookTargetArn."));
        }
        (false, "") => return Err(ApiError::invalid("hookTargetArn of a lifecycle hook can not be blank.")),
        (false, text) if text.starts_with("arn:") && text.contains(":lambda:") => {
            return Err(unsupported("A Lambda function as a lifecycle hook"));
        }
        (false, text) if http_url::has_scheme(text) => HookTarget::Webhook(text.to_owned()),
        (false, text) => task(text, hook.hook_details.as_ref(), view)?,
    };
    let details = hook.hook_details.clone().map(Wire::new);
    Ok(Hook { target_arn, target, stages, timeout, on_timeout, details })
}

fn stages(
    hook: &pb::DeploymentLifecycleHook,
    is_pause: bool,
    is_shifting: bool,
) -> Result<Vec<Stage>, ApiError> {
    use pb::DeploymentLifecycleHookStage as Name;
    let names = members::<Name>("lifecycleHooks.lifecycleStages", &hook.lifecycle_stages)?;
    if names.is_empty() {
        return Err(ApiError::invalid("lifecycleStages of a lifecycle hook cannot be empty."));
    }
    if is_pause
        && names.iter().any(|name| matches!(name, Name::TestTrafficShift | Name::ProductionTrafficShift))
    {
        return Err(ApiError::invalid(
            "A lifecycle hook of the type PAUSE cannot be at TEST_TRAFFIC_SHIFT or PRODUCTION_TRAFFIC_SHIFT.",
        ));
    }
    let stage = |name: &Name| match name {
        Name::PreScaleUp => Ok(Stage::PreScaleUp),
        Name::PostScaleUp => Ok(Stage::PostScaleUp),
        Name::ReconcileService => Ok(Stage::ReconcileService),
        Name::Unspecified => Err(ApiError::invalid("lifecycleStages of a lifecycle hook cannot be blank.")),
        _ if !is_shifting => Err(ApiError::invalid(format!(
            "A lifecycle hook at {} needs a strategy that shifts traffic: BLUE_GREEN, CANARY or LINEAR.",
            name.aws_name()
        ))),
        Name::TestTrafficShift => Ok(Stage::TestTrafficShift),
        Name::PostTestTrafficShift => Ok(Stage::PostTestTrafficShift),
        Name::PreProductionTrafficShift => Ok(Stage::PreProductionTrafficShift),
        Name::ProductionTrafficShift => Ok(Stage::ProductionTrafficShift),
        Name::PostProductionTrafficShift => Ok(Stage::PostProductionTrafficShift),
    };
    names.iter().map(stage).collect()
}

fn timeout(
    given: Option<&pb::DeploymentLifecycleHookTimeoutConfiguration>,
) -> Result<(Duration, HookAction), ApiError> {
    let minutes = given.and_then(|given| given.timeout_in_minutes).unwrap_or(DEFAULT_TIMEOUT_MINUTES);
    if !TIMEOUT_MINUTES.contains(&minutes) {
        let (low, high) = (TIMEOUT_MINUTES.start(), TIMEOUT_MINUTES.end());
        return Err(ApiError::invalid(format!("timeoutInMinutes must be between {low} and {high}.")));
    }
    let action = given.and_then(|given| given.action);
    let action = member::<pb::DeploymentLifecycleHookAction>("timeoutConfiguration.action", action)?;
    let seconds = u64::try_from(minutes).unwrap_or(0) * 60;
    Ok((Duration::from_secs(seconds), parse_action(action)))
}

/// Converts a hook's timeout action, which defaults to rollback.
fn parse_action(action: Option<pb::DeploymentLifecycleHookAction>) -> HookAction {
    match action {
        Some(pb::DeploymentLifecycleHookAction::Continue) => HookAction::Continue,
        Some(
            pb::DeploymentLifecycleHookAction::Rollback | pb::DeploymentLifecycleHookAction::Unspecified,
        )
        | None => HookAction::RollBack,
    }
}

fn task(reference: &str, details: Option<&Value>, view: &State) -> Result<HookTarget, ApiError> {
    let definition = match reference {
        TARGET => None,
        reference => Some(name::usable_task_definition(Some(reference), view)?.key.clone()),
    };
    let overrides = overrides(details)?;
    Ok(HookTarget::Task { definition, overrides: overrides.map(Wire::new) })
}

/// Parses the container overrides in `hookDetails`. Only the command and environment can be overridden, so a hook's
/// task always has the resource requirements of its task definition.
fn overrides(details: Option<&Value>) -> Result<Option<pb::TaskOverride>, ApiError> {
    let malformed = |what: &str| ApiError::invalid(format!("hookDetails of a lifecycle hook: {what}."));
    let Some(details) = details else { return Ok(None) };
    let Some(Kind::StructValue(details)) = &details.kind else {
        return Err(malformed("an object is expected"));
    };
    if let Some(unknown) = details.fields.keys().find(|name| *name != "containerOverrides") {
        return Err(malformed(&format!("only containerOverrides is supported, not {unknown}")));
    }
    let list =
        details.fields.get("containerOverrides").map(items).transpose().map_err(|what| malformed(&what))?;
    let one = |value: &Value| -> Result<pb::ContainerOverride, String> {
        let object = object(value)?;
        let environment = object.fields.get("environment").map(items).transpose()?.unwrap_or_default();
        let command = object.fields.get("command").map(items).transpose()?.unwrap_or_default();
        Ok(pb::ContainerOverride {
            name: Some(text(object.fields.get("name").ok_or("a container override needs a name")?)?),
            command: command.iter().map(text).collect::<Result<_, _>>()?,
            environment: environment.iter().map(pair).collect::<Result<_, _>>()?,
            ..pb::ContainerOverride::default()
        })
    };
    let containers: Result<Vec<_>, String> = list.unwrap_or_default().iter().map(one).collect();
    let container_overrides = containers.map_err(|what| malformed(&what))?;
    Ok(Some(pb::TaskOverride { container_overrides, ..pb::TaskOverride::default() }))
}

fn pair(value: &Value) -> Result<pb::KeyValuePair, String> {
    let object = object(value)?;
    let part = |name: &str| object.fields.get(name).map(text).transpose();
    Ok(pb::KeyValuePair { name: part("name")?, value: part("value")? })
}

fn object(value: &Value) -> Result<&Struct, String> {
    match &value.kind {
        Some(Kind::StructValue(object)) => Ok(object),
        _ => Err("an object is expected".to_owned()),
    }
}

fn items(value: &Value) -> Result<Vec<Value>, String> {
    match &value.kind {
        Some(Kind::ListValue(list)) => Ok(list.values.clone()),
        _ => Err("a list is expected".to_owned()),
    }
}

fn text(value: &Value) -> Result<String, String> {
    match &value.kind {
        Some(Kind::StringValue(text)) => Ok(text.clone()),
        _ => Err("a string is expected".to_owned()),
    }
}
