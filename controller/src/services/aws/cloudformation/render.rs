//! Renders stacks, change sets and templates as API messages.

use berth_proto::cloudformation::v1 as pb;
use berth_stack::blueprint::{Inputs, type_of, unsupported};
use berth_stack::template::Template;
use berth_types::cloudformation::{
    Cause, ChangeSet, Definition, Event, OnFailure, PlannedChange, Replacement, Resource, Stack, Status, Verb,
};
use berth_types::core::mask::MASKED;
use berth_types::core::time::Timestamp;
use serde_json::{Value, json};

use super::data_key::DataKey;

/// How many causes of one property's change repeat its values. It bounds the size of a response.
const DETAILS_WITH_VALUES: usize = 8;

fn parameters(definition: &Definition, key: &DataKey) -> Vec<pb::Parameter> {
    let arguments = key.open::<Inputs>(&definition.inputs).unwrap_or_default().arguments;
    let parameters = arguments.into_iter().map(|(name, argument)| {
        let shown = |value: String| if argument.is_hidden { MASKED.to_owned() } else { value };
        pb::Parameter {
            parameter_key: Some(name),
            parameter_value: Some(shown(argument.value.clone())),
            use_previous_value: None,
            resolved_value: argument.resolved.clone().map(shown),
        }
    });
    parameters.collect()
}

fn tags(definition: &Definition) -> Vec<pb::Tag> {
    definition
        .tags
        .iter()
        .map(|(key, value)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) })
        .collect()
}

pub(super) fn stack(
    stack: &Stack,
    outputs: &[berth_types::cloudformation::Output],
    key: Option<&DataKey>,
) -> pb::Stack {
    let (definition, operation) = (stack.definition.as_deref(), stack.operation.as_deref());
    let outputs = outputs.iter().map(|output| pb::Output {
        output_key: Some(output.key.clone()),
        output_value: Some(output.value.clone()),
        description: output.description.clone(),
        export_name: output.export.clone(),
    });
    pb::Stack {
        stack_id: Some(stack.id.clone()),
        stack_name: Some(stack.name.clone()),
        description: definition.and_then(|it| it.description.clone()),
        parameters: definition
            .zip(key)
            .map(|(definition, key)| parameters(definition, key))
            .unwrap_or_default(),
        creation_time: Some(stack.created_at.to_message()),
        deletion_time: stack.deleted_at.map(Timestamp::to_message),
        last_updated_time: stack.updated_at.map(Timestamp::to_message),
        rollback_configuration: Some(pb::RollbackConfiguration::default()),
        stack_status: Some(stack.status.name().to_owned()),
        stack_status_reason: stack.reason.clone(),
        disable_rollback: Some(operation.is_some_and(|it| it.on_failure == OnFailure::DoNothing)),
        notification_arns: Vec::new(),
        timeout_in_minutes: operation.and_then(|it| it.timeout_minutes?.try_into().ok()),
        capabilities: definition.map(|it| it.capabilities.clone()).unwrap_or_default(),
        outputs: outputs.collect(),
        role_arn: stack.role_arn.clone(),
        tags: definition.map(tags).unwrap_or_default(),
        enable_termination_protection: Some(stack.is_protected),
        parent_id: stack.ancestors.last().cloned(),
        root_id: stack.ancestors.first().cloned(),
        change_set_id: stack
            .change_sets
            .values()
            .find(|set| set.executed_by.is_some())
            .map(|set| set.id.clone()),
    }
}

pub(super) fn summary(stack: &Stack) -> pb::StackSummary {
    pb::StackSummary {
        stack_id: Some(stack.id.clone()),
        stack_name: Some(stack.name.clone()),
        template_description: stack.definition.as_ref().and_then(|it| it.description.clone()),
        creation_time: Some(stack.created_at.to_message()),
        last_updated_time: stack.updated_at.map(Timestamp::to_message),
        deletion_time: stack.deleted_at.map(Timestamp::to_message),
        stack_status: Some(stack.status.name().to_owned()),
        stack_status_reason: stack.reason.clone(),
        parent_id: stack.ancestors.last().cloned(),
        root_id: stack.ancestors.first().cloned(),
    }
}

pub(super) fn event(stack: &Stack, event: &Event) -> pb::StackEvent {
    pb::StackEvent {
        stack_id: Some(stack.id.clone()),
        event_id: Some(format!("{}-{}", stack.id.rsplit('/').next().unwrap_or_default(), event.number)),
        stack_name: Some(stack.name.clone()),
        operation_id: event.operation.as_ref().map(|(id, _)| id.clone()),
        logical_resource_id: Some(event.logical_id.clone()),
        physical_resource_id: Some(event.physical_id.clone()),
        resource_type: Some(event.type_name.clone()),
        timestamp: Some(event.at.to_message()),
        resource_status: Some(event.status.clone()),
        resource_status_reason: event.reason.clone(),
        client_request_token: event.operation.as_ref().and_then(|(_, token)| token.clone()),
    }
}

