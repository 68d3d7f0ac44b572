//! The read-only operations of CloudFormation.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::cloudformation::v1 as pb;
use berth_proto::convention::{APPLICATION_TAG, ENVIRONMENT_TAG};
use berth_state::cloudformation::view::invalid;
use berth_state::state::State;
use berth_types::cloudformation::{Resource, Stack};
use berth_types::core::error::ApiError;
use berth_types::core::page::{self, Page};

use super::data_key::{DataKey, compute, scope};
use super::reader::Reader;
use super::{explain, find, render, secrets};
use crate::api::handlers::Shared;

/// One page of items, in the order of their keys.
fn page_of<T>(
    token: Option<&str>,
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> String,
) -> Result<Page<T>, ApiError> {
    let bounds = page::parse(token, None, page::DEFAULT_RESULTS)?;
    let after = bounds.after::<String>()?;
    let sorted: BTreeMap<_, _> = items.into_iter().map(|item| (key(&item), item)).collect();
    let rest = sorted.into_iter().filter(|(key, _)| after.as_ref().is_none_or(|after| key > after));
    Ok(bounds.take(rest.map(|(_, item)| item), key))
}

/// Returns the resources of a stack. A resource that awaits deletion is included only if no current resource has its
/// logical id.
fn resources(stack: &Stack) -> impl Iterator<Item = &Resource> {
    let retired = stack.retired.values().filter(|it| !stack.resources.contains_key(&it.logical_id));
    stack.resources.values().chain(retired).map(AsRef::as_ref)
}

/// Returns whether a stack may belong to a Copilot environment, or has a name that the environment may need. `project` is
/// the name of the environment's stack, or empty for all stacks.
fn is_of_project(stack: &Stack, project: &str) -> bool {
    let tag = |key: &str| stack.definition.as_ref()?.tags.get(key);
    stack.name.starts_with(project)
        || tag(APPLICATION_TAG)
            .zip(tag(ENVIRONMENT_TAG))
            .is_some_and(|(application, environment)| format!("{application}-{environment}") == project)
}

pub(super) fn stacks(
    request: &pb::DescribeStacksRequest,
    project: &str,
    reader: &Reader,
    view: &State,
    shared: &Shared,
) -> Result<pb::DescribeStacksResponse, ApiError> {
    let found = match request.stack_name() {
        "" => view.stacks().stacks().filter(|stack| is_of_project(stack, project)).collect(),
        name => vec![find::stack(name, view)?],
    };
    let page = page_of(request.next_token.as_deref(), found, |stack| stack.name.clone())?;
    let stacks = page.items.into_iter().map(|stack| {
        let key = DataKey::of(stack, shared).ok();
        let mut shown = render::stack(stack, &reader.outputs(stack, key.as_ref()), key.as_ref());
        reader.mask_parameters(&mut shown.parameters);
        shown
    });
    Ok(pb::DescribeStacksResponse { stacks: stacks.collect(), next_token: page.next_token })
}

pub(super) fn summaries(
    request: &pb::ListStacksRequest,
    view: &State,
) -> Result<pb::ListStacksResponse, ApiError> {
    let filter = &request.stack_status_filter;
    let all = view.stacks().stacks().chain(view.stacks().deleted());
    let wanted =
        all.filter(|stack| filter.is_empty() || filter.iter().any(|status| status == stack.status.name()));
    let page = page_of(request.next_token.as_deref(), wanted, |stack| stack.id.clone())?;
    let stack_summaries = page.items.into_iter().map(|stack| render::summary(stack)).collect();
    Ok(pb::ListStacksResponse { stack_summaries, next_token: page.next_token })
}

pub(super) fn events(
    request: &pb::DescribeStackEventsRequest,
    view: &State,
) -> Result<pb::DescribeStackEventsResponse, ApiError> {
    let stack =
        find::stack(request.stack_name(), view).or_else(|_| find::live(request.stack_name(), view))?;
    let bounds = page::parse(request.next_token.as_deref(), None, page::DEFAULT_RESULTS)?;
    let before = bounds.after::<u64>()?.unwrap_or(u64::MAX);
    let page = bounds
        .take(stack.events.iter().rev().filter(|it| it.number < before), |event| event.number.to_string());
    let stack_events = page.items.into_iter().map(|event| render::event(stack, event)).collect();
    Ok(pb::DescribeStackEventsResponse { stack_events, next_token: page.next_token })
}

