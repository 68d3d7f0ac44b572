//! The target of a schedule: an ECS cluster, an SNS topic, an event bus, or any operation.

use berth_proto::events::v1 as events;
use berth_proto::schedules::v1 as pb;
use berth_state::state::State;
use berth_types::core::arn::region_of;
use berth_types::core::error::ApiError;
use berth_types::events::event::split_arn;
use berth_types::events::input::Input;
use berth_types::events::target::{Destination, Retry, Target};
use berth_types::schedules::limits::INPUT_BYTES;
use prost_types::value::Kind;
use serde_json::Value;

use super::{invalid, one_of};

/// The services that universal targets support, as (name in the target ARN, name in botocore).
const SERVICES: [(&str, &str); 8] = [
    ("applicationautoscaling", "application-autoscaling"),
    ("autoscaling", "autoscaling"),
    ("cloudwatch", "cloudwatch"),
    ("ecs", "ecs"),
    ("elasticloadbalancingv2", "elbv2"),
    ("eventbridge", "events"),
    ("sns", "sns"),
    ("ssm", "ssm"),
];

/// Parses a universal target such as `arn:aws:scheduler:::aws-sdk:ecs:updateService` into botocore's service and
/// operation names.
pub fn universal(arn: &str) -> Option<(&'static str, String)> {
    let (service, operation) = split_arn(arn)?.1.strip_prefix("aws-sdk:")?.split_once(':')?;
    let (_, service) = SERVICES.into_iter().find(|(sdk_name, _)| *sdk_name == service)?;
    operation.split_at_checked(1).map(|(first, rest)| (service, first.to_ascii_uppercase() + rest))
}

/// Checks that a target has a role ARN. Only `PutJob` may omit the role.
pub(super) fn require_role(target: Option<&pb::Target>) -> Result<(), ApiError> {
    match target.and_then(|target| split_arn(target.role_arn())) {
        Some(("iam", resource)) if resource.starts_with("role/") => Ok(()),
        _ => Err(invalid("Target.RoleArn must be the ARN of a role.")),
    }
}

/// Checks a target, and fills in the defaults that AWS returns.
pub(super) fn parse(spec: &mut pb::Target, view: &State) -> Result<Target, ApiError> {
    if spec.dead_letter_config.as_ref().is_some_and(|config| !config.arn().is_empty()) {
        return Err(invalid(
            "DeadLetterConfig is not supported: Berth has no SQS. `berth schedule history` shows every failed run.",
        ));
    }
    if spec.input().len() > INPUT_BYTES {
        return Err(invalid(format!("Target.Input can have at most {INPUT_BYTES} bytes.")));
    }
    let policy = spec.retry_policy.get_or_insert_default();
    let retry = Retry::parse(policy.maximum_retry_attempts, policy.maximum_event_age_in_seconds)?;
    policy.maximum_retry_attempts = i32::try_from(retry.retries).ok();
    policy.maximum_event_age_in_seconds = i32::try_from(retry.max_age_seconds).ok();
    if let Some(ecs) = &mut spec.ecs_parameters {
        ecs.task_count.get_or_insert(1);
    }
    let destination = destination(spec)?;
    if region_of(spec.arn()).is_some_and(|region| !region.is_empty() && region != view.scope().region) {
        return Err(invalid(format!("The target {} must be in the region of its schedule.", spec.arn())));
    }
    let role_arn = spec.role_arn.clone().filter(|role| !role.is_empty());
    Ok(Target { destination, input: Input::Event, role_arn, retry })
}

fn destination(spec: &pb::Target) -> Result<Destination, ApiError> {
    let arn = spec.arn();
    let (service, resource) = split_arn(arn).unwrap_or_default();
    match (service, &spec.ecs_parameters, &spec.event_bridge_parameters) {
        ("ecs", Some(ecs), None) if resource.starts_with("cluster/") => {
            require_object(spec.input())?;
            Destination::task(arn, &parameters(ecs)?)
        }
        ("scheduler", None, None) => {
            let (service, operation) = universal(arn).ok_or_else(|| {
                let names = SERVICES.map(|(name, _)| name).join(", ");
                invalid(format!("The target {arn} is not supported. A universal target can call {names}."))
            })?;
            require_object(spec.input())?;
            Ok(Destination::Call { arn: arn.to_owned(), service: service.to_owned(), operation })
        }
        ("sns", None, None) => Ok(Destination::Topic(arn.to_owned())),
        ("events", None, Some(bus)) if resource.starts_with("event-bus/") => {
            if bus.detail_type().is_empty() || bus.source().is_empty() || bus.source().starts_with("aws.") {
                return Err(invalid(
                    "EventBridgeParameters needs a DetailType, and a Source that does not begin with aws.",
                ));
            }
            require_object(spec.input()).map(|()| Destination::Bus(arn.to_owned()))
        }
        _ => Err(invalid(format!(
            "The target {arn} is not supported. A target is an ECS cluster with EcsParameters, an SNS topic, an event bus \
             with EventBridgeParameters, or arn:aws:scheduler:::aws-sdk:SERVICE:OPERATION."
        ))),
    }
}

