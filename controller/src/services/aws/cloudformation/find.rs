//! Finds the stacks and change sets that requests name. Clients match on the text of these error messages.

use std::sync::Arc;

use berth_proto::cloudformation::v1 as pb;
use berth_state::cloudformation::view::invalid;
use berth_state::state::State;
use berth_types::cloudformation::{ChangeSet, Stack, Status};
use berth_types::core::error::{ApiError, StackError};

/// Finds a stack by name or ARN. An ARN also finds a recently deleted stack.
pub(super) fn stack<'a>(reference: &str, view: &'a State) -> Result<&'a Arc<Stack>, ApiError> {
    view.stacks().stack(reference).ok_or_else(|| invalid(format!("Stack with id {reference} does not exist")))
}

/// Finds a stack that has not been deleted, by name or ARN.
pub(super) fn live<'a>(reference: &str, view: &'a State) -> Result<&'a Arc<Stack>, ApiError> {
    let found = view.stacks().stack(reference).filter(|stack| stack.status != Status::DeleteComplete);
    found.ok_or_else(|| invalid(format!("Stack [{reference}] does not exist")))
}

/// Finds a change set by its ARN, or by its name and its stack.
pub(super) fn change_set<'a>(
    stack: &str,
    reference: &str,
    view: &'a State,
) -> Result<(&'a Arc<Stack>, &'a Arc<ChangeSet>), ApiError> {
    let found = if reference.starts_with("arn:") {
        let name = reference.split('/').nth(1).unwrap_or_default();
        let mut named =
            view.stacks().stacks().filter_map(|stack| Some((stack, stack.change_sets.get(name)?)));
        named.find(|(_, set)| set.id == reference)
    } else {
        let stack = live(stack, view)?;
        stack.change_sets.get(reference).map(|set| (stack, set))
    };
    found.ok_or_else(|| {
        ApiError::new(StackError::ChangeSetNotFound.into(), format!("ChangeSet [{reference}] does not exist"))
    })
}

/// Finds the stack that the request names, or that contains the request's physical resource.
pub(super) fn owner<'a>(
    request: &pb::DescribeStackResourcesRequest,
    view: &'a State,
) -> Result<&'a Arc<Stack>, ApiError> {
    let id = request.physical_resource_id();
    if id.is_empty() || !request.stack_name().is_empty() {
        return stack(request.stack_name(), view);
    }
    let has_it =
        |stack: &&Arc<Stack>| stack.resources.values().flat_map(|it| &it.physical).any(|it| it.id == id);
    view.stacks().stacks().find(has_it).ok_or_else(|| invalid(format!("Stack for {id} does not exist")))
}
