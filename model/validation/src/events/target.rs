//! Validates the requests for the targets of EventBridge rules. As on AWS, the resource that a target names need not
//! exist yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::events::v1 as pb;
use berth_state::events::view;
use berth_state::state::State;
use berth_types::core::arn::ForeignArn;
use berth_types::core::error::ApiError;
use berth_types::core::wire::Wire;
use berth_types::events::event::split_arn;
use berth_types::events::input::Input;
use berth_types::events::limits::{ENTRIES, SETTINGS_BYTES};
use berth_types::events::target::{Destination, Retry, Target};
use berth_types::events::{Command, RuleKey, RuleTarget};
use prost::Message as _;

use super::connection::check_header;
use super::{check_name, invalid, non_empty, page_of};
use crate::{Accepted, Admission};

/// Validates PutTargets. Either all of the request's targets are stored, or none.
pub fn put(
    request: &pb::PutTargetsRequest,
    region: &State,
    _: &mut Admission,
) -> Accepted<pb::PutTargetsResponse> {
    let key = view::key(request.event_bus_name(), request.rule(), region);
    view::rule(&key, region)?;
    if !(1..=ENTRIES).contains(&request.targets.len()) {
        return Err(invalid(format!("Targets must have 1 to {ENTRIES} elements.")));
    }
    let mut targets = BTreeMap::new();
    for spec in &request.targets {
        let id = spec.id();
        check_name("The Id of a target", id, 64)?;
        let target = parse(spec, &key, region).map_err(|error| invalid(format!("Target {id}: {error}")))?;
        let spec = Wire::new(pb::Target { deliveries: None, ..spec.clone() });
        if targets.insert(id.to_owned(), RuleTarget { spec, target: Arc::new(target) }).is_some() {
            return Err(invalid(format!("More than one target has the Id {id}.")));
        }
    }
    let response = pb::PutTargetsResponse { failed_entry_count: Some(0), failed_entries: Vec::new() };
    Ok((response, Command::PutTargets { key, targets }.into()))
}

/// Validates RemoveTargets. Unknown target ids are ignored.
pub fn remove(
    request: &pb::RemoveTargetsRequest,
    region: &State,
    _: &mut Admission,
) -> Accepted<pb::RemoveTargetsResponse> {
    if request.ids.is_empty() {
        return Err(invalid("Ids must not be empty."));
    }
    let key = view::key(request.event_bus_name(), request.rule(), region);
    let response = pb::RemoveTargetsResponse { failed_entry_count: Some(0), failed_entries: Vec::new() };
    Ok((response, Command::RemoveTargets { key, ids: request.ids.clone() }.into()))
}

/// Returns the result of ListTargetsByRule.
pub fn list(
    request: &pb::ListTargetsByRuleRequest,
    region: &State,
) -> Result<pb::ListTargetsByRuleResponse, ApiError> {
    let rule = view::rule(&view::key(request.event_bus_name(), request.rule(), region), region)?;
    let page =
        page_of(&rule.targets, (request.next_token.as_deref(), request.limit), |(id, _)| (*id).clone())?;
    let render = |(id, it): (&String, &RuleTarget)| pb::Target {
        deliveries: Some(view::deliveries(&rule.key, [id], region)),
        ..it.spec.to_owned_message()
    };
    let targets = page.items.into_iter().map(render).collect();
    Ok(pb::ListTargetsByRuleResponse { targets, next_token: page.next_token })
}

