//! Plans the next edits to a stack's record, including the transitions between phases and statuses, based on the
//! stack's current state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_stack::blueprint::Blueprint;
use berth_stack::dynamic;
use berth_stack::limits::OUTPUT_BYTES;
use berth_stack::resource::Properties;
use berth_state::cloudformation::view::{export_conflicts, exports_of};
use berth_types::cloudformation::{
    Edit, Event, OnFailure, Operation, Output, Phase, Resource, ResourceStatus, Stack, Stage, Status, Tables,
    Verb,
};
use berth_types::core::time::Timestamp;
use serde_json::Value;

use super::super::data_key::DataKey;
use super::super::{secrets, truncate_reason};

/// The maximum number of steps of a stack that make calls concurrently. Waiting steps do not count.
pub(super) const MAX_CONCURRENT_STEPS: usize = 16;
/// The size at which a batch of edits accepts no more resources. This keeps it below the size limit of a proposal.
const WRITE_BYTES: usize = 256 << 10;

/// The current state of a stack, and the edits to it that have been planned so far.
pub(super) struct Planner<'a> {
    pub(super) stack: &'a Stack,
    pub(super) operation: &'a Operation,
    pub(super) blueprint: Result<&'a Blueprint, &'a str>,
    pub(super) tables: &'a Tables,
    pub(super) key: &'a DataKey,
    pub(super) entropy: &'a Entropy,
    pub(super) now: Timestamp,
    /// Whether an API call for one of the stack's resources is in progress.
    pub(super) has_calls: bool,
    /// The logical ids of the resources that are known to match the stack's definition in this phase of the operation.
    pub(super) settled: &'a mut BTreeSet<String>,
    pub(super) references: &'a mut OutputReferences,
    /// The installation's feature level.
    pub(super) level: u32,
    pub(super) edits: Vec<Edit>,
}

/// The values of the outputs that have dynamic references, by name. The planner makes no calls, so the runner resolves them.
#[derive(Default)]
pub(super) enum OutputReferences {
    #[default]
    Unknown,
    Wanted(Properties),
    Resolved(Result<Properties, String>),
}

/// The status of the parent stack's operation, for a nested stack whose update is part of that operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Parent {
    Updating,
    RollingBack,
    /// The outcome of the parent stack's operation is final, or there is no such operation.
    Decided,
}

pub(super) fn is_full(edits: &[Edit]) -> bool {
    let size = |edit: &Edit| match edit {
        Edit::Put(resource) => {
            let tags: usize = resource.tags.iter().map(|(key, value)| key.len() + value.len()).sum();
            let names: usize = resource.depends_on.iter().map(String::len).sum();
            let attributes = resource.physical.as_ref().map_or(0, |it| it.attributes.len());
            let before = resource.before.as_ref().map_or(0, |(properties, _)| properties.len());
            512 + resource.properties.len() + before + attributes + 2 * tags + names
        }
        _ => 512,
    };
    edits.iter().map(size).sum::<usize>() >= WRITE_BYTES
}

/// Whether a status belongs to a rollback.
pub(super) fn is_rollback(status: Status) -> bool {
    matches!(
        status,
        Status::RollbackInProgress
            | Status::UpdateRollbackInProgress
            | Status::UpdateRollbackCompleteCleanupInProgress
    )
}

// === impl Planner ===

