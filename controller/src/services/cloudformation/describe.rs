//! The read-only operations of CloudFormation.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_model::cloudformation::view::invalid;
use berth_model::cloudformation::{Resource, Stack};
use berth_model::core::error::ApiError;
use berth_model::core::page::{self, Page};
use berth_model::state::State;
use berth_proto::cloudformation::v1 as pb;

use super::data_key::{DataKey, compute, scope};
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

pub(super) fn stacks(
    request: &pb::DescribeStacksRequest,
    view: &State,
    shared: &Shared,
) -> Result<pb::DescribeStacksResponse, ApiError> {
    let found = match request.stack_name() {
        "" => view.stacks().stacks().collect(),
        name => vec![find::stack(name, view)?],
    };
    let page = page_of(request.next_token.as_deref(), found, |stack| stack.name.clone())?;
    let stacks =
        page.items.into_iter().map(|stack| render::stack(stack, DataKey::of(stack, shared).ok().as_ref()));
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
    view: &State,
) -> Result<pb::ListExportsResponse, ApiError> {
    let exports = view.stacks().exports().map(|(stack, output)| pb::Export {
        exporting_stack_id: Some(stack.id.clone()),
        name: output.export.clone(),
        value: Some(output.value.clone()),
    });
    let page = page_of(request.next_token.as_deref(), exports, |export| export.name().to_owned())?;
    Ok(pb::ListExportsResponse { exports: page.items, next_token: page.next_token })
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