/// Serves DescribeEvents. A failed change set has one event, with all its problems.
pub(super) fn operation_events(
    request: &pb::DescribeEventsRequest,
    view: &State,
) -> Result<pb::DescribeEventsResponse, ApiError> {
    let text = |text: &str| Some(text.to_owned());
    if !request.change_set_name().is_empty() {
        let (stack, set) = find::change_set(request.stack_name(), request.change_set_name(), view)?;
        let failure = super::change_set::problems(set).map(|problems| pb::OperationEvent {
            event_id: text(&set.id),
            stack_id: text(&stack.id),
            event_type: text("VALIDATION_ERROR"),
            timestamp: Some(set.created_at.to_message()),
            validation_status: text("FAILED"),
            validation_status_reason: text(problems),
            validation_failure_mode: text("FAIL"),
            ..Default::default()
        });
        return Ok(pb::DescribeEventsResponse {
            operation_events: Vec::from_iter(failure),
            next_token: None,
        });
    }
    let (stack_name, next_token) = (request.stack_name.clone(), request.next_token.clone());
    let mut page = events(&pb::DescribeStackEventsRequest { stack_name, next_token }, view)?;
    let is_failure = |event: &pb::StackEvent| event.resource_status().ends_with("FAILED");
    page.stack_events.retain(|event| {
        (request.operation_id.is_none() || request.operation_id == event.operation_id)
            && (is_failure(event) || !request.filters.is_some_and(|it| it.failed_events()))
    });
    let converted = page.stack_events.into_iter().map(|event| pb::OperationEvent {
        event_type: text(if is_failure(&event) { "PROVISIONING_ERROR" } else { "PROGRESS_EVENT" }),
        event_id: event.event_id,
        stack_id: event.stack_id,
        operation_id: event.operation_id,
        logical_resource_id: event.logical_resource_id,
        physical_resource_id: event.physical_resource_id,
        resource_type: event.resource_type,
        timestamp: event.timestamp,
        resource_status: event.resource_status,
        resource_status_reason: event.resource_status_reason,
        ..Default::default()
    });
    Ok(pb::DescribeEventsResponse { operation_events: converted.collect(), next_token: page.next_token })
}

/// Returns the `Metadata` of a resource as JSON, if it has any.
async fn metadata(stack: &Arc<Stack>, id: &str, view: &State, shared: &Shared) -> Option<String> {
    let (stack, id, key) = (Arc::clone(stack), id.to_owned(), DataKey::of(stack, shared).ok()?);
    let blueprint =
        key.blueprint(stack.definition.as_ref()?, scope(&stack.name, &stack.id, view)).await.ok()?;
    let evaluate = move || {
        let resolve = |id: &str, attribute: Option<&str>| explain::current(Some(&stack), &key, id, attribute);
        let value = blueprint.metadata(blueprint.resource(&id)?, &resolve);
        (!value.is_null()).then(|| secrets::masked(&value.to_string(), &blueprint))
    };
    compute(evaluate).await.ok()?
}

pub(super) async fn resource(
    request: &pb::DescribeStackResourceRequest,
    has_metadata: bool,
    view: &State,
    shared: &Shared,
) -> Result<pb::DescribeStackResourceResponse, ApiError> {
    let (stack, id) = (find::stack(request.stack_name(), view)?, request.logical_resource_id());
    let found = resources(stack).find(|resource| resource.logical_id == id);
    let found =
        found.ok_or_else(|| invalid(format!("Resource {id} does not exist for stack {}", stack.name)))?;
    let metadata = if has_metadata { Box::pin(metadata(stack, id, view, shared)).await } else { None };
    Ok(pb::DescribeStackResourceResponse {
        stack_resource_detail: Some(render::resource_detail(stack, found, metadata)),
    })
}