fn parse(spec: &pb::Target, key: &RuleKey, region: &State) -> Result<Target, ApiError> {
    if spec.encoded_len() > SETTINGS_BYTES {
        return Err(invalid(format!("Its settings exceed {SETTINGS_BYTES} bytes.")));
    }
    if spec.dead_letter_config.as_ref().is_some_and(|it| !it.arn().is_empty()) {
        return Err(invalid(
            "DeadLetterConfig is not supported, because Berth has no SQS. Failures are shown on the rule.",
        ));
    }
    let policy = spec.retry_policy.unwrap_or_default();
    // Terraform sends 0 for a maximum event age that is not set.
    let age = policy.maximum_event_age_in_seconds.filter(|age| *age != 0);
    let target = Target {
        destination: destination(spec, region)?,
        input: input(spec)?,
        role_arn: non_empty(spec.role_arn()),
        retry: Retry::parse(policy.maximum_retry_attempts, age)?,
    };
    let (is_task, is_bus) = (
        matches!(target.destination, Destination::Task { .. }),
        matches!(target.destination, Destination::Bus(_)),
    );
    let is_object = |text: &str| text.trim_start().starts_with('{');
    let rows = [
        (is_task && target.role_arn.is_none(), "RoleArn is required for an ECS cluster."),
        (!is_task && spec.ecs_parameters.is_some(), "EcsParameters are only for an ECS cluster."),
        (
            is_task && matches!(&target.input, Input::Constant(text) if !is_object(text)),
            "The Input of an ECS cluster must be a JSON object with the overrides of the task.",
        ),
        (is_bus && target.input != Input::Event, "The input of an event bus cannot be changed."),
        (spec.arn() == view::bus_arn(&key.bus, region), "The target must not be the rule's own event bus."),
        (
            spec.http_parameters.is_some() && !matches!(target.destination, Destination::Api { .. }),
            "HttpParameters are only for an API destination.",
        ),
    ];
    rows.into_iter().find(|(is_wrong, _)| *is_wrong).map_or(Ok(target), |(_, text)| Err(invalid(text)))
}

fn destination(spec: &pb::Target, region: &State) -> Result<Destination, ApiError> {
    let arn = spec.arn();
    let (service, resource) = split_arn(arn).ok_or_else(|| invalid(format!("{arn:?} is not an ARN.")))?;
    let destination = match (service, resource.split(['/', ':']).next().unwrap_or_default()) {
        ("ecs", "cluster") => {
            let ecs = spec.ecs_parameters.as_ref().ok_or_else(|| invalid("EcsParameters are required."))?;
            Destination::task(arn, ecs)?
        }
        ("logs", "log-group") => Destination::LogGroup(arn.to_owned()),
        ("events", "event-bus") => Destination::Bus(arn.to_owned()),
        ("events", "api-destination") => {
            let http = spec.http_parameters.clone().unwrap_or_default();
            http.header_parameters.iter().try_for_each(|(name, value)| check_header(name, value))?;
            Destination::Api {
                arn: arn.to_owned(),
                path: http.path_parameter_values,
                headers: http.header_parameters.into_iter().collect(),
                query: http.query_string_parameters.into_iter().collect(),
            }
        }
        ("sns", _) => Destination::Topic(arn.to_owned()),
        _ => {
            return Err(invalid(format!(
                "{arn} is not supported. A target is an ECS cluster, a log group, an event bus, an API destination or \
                 an SNS topic."
            )));
        }
    };
    let is_own_account = arn.split(':').nth(4) == Some(&region.scope().account);
    match region.scope().check(arn) {
        Ok(()) if is_own_account => Ok(destination),
        Err(ForeignArn::Region) if is_own_account && matches!(destination, Destination::Bus(_)) => {
            Ok(destination)
        }
        _ => Err(invalid(format!(
            "{arn} must be in this account and, unless it is an event bus, in this region."
        ))),
    }
}

fn input(spec: &pb::Target) -> Result<Input, ApiError> {
    let input = match (non_empty(spec.input()), non_empty(spec.input_path()), &spec.input_transformer) {
        (None, None, None) => Input::Event,
        (Some(text), None, None) => Input::Constant(text),
        (None, Some(path), None) if path == "$" => Input::Event,
        (None, Some(path), None) => Input::Path(path),
        (None, None, Some(transformer)) => Input::Template {
            paths: transformer.input_paths_map.clone().into_iter().collect(),
            template: transformer.input_template().to_owned(),
        },
        _ => return Err(invalid("Only one of Input, InputPath and InputTransformer can be given.")),
    };
    input.check().map_err(|reason| invalid(format!("{reason}.")))?;
    Ok(input)
}
