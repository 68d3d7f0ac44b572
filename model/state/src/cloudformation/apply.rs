//! Applies stack commands. The edits are made on a copy of the stack, so a rejected command changes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_types::cloudformation::limits::{
    CHANGE_SETS, DELETED_STACKS, EVENTS, EVENTS_PER_RESOURCE, STACKS, STORED_BYTES,
};
use berth_types::cloudformation::{
    Begin, ChangeSet, Command, Definition, Edit, Event, Operation, Origin, Phase, Resource, RetireReason,
    Sealed, Source, Stack, Status, Tables, Verb,
};
use berth_types::core::error::{ApiError, Exception, StackError};
use berth_types::core::name_map::NameMap;
use berth_types::core::time::Timestamp;
use imbl::Vector;

use super::view::{export_conflicts, exports_of, invalid};
use crate::apply::{APPLIED, Context, gone};
use crate::command::{Rejection, Reply};

/// The copy of a stack to which a command's edits are applied.
struct StackEditor<'a> {
    stack: Stack,
    tables: &'a Tables,
    now: Timestamp,
}

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    // Clients ignore stack events that are older than their request, so event times must not go backwards.
    let now = context.now.max(context.shared.last_command_at);
    let tables = &context.state.stacks;
    let mut draft = StackEditor { stack: original(command, tables, now)?, tables, now };
    for edit in &command.edits {
        draft.edit(edit)?;
    }
    let mut stack = draft.stack;
    if command.edits.iter().any(|edit| !matches!(edit, Edit::AddChangeSet(_) | Edit::RemoveChangeSet(_))) {
        stack.generation += 1;
    }
    let tables = &mut context.state.stacks;
    if stack.status == Status::DeleteComplete {
        tables.stacks.remove(&stack.name);
        tables.deleted.push_back(Arc::new(strip_deleted(stack)));
        if tables.deleted.len() > DELETED_STACKS {
            tables.deleted.pop_front();
        }
    } else {
        tables.stacks.insert(stack.name.clone(), Arc::new(stack));
    }
    APPLIED
}

/// Returns the stack to edit, or a new stack for `Origin::Absent`. Rejects the command if the stored stack no longer
/// matches the command's `origin`.
fn original(command: &Command, tables: &Tables, now: Timestamp) -> Result<Stack, Rejection> {
    let existing = || {
        let found = tables.stack(&command.stack).filter(|stack| stack.status != Status::DeleteComplete);
        found.ok_or_else(|| gone("stack", &command.stack))
    };
    match &command.origin {
        Origin::Generation(seen) => match existing()? {
            stack if stack.generation == *seen => Ok(Stack::clone(stack)),
            stack => Err(Rejection::Stale { seen: *seen, current: stack.generation }),
        },
        Origin::Operation(id, phase) => match existing()? {
            stack if stack.running().is_some_and(|it| it.id == *id && it.phase == *phase) => {
                Ok(Stack::clone(stack))
            }
            _ => Err(gone("operation", id)),
        },
        Origin::Absent { name, .. } if tables.stacks.contains_key(name) => {
            Err(ApiError::new(StackError::AlreadyExists.into(), format!("Stack [{name}] already exists"))
                .into())
        }
        Origin::Absent { .. } if tables.stacks.len() >= STACKS => {
            Err(exceeded(format!("A region can have at most {STACKS} stacks.")))
        }
        Origin::Absent { name, sealed_key, ancestors } => Ok(Stack {
            name: name.clone(),
            id: command.stack.clone(),
            generation: 0,
            sealed_key: sealed_key.clone(),
            ancestors: ancestors.clone(),
            status: Status::ReviewInProgress,
            reason: None,
            created_at: now,
            updated_at: None,
            deleted_at: None,
            is_protected: false,
            role_arn: None,
            definition: None,
            stable: None,
            operation: None,
            resources: NameMap::new(),
            retired: NameMap::new(),
            outputs: Arc::default(),
            events: Vector::new(),
            change_sets: NameMap::new(),
        }),
    }
}

fn exceeded(message: String) -> Rejection {
    ApiError::new(Exception::LimitExceeded, message).into()
}