pub(super) fn all_resources(
    request: &pb::DescribeStackResourcesRequest,
    view: &State,
) -> Result<pb::DescribeStackResourcesResponse, ApiError> {
    let (stack, id) = (find::owner(request, view)?, request.logical_resource_id());
    let found = resources(stack).filter(|resource| id.is_empty() || resource.logical_id == id);
    Ok(pb::DescribeStackResourcesResponse {
        stack_resources: found.map(|it| render::resource(stack, it)).collect(),
    })
}

pub(super) fn resource_summaries(
    request: &pb::ListStackResourcesRequest,
    view: &State,
) -> Result<pb::ListStackResourcesResponse, ApiError> {
    let stack = find::stack(request.stack_name(), view)?;
    let page =
        page_of(request.next_token.as_deref(), resources(stack), |resource| resource.logical_id.clone())?;
    let stack_resource_summaries = page.items.into_iter().map(render::resource_summary).collect();
    Ok(pb::ListStackResourcesResponse { stack_resource_summaries, next_token: page.next_token })
}

pub(super) fn change_set(
    request: &pb::DescribeChangeSetRequest,
    has_values: bool,
    view: &State,
    shared: &Shared,
) -> Result<pb::DescribeChangeSetResponse, ApiError> {
    let (stack, set) = find::change_set(request.stack_name(), request.change_set_name(), view)?;
    Ok(render::change_set(stack, set, has_values, &DataKey::of(stack, shared)?))
}

pub(super) fn change_sets(
    request: &pb::ListChangeSetsRequest,
    view: &State,
) -> Result<pb::ListChangeSetsResponse, ApiError> {
    let stack = find::live(request.stack_name(), view)?;
    let pending = stack.change_sets.values().filter(|set| set.executed_by.is_none());
    Ok(pb::ListChangeSetsResponse {
        summaries: pending.map(|set| render::change_set_summary(stack, set)).collect(),
        next_token: None,
    })
}

/// Returns the original template of a change set, or else of a stack. A stack in `REVIEW_IN_PROGRESS` has no template.
pub(super) fn template(
    stack: &str,
    change_set: &str,
    view: &State,
    shared: &Shared,
) -> Result<String, ApiError> {
    let (stack, definition) = if change_set.is_empty() {
        find::stack(stack, view).map(|stack| (stack, stack.definition.as_ref()))?
    } else {
        find::change_set(stack, change_set, view).map(|(stack, set)| (stack, Some(&set.definition)))?
    };
    definition.filter(|definition| !definition.template.is_empty()).map_or_else(
        || Ok(String::new()),
        |definition| DataKey::of(stack, shared)?.open_text(&definition.template),
    )
}

pub(super) fn exports(
    request: &pb::ListExportsRequest,
    reader: &Reader,
    view: &State,
    shared: &Shared,
) -> Result<pb::ListExportsResponse, ApiError> {
    let page = page_of(request.next_token.as_deref(), view.stacks().exports(), |(_, output)| {
        output.export.clone().unwrap_or_default()
    })?;
    let mut shown = BTreeMap::new();
    let exports = page.items.into_iter().map(|(stack, output)| {
        let outputs = shown
            .entry(&stack.id)
            .or_insert_with(|| reader.outputs(stack, DataKey::of(stack, shared).ok().as_ref()));
        let value = outputs.iter().find(|it| it.key == output.key).map(|it| it.value.clone());
        pb::Export { exporting_stack_id: Some(stack.id.clone()), name: output.export.clone(), value }
    });
    Ok(pb::ListExportsResponse { exports: exports.collect(), next_token: page.next_token })
}

pub(super) fn imports(
    request: &pb::ListImportsRequest,
    view: &State,
) -> Result<pb::ListImportsResponse, ApiError> {
    let imports: Vec<_> =
        view.stacks().importers(request.export_name()).map(|stack| stack.name.clone()).collect();
    if imports.is_empty() {
        return Err(invalid(format!("Export '{}' is not imported by any stack.", request.export_name())));
    }
    Ok(pb::ListImportsResponse { imports, next_token: None })
}