/// Renders a resource as one of three message types, which differ only in the stack name and id and in the name of the
/// time field.
macro_rules! resource {
    ($message:ident, $resource:ident, $time:ident $(, $stack:ident)? $(; $more:ident)?) => {
        pb::$message {
            $(stack_name: Some($stack.name.clone()), stack_id: Some($stack.id.clone()),)?
            logical_resource_id: Some($resource.logical_id.clone()),
            physical_resource_id: $resource.physical.as_ref().map(|physical| physical.id.clone()),
            resource_type: Some($resource.type_name.clone()),
            $time: Some($resource.updated_at.to_message()),
            resource_status: Some($resource.status.name()),
            resource_status_reason: $resource.reason.clone(),
            $($more,)?
        }
    };
}

pub(super) fn resource(stack: &Stack, resource: &Resource) -> pb::StackResource {
    resource!(StackResource, resource, timestamp, stack)
}

pub(super) fn resource_detail(
    stack: &Stack,
    resource: &Resource,
    metadata: Option<String>,
) -> pb::StackResourceDetail {
    resource!(StackResourceDetail, resource, last_updated_timestamp, stack; metadata)
}

pub(super) fn resource_summary(resource: &Resource) -> pb::StackResourceSummary {
    resource!(StackResourceSummary, resource, last_updated_timestamp)
}

pub(super) fn change_set_summary(stack: &Stack, set: &ChangeSet) -> pb::ChangeSetSummary {
    let execution = match (&set.failure, &set.executed_by) {
        (Some(_), _) => "UNAVAILABLE",
        (None, None) => "AVAILABLE",
        _ if stack.running().is_some() => "EXECUTE_IN_PROGRESS",
        _ if matches!(stack.status, Status::CreateComplete | Status::UpdateComplete) => "EXECUTE_COMPLETE",
        _ => "EXECUTE_FAILED",
    };
    pb::ChangeSetSummary {
        stack_id: Some(stack.id.clone()),
        stack_name: Some(stack.name.clone()),
        change_set_id: Some(set.id.clone()),
        change_set_name: Some(set.name.clone()),
        execution_status: Some(execution.to_owned()),
        status: Some(if set.failure.is_some() { "FAILED" } else { "CREATE_COMPLETE" }.to_owned()),
        status_reason: set.failure.clone(),
        creation_time: Some(set.created_at.to_message()),
        description: set.description.clone(),
    }
}

pub(super) fn change_set(
    stack: &Stack,
    set: &ChangeSet,
    has_values: bool,
    key: &DataKey,
) -> pb::DescribeChangeSetResponse {
    let summary = change_set_summary(stack, set);
    let on_failure = set.on_failure.map(|it| match it {
        OnFailure::Rollback => "ROLLBACK",
        OnFailure::DoNothing => "DO_NOTHING",
        OnFailure::Delete => "DELETE",
    });
    let changes = set.changes.iter().map(|it| pb::Change {
        r#type: Some("Resource".to_owned()),
        resource_change: Some(change(it, has_values.then_some(key))),
    });
    pb::DescribeChangeSetResponse {
        change_set_name: summary.change_set_name,
        change_set_id: summary.change_set_id,
        stack_id: summary.stack_id,
        stack_name: summary.stack_name,
        description: summary.description,
        parameters: parameters(&set.definition, key),
        creation_time: summary.creation_time,
        execution_status: summary.execution_status,
        status: summary.status,
        status_reason: summary.status_reason,
        capabilities: set.definition.capabilities.clone(),
        tags: tags(&set.definition),
        changes: changes.collect(),
        on_stack_failure: on_failure.map(str::to_owned),
        ..Default::default()
    }
}

/// Renders a change, with its values if the `key` to them is given.
fn change(change: &PlannedChange, key: Option<&DataKey>) -> pb::ResourceChange {
    let replacement = change.properties.iter().map(|(_, it)| *it).max().unwrap_or(Replacement::Never);
    let (action, replaces, policy) = match (change.verb, replacement, change.is_retained) {
        (Verb::Create, ..) => ("Add", None, None),
        (Verb::Delete, _, is_retained) => {
            ("Remove", None, Some(if is_retained { "Retain" } else { "Delete" }))
        }
        (Verb::Update, Replacement::Never, _) => ("Modify", Some("False"), None),
        (Verb::Update, replacement, is_retained) => (
            "Modify",
            Some(if replacement == Replacement::Always { "True" } else { "Conditional" }),
            Some(if is_retained { "ReplaceAndRetain" } else { "ReplaceAndDelete" }),
        ),
    };
    let (before, after): (Value, Value) =
        key.and_then(|key| key.open(change.values.as_ref()?).ok()).unwrap_or_default();
    let context =
        |properties: &Value| (!properties.is_null()).then(|| json!({"Properties": properties}).to_string());
    let properties = change.properties.iter().flat_map(|(name, replacement)| {
        let plain = detail("Properties", Some(name), *replacement);
        let causes = change.causes.iter().filter(|(property, _)| property == name);
        let mut details: Vec<_> = causes.map(|(_, cause)| with_cause(plain.clone(), cause)).collect();
        if details.is_empty() {
            details.push(plain);
        }
        for detail in details.iter_mut().take(DETAILS_WITH_VALUES) {
            detail.target = detail.target.take().map(|target| with_values(target, &before, &after));
        }
        details
    });
    let tags = change.has_new_tags.then(|| detail("Tags", None, Replacement::Never));
    let scope = [("Properties", !change.properties.is_empty()), ("Tags", change.has_new_tags)];
    pb::ResourceChange {
        policy_action: policy.map(str::to_owned),
        action: Some(action.to_owned()),
        logical_resource_id: Some(change.logical_id.clone()),
        physical_resource_id: change.physical_id.clone(),
        resource_type: Some(change.type_name.clone()),
        replacement: replaces.map(str::to_owned),
        scope: scope
            .iter()
            .filter(|(_, is_changed)| *is_changed)
            .map(|(name, _)| (*name).to_owned())
            .collect(),
        details: properties.chain(tags).collect(),
        before_context: context(&before),
        after_context: context(&after),
    }
}