/// Checks that a target's input is a JSON object. The placeholder for the attempt number is substituted first, because
/// it is the only context attribute that may appear outside a string.
fn require_object(input: &str) -> Result<(), ApiError> {
    let parsed = serde_json::from_str::<Value>(&input.replace("<aws.scheduler.attempt-number>", "1"));
    if input.is_empty() || parsed.is_ok_and(|value| value.is_object()) {
        return Ok(());
    }
    Err(invalid("Target.Input must be a JSON object for this target."))
}

/// Converts Scheduler's `EcsParameters` to the equivalent EventBridge message.
fn parameters(ecs: &pb::EcsParameters) -> Result<events::EcsParameters, ApiError> {
    let ecs = ecs.clone();
    let network = ecs.network_configuration.and_then(|network| network.awsvpc_configuration);
    let public_ip = network.as_ref().map_or("", |network| network.assign_public_ip());
    one_of("AssignPublicIp", public_ip, &["", "ENABLED", "DISABLED"])?;
    let network = network.map(|it| events::AwsVpcConfiguration {
        subnets: it.subnets,
        security_groups: it.security_groups,
        assign_public_ip: it.assign_public_ip,
    });
    let providers =
        ecs.capacity_provider_strategy.into_iter().map(|it| events::CapacityProviderStrategyItem {
            capacity_provider: it.capacity_provider,
            weight: it.weight,
            base: it.base,
        });
    let constraints = ecs.placement_constraints.into_iter();
    let strategy = ecs.placement_strategy.into_iter();
    Ok(events::EcsParameters {
        task_definition_arn: ecs.task_definition_arn,
        task_count: ecs.task_count,
        launch_type: ecs.launch_type,
        network_configuration: network
            .map(|it| events::NetworkConfiguration { awsvpc_configuration: Some(it) }),
        platform_version: ecs.platform_version,
        group: ecs.group,
        capacity_provider_strategy: providers.collect(),
        enable_ecs_managed_tags: ecs.enable_ecs_managed_tags,
        enable_execute_command: ecs.enable_execute_command,
        placement_constraints: constraints
            .map(|it| events::PlacementConstraint { r#type: it.r#type, expression: it.expression })
            .collect(),
        placement_strategy: strategy
            .map(|it| events::PlacementStrategy { r#type: it.r#type, field: it.field })
            .collect(),
        propagate_tags: ecs.propagate_tags,
        reference_id: ecs.reference_id,
        tags: ecs.tags.iter().map(tags).collect::<Result<Vec<_>, _>>()?.concat(),
    })
}

/// Parses one entry of `EcsParameters.Tags`. Terraform sends `{"key": K, "value": V}`, and other tools send `{K: V}`.
fn tags(entry: &prost_types::Value) -> Result<Vec<events::Tag>, ApiError> {
    let wrong = || invalid("Each of EcsParameters.Tags must be an object of strings.");
    let Some(Kind::StructValue(object)) = &entry.kind else { return Err(wrong()) };
    let text = |value: &prost_types::Value| match &value.kind {
        Some(Kind::StringValue(text)) => Ok(Some(text.clone())),
        _ => Err(wrong()),
    };
    let field =
        |name: &str| object.fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, it)| it);
    if let (Some(key), Some(value), 2) = (field("key"), field("value"), object.fields.len()) {
        return Ok(vec![events::Tag { key: text(key)?, value: text(value)? }]);
    }
    object
        .fields
        .iter()
        .map(|(key, value)| Ok(events::Tag { key: Some(key.clone()), value: text(value)? }))
        .collect()
}