/// Reduces a deleted stack to the parts that are retained for describing it.
fn strip_deleted(stack: Stack) -> Stack {
    let events = stack.events.skip(stack.events.len().saturating_sub(EVENTS));
    let definition = stack.definition.clone().filter(|definition| definition.template.is_empty());
    // A key rotation does not re-seal this key, so the parameters can be read only until then.
    let sealed_key = if definition.is_some() { stack.sealed_key.clone() } else { Vec::new() };
    Stack {
        definition,
        stable: None,
        sealed_key,
        events,
        outputs: Arc::default(),
        change_sets: NameMap::new(),
        ..stack
    }
}

// === impl StackEditor ===

impl StackEditor<'_> {
    fn edit(&mut self, edit: &Edit) -> Result<(), Rejection> {
        match edit {
            Edit::Begin(begin) => self.begin(begin)?,
            Edit::Stop(reason, then) => {
                let operation = self.operation()?;
                operation.stop.get_or_insert_with(|| reason.clone());
                operation.on_failure = then.unwrap_or(operation.on_failure);
            }
            Edit::Phase(phase) => {
                let operation = self.operation()?;
                (operation.phase, operation.stop) = (*phase, None);
                if *phase == Phase::Rollback && self.stack.stable.is_some() {
                    self.stack.definition.clone_from(&self.stack.stable);
                }
            }
            Edit::Status(status, reason) => self.set_status(*status, reason.clone()),
            Edit::Commit { keep } => self.commit(&keep.iter().collect()),
            Edit::Outputs(outputs) => {
                let conflicts = export_conflicts(Some(&self.stack), &exports_of(outputs), self.tables);
                if !conflicts.is_empty() {
                    return Err(invalid(conflicts.join(" ")).into());
                }
                self.stack.outputs = Arc::new(outputs.clone());
            }
            Edit::Put(resource) if resource.retired.is_some() => {
                self.stack.retired.insert(resource.token.clone(), Arc::clone(resource));
            }
            Edit::Put(resource) => {
                self.stack.retired.remove(&resource.token);
                self.stack.resources.insert(resource.logical_id.clone(), Arc::clone(resource));
            }
            Edit::Retire(logical_id, why) => self.retire(logical_id, *why),
            Edit::Forget(token) => drop(self.stack.retired.remove(token)),
            Edit::Event(event) => self.record(event.clone()),
            Edit::Protect(is_on) => self.stack.is_protected = *is_on,
            Edit::AddChangeSet(set) => self.add_change_set(set)?,
            Edit::RemoveChangeSet(name) => drop(self.stack.change_sets.remove(name)),
            Edit::DropTemplate(inputs) => {
                if let Some(definition) = self.stack.definition.as_mut().map(Arc::make_mut) {
                    (definition.template, definition.inputs) = (Sealed::new(), inputs.clone());
                    definition.imports.clear();
                }
            }
        }
        Ok(())
    }

    fn operation(&mut self) -> Result<&mut Operation, Rejection> {
        let operation = self.stack.operation.as_mut().map(Arc::make_mut);
        operation.ok_or_else(|| Rejection::Malformed("the stack has no operation".to_owned()))
    }

    fn begin(&mut self, begin: &Begin) -> Result<(), Rejection> {
        let sets = std::mem::take(&mut self.stack.change_sets);
        let definition = match &begin.source {
            Source::Unchanged => None,
            Source::Given(definition) => {
                self.check_quota(definition)?;
                Some(Arc::clone(definition))
            }
            Source::ChangeSet(id) => {
                let set = sets.values().find(|set| set.id == *id).ok_or_else(|| gone("change set", id))?;
                let executed_by = Some(begin.operation.id.clone());
                let executed = ChangeSet { executed_by, ..ChangeSet::clone(set) };
                self.stack.change_sets.insert(set.name.clone(), Arc::new(executed));
                Some(Arc::clone(&set.definition))
            }
        };
        if let Some(definition) = definition {
            self.check_imports(&definition)?;
            let old = self.stack.definition.replace(definition);
            if begin.operation.verb == Verb::Update {
                self.stack.stable = self.stack.stable.take().or(old);
                self.stack.updated_at = Some(self.now);
            }
        }
        self.stack.role_arn.clone_from(&begin.role_arn);
        self.stack.operation = Some(Arc::new(begin.operation.clone()));
        Ok(())
    }

    /// Rejects a stack definition if one of its imported exports has changed since the definition was evaluated.
    fn check_imports(&self, definition: &Definition) -> Result<(), Rejection> {
        let is_current =
            |name: &str, value: &str| self.tables.export(name).is_some_and(|(_, it)| it.value == value);
        match definition.imports.iter().find(|(name, value)| !is_current(name, value)) {
            Some((name, _)) => {
                Err(invalid(format!("The export {name} has changed since the template was read. Try again."))
                    .into())
            }
            None => Ok(()),
        }
    }

    fn check_quota(&self, definition: &Definition) -> Result<(), Rejection> {
        let others = self.tables.stacks().filter(|other| other.id != self.stack.id);
        let used = others.map(|stack| stack.stored_bytes()).sum::<usize>() + self.stack.stored_bytes();
        if used + definition.stored_bytes() > STORED_BYTES {
            let mib = STORED_BYTES >> 20;
            return Err(exceeded(format!(
                "The templates of a region can take at most {mib} MiB. Delete stacks or change sets."
            )));
        }
        Ok(())
    }

    fn add_change_set(&mut self, set: &Arc<ChangeSet>) -> Result<(), Rejection> {
        let sets = &mut self.stack.change_sets;
        if sets.get(&set.name).is_some_and(|old| old.executed_by.is_none()) {
            let message = format!("ChangeSet {} already exists", set.name);
            return Err(ApiError::new(StackError::AlreadyExists.into(), message).into());
        }
        if sets.len() >= CHANGE_SETS {
            let failed = sets.values().filter(|old| old.failure.is_some()).min_by_key(|old| old.created_at);
            let name = failed.map(|old| old.name.clone());
            sets.remove(
                &name.ok_or_else(|| {
                    exceeded(format!("A stack can have at most {CHANGE_SETS} change sets."))
                })?,
            );
        }
        self.check_quota(&set.definition)?;
        self.stack.change_sets.insert(set.name.clone(), Arc::clone(set));
        Ok(())
    }

    fn set_status(&mut self, status: Status, reason: Option<String>) {
        (self.stack.status, self.stack.reason) = (status, reason.clone());
        if status == Status::DeleteInProgress {
            self.stack.deleted_at = Some(self.now);
        }
        self.record(Event {
            logical_id: self.stack.name.clone(),
            physical_id: self.stack.id.clone(),
            type_name: "AWS::CloudFormation::Stack".to_owned(),
            status: status.name().to_owned(),
            reason,
            ..Event::default()
        });
    }

    fn commit(&mut self, keep: &BTreeSet<&String>) {
        self.stack.stable = None;
        for resource in
            self.stack.retired.clone().values().filter(|it| it.retired == Some(RetireReason::Previous))
        {
            let replaced = Resource { retired: Some(RetireReason::Replaced), ..Resource::clone(resource) };
            self.stack.retired.insert(resource.token.clone(), Arc::new(replaced));
        }
        for (logical_id, resource) in &self.stack.resources.clone() {
            if !keep.contains(logical_id) {
                self.retire(logical_id, RetireReason::Removed);
            } else if !resource.is_committed {
                let committed = Resource { is_committed: true, ..Resource::clone(resource) };
                self.stack.resources.insert(logical_id.clone(), Arc::new(committed));
            }
        }
    }

    fn retire(&mut self, logical_id: &str, why: RetireReason) {
        if let Some(resource) = self.stack.resources.remove(logical_id) {
            let retired = Resource { retired: Some(why), ..Arc::unwrap_or_clone(resource) };
            self.stack.retired.insert(retired.token.clone(), Arc::new(retired));
        }
    }

    fn record(&mut self, event: Event) {
        let stack = &mut self.stack;
        let number = stack.events.last().map_or(1, |last| last.number + 1);
        let operation = stack.operation.as_ref().map(|it| (it.id.clone(), it.client_token.clone()));
        stack.events.push_back(Arc::new(Event { number, at: self.now, operation, ..event }));
        // Drop at most one old event per new event. A stack's event limit shrinks as its resources are deleted, so
        // trimming to the limit would discard many events at once.
        if stack.events.len() > EVENTS + EVENTS_PER_RESOURCE * (stack.resources.len() + stack.retired.len()) {
            stack.events.pop_front();
        }
    }
}