fn with_cause(detail: pb::ResourceChangeDetail, cause: &Cause) -> pb::ResourceChangeDetail {
    let (source, entity) = match cause {
        Cause::Template => return detail,
        Cause::Parameter(name) => ("ParameterReference", name),
        Cause::Resource(id) => ("ResourceReference", id),
        Cause::Attribute(name) => ("ResourceAttribute", name),
    };
    pb::ResourceChangeDetail {
        change_source: Some(source.to_owned()),
        causing_entity: Some(entity.clone()),
        ..detail
    }
}

fn with_values(
    target: pb::ResourceTargetDefinition,
    before: &Value,
    after: &Value,
) -> pb::ResourceTargetDefinition {
    let text = |all: &Value| {
        all.get(target.name()).map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned))
    };
    let (before_value, after_value) = (text(before), text(after));
    let kind = match (&before_value, &after_value) {
        (None, None) => return target,
        (None, Some(_)) => "Add",
        (Some(_), None) => "Remove",
        (Some(_), Some(_)) => "Modify",
    };
    pb::ResourceTargetDefinition {
        before_value,
        after_value,
        attribute_change_type: Some(kind.to_owned()),
        ..target
    }
}

fn detail(attribute: &str, name: Option<&String>, replacement: Replacement) -> pb::ResourceChangeDetail {
    // As on AWS, if replacing the resource depends on a value that is not known yet, `RequiresRecreation` is "Always"
    // and the evaluation is dynamic.
    let recreation = if replacement == Replacement::Never { "Never" } else { "Always" };
    pb::ResourceChangeDetail {
        target: Some(pb::ResourceTargetDefinition {
            attribute: Some(attribute.to_owned()),
            name: name.cloned(),
            requires_recreation: Some(recreation.to_owned()),
            path: name.map(|name| format!("/{attribute}/{name}")),
            ..Default::default()
        }),
        evaluation: Some(
            if replacement == Replacement::Conditional { "Dynamic" } else { "Static" }.to_owned(),
        ),
        change_source: Some("DirectModification".to_owned()),
        causing_entity: None,
    }
}

pub(super) fn template_summary(template: &Template) -> pb::GetTemplateSummaryResponse {
    let parameters = template.parameters.iter().map(|(name, parameter)| pb::ParameterDeclaration {
        parameter_key: Some(name.clone()),
        default_value: parameter
            .default
            .clone()
            .map(|it| if parameter.is_hidden { MASKED.to_owned() } else { it }),
        parameter_type: Some(parameter.type_name.clone()),
        no_echo: Some(parameter.is_hidden),
        description: parameter.description.clone(),
        parameter_constraints: Some(pb::ParameterConstraints { allowed_values: parameter.allowed.clone() }),
    });
    pb::GetTemplateSummaryResponse {
        parameters: parameters.collect(),
        description: template.description(),
        capabilities: template.capability().map(str::to_owned).into_iter().collect(),
        capabilities_reason: template.capability().map(|_| "The template has IAM resources.".to_owned()),
        resource_types: template.resource_types().into_iter().map(str::to_owned).collect(),
        version: Some("2010-09-09".to_owned()),
        metadata: template.metadata(),
        declared_transforms: template.transforms(),
    }
}

pub(super) fn validation(template: &Template) -> pb::ValidateTemplateResponse {
    let summary = template_summary(template);
    let parameters = summary.parameters.into_iter().map(|it| pb::TemplateParameter {
        parameter_key: it.parameter_key,
        default_value: it.default_value,
        no_echo: it.no_echo,
        description: it.description,
    });
    let unknown = template.unconditional().filter(|(_, type_name)| type_of(type_name).is_none());
    pb::ValidateTemplateResponse {
        parameters: parameters.collect(),
        description: summary.description,
        capabilities: summary.capabilities,
        capabilities_reason: summary.capabilities_reason,
        declared_transforms: summary.declared_transforms,
        problems: unknown.map(|(id, type_name)| unsupported(id, type_name)).collect(),
    }
}