impl Planner<'_> {
    pub(super) fn plan(&mut self) {
        let operation = self.operation;
        let timeout = operation.timeout_minutes.map(|minutes| Duration::from_secs(u64::from(minutes) * 60));
        match (operation.phase, &operation.stop, self.blueprint) {
            (Phase::Done, ..) => {}
            (Phase::Cleanup, ..) => self.clean_up(),
            (_, Some(reason), _) => self.wind_down(reason),
            (_, _, Err(problem)) => self.stop(problem),
            (Phase::Hold, _, Ok(blueprint)) => self.hold(blueprint),
            (Phase::Apply, ..) if self.parent() == Parent::RollingBack => {
                self.stop("The parent stack is rolling back.")
            }
            (Phase::Apply, ..)
                if timeout.is_some_and(|timeout| self.now.since(self.started_at()) > timeout) =>
            {
                self.stop("Stack creation time exceeded the specified timeout.");
            }
            (Phase::Apply | Phase::Rollback, _, Ok(blueprint)) => {
                if self.converge(blueprint) {
                    self.complete(blueprint);
                }
            }
        }
    }

    /// Returns when the operation began. A stack may have been in review for long before its creation.
    fn started_at(&self) -> Timestamp {
        let first = self
            .stack
            .events
            .iter()
            .find(|it| it.operation.as_ref().is_some_and(|(id, _)| *id == self.operation.id));
        first.map_or(self.stack.created_at, |event| event.at)
    }

    pub(super) fn stop(&mut self, reason: &str) {
        self.edits.push(Edit::Stop(truncate_reason(reason), None));
    }

    /// Stores a resource with a new status, and adds its event.
    pub(super) fn report(&mut self, resource: Resource, status: ResourceStatus, reason: Option<&str>) {
        let resource =
            Resource { status, reason: reason.map(truncate_reason), updated_at: self.now, ..resource };
        self.announce(&resource);
        self.edits.push(Edit::Put(Arc::new(resource)));
    }

    pub(super) fn announce(&mut self, resource: &Resource) {
        self.edits.push(Edit::Event(Event {
            logical_id: resource.logical_id.clone(),
            physical_id: resource.physical.as_ref().map(|physical| physical.id.clone()).unwrap_or_default(),
            type_name: resource.type_name.clone(),
            status: resource.status.name(),
            reason: resource.reason.clone(),
            ..Event::default()
        }));
    }

    /// Returns the `Ref` value or an attribute of the resource with logical id `id`.
    pub(super) fn resolve(&self, id: &str, attribute: Option<&str>) -> Result<Option<Value>, String> {
        let value = self
            .stack
            .resources
            .get(id)
            .map(|resource| self.key.reference(resource, attribute))
            .transpose()?
            .flatten();
        value
            .map(Some)
            .ok_or_else(|| format!("The resource {id} has no attribute {}.", attribute.unwrap_or("Ref")))
    }

    fn enter(&mut self, phase: Phase, status: Status, reason: Option<&str>) {
        self.edits
            .extend((status != self.stack.status).then(|| Edit::Status(status, reason.map(truncate_reason))));
        self.edits.push(Edit::Phase(phase));
    }

    fn parent(&self) -> Parent {
        let stack = self.stack.ancestors.last().and_then(|id| self.tables.stack(id));
        let operation = stack
            .and_then(|stack| stack.running())
            .filter(|it| Some(&it.id) == self.operation.parent.as_ref());
        match stack.zip(operation.filter(|it| it.phase != Phase::Cleanup)) {
            Some((stack, _)) if is_rollback(stack.status) => Parent::RollingBack,
            Some(_) => Parent::Updating,
            None => Parent::Decided,
        }
    }

    /// Ends the current phase of a stack operation that has been stopped. Does nothing until all API calls have
    /// finished and the result of every resource creation is recorded.
    fn wind_down(&mut self, reason: &str) {
        let stack = self.stack;
        let unfinished = || stack.resources.values().filter(|resource| resource.step.is_some());
        if self.has_calls
            || unfinished().any(|resource| resource.step.is_some_and(|step| step.stage == Stage::Create))
        {
            return;
        }
        for resource in unfinished() {
            if is_full(&self.edits) {
                return;
            }
            let (verb, what) = match resource.status {
                ResourceStatus::InProgress(Verb::Create) => (Verb::Create, "Resource creation cancelled"),
                _ => (Verb::Update, "Resource update cancelled"),
            };
            self.report(
                Resource { step: None, ..Resource::clone(resource) },
                ResourceStatus::Failed(verb),
                Some(what),
            );
        }
        let (phase, status) = match (self.operation.phase, self.operation.verb, self.operation.on_failure) {
            (Phase::Rollback | Phase::Hold, ..) => (Phase::Done, Status::UpdateRollbackFailed),
            (_, Verb::Create, OnFailure::DoNothing) => (Phase::Done, Status::CreateFailed),
            (_, Verb::Create, OnFailure::Rollback) => (Phase::Cleanup, Status::RollbackInProgress),
            (_, Verb::Create, OnFailure::Delete) => (Phase::Cleanup, Status::DeleteInProgress),
            (_, _, OnFailure::DoNothing) => (Phase::Done, Status::UpdateFailed),
            _ => (Phase::Rollback, Status::UpdateRollbackInProgress),
        };
        self.edits.extend((phase == Phase::Cleanup).then(|| Edit::Commit { keep: Vec::new() }));
        self.enter(phase, status, Some(reason));
    }

    /// Evaluates the outputs. Returns `None` until their dynamic references are resolved.
    fn outputs(&mut self, blueprint: &Blueprint) -> Result<Option<Vec<Output>>, String> {
        let outputs = blueprint.outputs(&|id, attribute| self.resolve(id, attribute))?.into_iter();
        let mut outputs: Vec<_> = outputs
            .filter_map(|it| {
                Some(Output { key: it.key, value: it.value?, description: it.description, export: it.export })
            })
            .collect();
        // Earlier versions exported the reference itself, and an export cannot change while it is imported.
        let is_pinned = |output: &Output| {
            self.stack.outputs.iter().any(|old| old.export == output.export && old.value == output.value)
                && output.export.as_ref().is_some_and(|name| self.tables.importers(name).next().is_some())
        };
        let wanted = outputs.iter().filter(|it| dynamic::has_plain(&it.value) && !is_pinned(it));
        let wanted: Properties = wanted.map(|it| (it.key.clone(), Value::from(it.value.as_str()))).collect();
        if let OutputReferences::Resolved(resolved) = &*self.references {
            let resolved = resolved.clone()?;
            for output in &mut outputs {
                match resolved.get(&output.key).and_then(Value::as_str) {
                    Some(value) if value.len() > OUTPUT_BYTES => {
                        return Err(format!(
                            "Output {}: Its Value has more than {OUTPUT_BYTES} bytes.",
                            output.key
                        ));
                    }
                    Some(value) => output.value = value.to_owned(),
                    None => {}
                }
            }
        } else if !wanted.is_empty() {
            *self.references = OutputReferences::Wanted(wanted);
            return Ok(None);
        }
        let conflicts = export_conflicts(Some(self.stack), &exports_of(&outputs), self.tables);
        if conflicts.is_empty() { Ok(Some(outputs)) } else { Err(conflicts.join(" ")) }
    }

    /// Records the outputs and ends the phase, once all resources match the definition.
    fn complete(&mut self, blueprint: &Blueprint) {
        let (stack, is_rollback) = (self.stack, self.operation.phase == Phase::Rollback);
        match self.outputs(blueprint) {
            Ok(None) => return,
            Ok(Some(outputs)) => self.edits.push(Edit::Outputs(outputs)),
            // If the outputs cannot be evaluated in a rollback, retain those of the last successful operation.
            Err(_) if is_rollback => {}
            Err(problem) => return self.stop(&secrets::masked(&problem, blueprint)),
        }
        if self.operation.verb == Verb::Create {
            self.commit(blueprint);
            self.enter(Phase::Done, Status::CreateComplete, None);
        } else if is_rollback {
            self.enter(Phase::Hold, Status::UpdateRollbackCompleteCleanupInProgress, stack.reason.as_deref());
        } else {
            self.enter(Phase::Hold, Status::UpdateCompleteCleanupInProgress, None);
        }
    }

    fn hold(&mut self, blueprint: &Blueprint) {
        match self.parent() {
            Parent::Decided => {
                self.commit(blueprint);
                self.edits.push(Edit::Phase(Phase::Cleanup));
            }
            Parent::RollingBack if !is_rollback(self.stack.status) => {
                self.enter(
                    Phase::Rollback,
                    Status::UpdateRollbackInProgress,
                    Some("The parent stack is rolling back."),
                );
            }
            Parent::Updating | Parent::RollingBack => {}
        }
    }

    fn commit(&mut self, blueprint: &Blueprint) {
        let keep = blueprint.resources().iter().map(|node| node.declared.logical_id.clone()).collect();
        self.edits.push(Edit::Commit { keep });
    }
}
