//! Starts the steps that make a stack's resources match a definition: the new one or, in a rollback, the last stable
//! one.
//!
//! Nothing is deleted here. A replaced resource is only set aside (retired), so that a rollback can restore it.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_stack::blueprint::{self, Blueprint, Node};
use berth_stack::nested;
use berth_stack::resource::Properties;
use berth_types::cloudformation::{
    Edit, Event, Phase, Policy, Replacement, Resource, ResourceStatus, RetireReason, Stage, Step, Verb,
};

use super::super::preview::{differences, name_conflict};
use super::super::{secrets, truncate_reason};
use super::plan::{MAX_CONCURRENT_STEPS, Planner, is_full};

const TOKEN_DIGITS: &[u8; 36] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";
const TOKEN_LENGTH: u32 = 12;
/// AWS's status reason for a replacement, which CDK recognises.
const REPLACING: &str =
    "Requested update requires the creation of a new physical resource; hence creating one.";

fn policy(policy: blueprint::Policy) -> Policy {
    match policy {
        blueprint::Policy::Delete => Policy::Delete,
        blueprint::Policy::Retain => Policy::Retain,
        blueprint::Policy::RetainExceptOnCreate => Policy::RetainExceptOnCreate,
    }
}

/// Returns `resource` with the template's `DependsOn` and its deletion and replacement policies, which need no API
/// call.
fn with_attributes(resource: &Resource, node: &Node) -> Resource {
    Resource {
        depends_on: node.depends_on.clone(),
        deletion_policy: policy(node.deletion_policy),
        replace_policy: policy(node.replace_policy),
        ..resource.clone()
    }
}

// === impl Planner ===

