//! Deletes a stack's retired (replaced or removed) resources, and ends the operation. Each is deleted after the
//! resources that depend on it.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_stack::blueprint::Inputs;
use berth_stack::template::Argument;
use berth_types::cloudformation::limits::DELETED_PARAMETER_BYTES;
use berth_types::cloudformation::{
    DETAILS_LEVEL, Edit, Phase, Policy, Resource, ResourceStatus, RetireReason, Sealed, Stage, Status, Step,
    Verb,
};

use super::super::truncate_reason;
use super::converge::is_waiting;
use super::plan::{MAX_CONCURRENT_STEPS, Planner, is_full, is_rollback};

// === impl Planner ===

impl Planner<'_> {
    pub(super) fn clean_up(&mut self) {
        let (stack, operation) = (self.stack, self.operation);
        let has_failed = |resource: &Resource| {
            resource.status == ResourceStatus::Failed(Verb::Delete) && resource.operation == operation.id
        };
        let needed: BTreeSet<_> = stack.retired.values().flat_map(|resource| &resource.depends_on).collect();
        let (failed, open): (Vec<_>, Vec<_>) =
            stack.retired.values().partition(|it| has_failed(it) && !operation.is_forced);
        let has_steps = open.iter().any(|resource| resource.step.is_some());
        let mut ready: Vec<_> =
            open.iter().filter(|it| it.step.is_none() && !needed.contains(&it.logical_id)).collect();
        if ready.is_empty() && !has_steps {
            if !failed.is_empty() || open.is_empty() {
                return self.finish(&failed);
            }
            // No resource is ready for deletion, because replaced or removed resources from different templates form a
            // dependency cycle. Delete them all at once.
            ready.extend(&open);
        }
        let steps = open.iter().filter(|resource| resource.step.is_some() && !is_waiting(resource)).count();
        for resource in ready.into_iter().take(MAX_CONCURRENT_STEPS.saturating_sub(steps)) {
            if is_full(&self.edits) {
                return;
            }
            if resource.physical.is_none() || self.is_in_use(resource) {
                self.forget(resource, ResourceStatus::Complete(Verb::Delete));
            } else if has_failed(resource) || self.is_retained(resource) {
                self.forget(resource, ResourceStatus::DeleteSkipped);
            } else {
                let step = Some(Step { stage: Stage::Delete, started_at: self.now });
                let deleting =
                    Resource { step, operation: operation.id.clone(), ..Resource::clone(resource) };
                self.report(deleting, ResourceStatus::InProgress(Verb::Delete), None);
            }
        }
    }

    pub(super) fn forget(&mut self, resource: &Resource, status: ResourceStatus) {
        self.announce(&Resource { status, reason: None, ..resource.clone() });
        self.edits.push(Edit::Forget(resource.token.clone()));
    }

    /// Returns whether a current resource has the same physical id as `retired`. That can happen because some create
    /// calls overwrite an existing resource.
    fn is_in_use(&self, retired: &Resource) -> bool {
        fn identity(resource: &Resource) -> (&str, Option<&str>) {
            (&resource.type_name, resource.physical.as_ref().map(|physical| physical.id.as_str()))
        }
        self.stack.resources.values().any(|resource| identity(resource) == identity(retired))
    }

    fn is_retained(&self, resource: &Resource) -> bool {
        let policy = if resource.retired == Some(RetireReason::Removed) {
            resource.deletion_policy
        } else {
            resource.replace_policy
        };
        let is_undone =
            !resource.is_committed && (self.operation.verb != Verb::Delete || is_rollback(self.stack.status));
        (self.operation.verb == Verb::Delete && self.operation.skipped.contains(&resource.logical_id))
            || match policy {
                Policy::Delete => false,
                Policy::Retain => !(is_undone && self.operation.retains_except_on_create),
                Policy::RetainExceptOnCreate => !is_undone,
            }
    }

    /// Ends the stack's operation. After an update, resources that could not be deleted stay in the `retired` list, and
    /// the next operation tries again.
    fn finish(&mut self, failed: &[&Arc<Resource>]) {
        let status = match (self.stack.status, failed.is_empty()) {
            (Status::DeleteInProgress, true) => Status::DeleteComplete,
            (Status::DeleteInProgress, false) => Status::DeleteFailed,
            (Status::RollbackInProgress, true) => Status::RollbackComplete,
            (Status::RollbackInProgress, false) => Status::RollbackFailed,
            (Status::UpdateRollbackCompleteCleanupInProgress, _) => Status::UpdateRollbackComplete,
            _ => Status::UpdateComplete,
        };
        let reason = match failed.first() {
            Some(first) => {
                let names: Vec<_> = failed.iter().map(|resource| resource.logical_id.as_str()).collect();
                let cause = first.reason.as_deref().unwrap_or_default();
                Some(truncate_reason(&format!(
                    "The following resource(s) failed to delete: [{}]. {cause}",
                    names.join(", ")
                )))
            }
            None => self.stack.reason.clone().filter(|_| is_rollback(self.stack.status)),
        };
        if status == Status::DeleteComplete && self.level >= DETAILS_LEVEL {
            self.edits.extend(self.public_inputs().map(Edit::DropTemplate));
        }
        self.edits.extend([Edit::Phase(Phase::Done), Edit::Status(status, reason)]);
    }

    /// Returns what describing the stack shows of its parameters, so that no secret outlives it.
    fn public_inputs(&self) -> Option<Sealed> {
        let mut inputs: Inputs = self.key.open(&self.stack.definition.as_ref()?.inputs).ok()?;
        inputs.lookups.clear();
        for argument in inputs.arguments.values_mut().filter(|it| it.is_hidden) {
            *argument = Argument { is_hidden: true, ..Argument::default() };
        }
        Some(self.key.seal(&inputs)).filter(|sealed| sealed.len() <= DELETED_PARAMETER_BYTES)
    }
}