impl Planner<'_> {
    /// Starts the steps that are ready. Returns whether every resource matches the evaluated template.
    pub(super) fn converge(&mut self, blueprint: &Blueprint) -> bool {
        let stack = self.stack;
        let previous =
            stack.retired.values().filter(|resource| resource.retired == Some(RetireReason::Previous));
        let previous: BTreeMap<_, _> = previous.map(|resource| (&resource.logical_id, resource)).collect();
        let mut steps = stack
            .resources
            .values()
            .filter(|it| it.step.is_some_and(|step| step.stage != Stage::Poll) && !is_waiting(it))
            .count();
        for node in blueprint.resources() {
            let id = &node.declared.logical_id;
            let existing = stack.resources.get(id);
            let is_ready = || node.depends_on.iter().all(|need| self.settled.contains(need));
            if self.settled.contains(id) || existing.is_some_and(|it| it.step.is_some()) || !is_ready() {
                continue;
            }
            if steps >= MAX_CONCURRENT_STEPS || is_full(&self.edits) {
                break;
            }
            let decided = match previous.get(id).filter(|_| self.operation.phase == Phase::Rollback) {
                Some(previous) => {
                    self.restore(previous);
                    Ok(false)
                }
                None => self.converge_resource(
                    blueprint,
                    node,
                    existing.map(AsRef::as_ref),
                    previous.contains_key(id),
                ),
            };
            match decided {
                Ok(true) => self.settled.extend([id.clone()]),
                Ok(false) => steps += 1,
                Err(problem) => {
                    self.reject(node, existing.is_some(), &secrets::masked(&problem, blueprint));
                    break;
                }
            }
        }
        self.settled.len() == blueprint.resources().len()
    }

    /// Returns the id of the current pass over the resources: the operation's id, with a suffix during rollback.
    fn pass(&self) -> String {
        let suffix = if self.operation.phase == Phase::Rollback { "/rollback" } else { "" };
        format!("{}{suffix}", self.operation.id)
    }

    fn restore(&mut self, previous: &Resource) {
        self.edits.push(Edit::Retire(previous.logical_id.clone(), RetireReason::Removed));
        let restored = Resource { retired: None, ..previous.clone() };
        match previous.status {
            ResourceStatus::Complete(_) => {
                self.report(restored, ResourceStatus::Complete(Verb::Update), None)
            }
            _ => self.edits.push(Edit::Put(Arc::new(restored))),
        }
    }

    /// Marks a resource as failed before any API call is made for it.
    fn reject(&mut self, node: &Node, exists: bool, problem: &str) {
        let logical_id = node.declared.logical_id.clone();
        self.stop(&format!("{logical_id} failed: {problem}"));
        self.edits.push(Edit::Event(Event {
            logical_id,
            type_name: node.declared.type_name.clone(),
            status: ResourceStatus::Failed(if exists { Verb::Update } else { Verb::Create }).name(),
            reason: Some(truncate_reason(problem)),
            ..Event::default()
        }));
    }

    /// Returns whether the resource matches its entry in the evaluated template. If not, adds the stack edits that
    /// start creating or updating it.
    fn converge_resource(
        &mut self,
        blueprint: &Blueprint,
        node: &Node,
        existing: Option<&Resource>,
        has_previous: bool,
    ) -> Result<bool, String> {
        let new = blueprint.properties(node, &|id, attribute| self.resolve(id, attribute))?;
        let Some(resource) = existing.filter(|resource| resource.physical.is_some()) else {
            self.create(node, &new, if has_previous { Verb::Update } else { Verb::Create });
            return Ok(false);
        };
        let old: Properties = self.key.open(&resource.properties).map_err(|error| error.to_string())?;
        let (changed, wanted) = (differences(resource, &old, node, &new), with_attributes(resource, node));
        let is_same = changed.is_empty() && resource.tags == self.tags();
        let is_rollback = self.operation.phase == Phase::Rollback;
        // The template of a nested stack can change under the same URL, so a nested stack is part of every update and
        // rollback.
        let is_forced = resource.type_name == nested::TYPE
            && if is_rollback {
                resource.operation == self.operation.id
            } else {
                resource.operation != self.pass()
            };
        if is_same && matches!(resource.status, ResourceStatus::Complete(_)) && !is_forced {
            let is_recorded = wanted == *resource;
            self.edits.extend((!is_recorded).then(|| Edit::Put(Arc::new(wanted))));
            return Ok(is_recorded);
        }
        let updated = Resource {
            properties: self.key.seal(&new),
            tags: self.tags(),
            operation: self.pass(),
            ..wanted.clone()
        };
        if self.operation.skipped.contains(&resource.logical_id) {
            self.report(
                Resource { before: None, ..updated },
                ResourceStatus::Complete(Verb::Update),
                Some("Resource skipped during UpdateRollback"),
            );
        } else if changed.iter().any(|(_, replacement)| *replacement != Replacement::Never) {
            name_conflict(resource, &old, &new, &changed).map_or(Ok(()), Err)?;
            let why =
                if is_rollback || has_previous { RetireReason::Replaced } else { RetireReason::Previous };
            // The new template's UpdateReplacePolicy applies to the old resource.
            self.edits.push(Edit::Put(Arc::new(Resource {
                replace_policy: wanted.replace_policy,
                ..resource.clone()
            })));
            self.edits.push(Edit::Retire(resource.logical_id.clone(), why));
            self.create(node, &new, Verb::Update);
        } else {
            // When retrying a failed update, keep the "before" properties from the first attempt.
            let is_retry = is_same && !matches!(resource.status, ResourceStatus::Complete(_));
            let before = if is_retry {
                resource.before.clone()
            } else {
                Some((resource.properties.clone(), resource.tags.clone()))
            };
            let step = Some(Step { stage: Stage::Configure, started_at: self.now });
            self.report(Resource { before, step, ..updated }, ResourceStatus::InProgress(Verb::Update), None);
        }
        Ok(false)
    }

    fn tags(&self) -> BTreeMap<String, String> {
        self.stack.definition.as_ref().map(|definition| definition.tags.clone()).unwrap_or_default()
    }

    fn create(&mut self, node: &Node, properties: &Properties, verb: Verb) {
        let number = self.entropy.u128();
        let digit = |place: u32| {
            char::from(TOKEN_DIGITS[usize::try_from(number / 36_u128.pow(place) % 36).unwrap_or(0)])
        };
        let status = ResourceStatus::InProgress(verb);
        let resource = Resource {
            logical_id: node.declared.logical_id.clone(),
            type_name: node.declared.type_name.clone(),
            token: (0..TOKEN_LENGTH).map(digit).collect(),
            physical: None,
            properties: self.key.seal(properties),
            tags: self.tags(),
            before: None,
            depends_on: node.depends_on.clone(),
            deletion_policy: policy(node.deletion_policy),
            replace_policy: policy(node.replace_policy),
            operation: self.pass(),
            is_committed: false,
            status,
            reason: None,
            updated_at: self.now,
            step: Some(Step { stage: Stage::Create, started_at: self.now }),
            retired: None,
        };
        self.report(resource, status, (verb == Verb::Update).then_some(REPLACING));
    }
}

/// Returns whether the step in progress on the resource is waiting. It may be waiting for another resource whose step
/// has not started.
pub(super) fn is_waiting(resource: &Resource) -> bool {
    resource.step.is_some_and(|step| step.stage != Stage::Create) && resource.reason.is_some()
}
