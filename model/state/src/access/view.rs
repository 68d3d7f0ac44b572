//! Read-only queries on how strictly IAM policies are enforced.

use std::collections::BTreeSet;

use berth_types::access::grace::Grace;
use berth_types::access::{LEVEL, Mode, Restriction, role_name};
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::{Owner, Task};
use berth_types::iam::Role;

use crate::state::{Installation, State};

/// Returns when a task's service revision or task set was created, so that a replacement task and an automatic rollback
/// count as old as the original. For other tasks, it is their own creation time.
fn deployed_at(task: &Task, view: &State) -> Timestamp {
    let service = task.service().and_then(|key| view.service(&key));
    let Some((service, id)) = service.zip(task.deployment()) else { return task.created_at };
    let live = service.deployments.iter().chain(service.task_sets.iter().map(|set| &set.deployment));
    let recorded = service.records.revisions.get(&id).map(|it| it.created_at);
    live.filter(|it| it.id == id).map(|it| it.created_at).chain(recorded).fold(task.created_at, Ord::min)
}

// === impl State ===

impl State {
    /// Returns the state of the grace period.
    pub fn grace(&self) -> Grace {
        self.grace
    }

    /// Returns whether a task keeps the earlier rules. For scheduled and other standalone tasks, the next deployment is
    /// the next revision of their task definition.
    pub fn is_covered_by(&self, grace: Grace, task: &Task) -> bool {
        if !matches!(grace, Grace::Since(_)) {
            return grace.is_pending();
        }
        let definition =
            self.task_definition(&task.definition).filter(|_| matches!(task.owner, Owner::Standalone));
        grace.covers_time(deployed_at(task, self))
            || definition.is_some_and(|it| grace.covers_time(it.registered_at))
    }
}

// === impl Installation ===

impl Installation {
    /// Returns whether hardening that Berth does not provide is stored without effect.
    pub fn ignores_hardening(&self) -> bool {
        self.access.ignores_hardening
    }

    /// Fails with `rejection` unless hardening that Berth does not provide is stored without effect.
    pub fn allow_hardening(
        &self,
        mut rejection: berth_types::core::error::ApiError,
    ) -> Result<(), berth_types::core::error::ApiError> {
        rejection.message.push_str(" After `berth stack hardening ignore`, it is stored without effect.");
        if self.access.ignores_hardening { Ok(()) } else { Err(rejection) }
    }

    /// Returns whether strict mode is on, in which a role without a policy has no permissions.
    pub fn is_strict(&self) -> bool {
        self.access.is_strict
    }

    /// Returns how the calls of the named role are authorised.
    pub fn role_mode(&self, name: &str) -> Mode {
        if self.is_audited(name) { Mode::Audit } else { self.enforced_mode(name) }
    }

    /// Returns how the calls of the named role are authorised when it is not in audit mode.
    pub fn enforced_mode(&self, name: &str) -> Mode {
        let has_policies = self.role(name).is_some_and(Role::has_policies);
        if has_policies || self.access.is_strict { Mode::Enforced } else { Mode::Unrestricted }
    }

    /// Returns why the named role gives a task no default rights. Without a task, it answers for a new deployment.
    pub fn restriction(&self, name: &str, task: Option<&Task>, home: &State) -> Option<Restriction> {
        self.access.restricted.get(name).copied().filter(|restriction| match restriction {
            Restriction::Passed(at) => task.is_none_or(|task| deployed_at(task, home) >= *at),
            Restriction::PolicyRemoved => true,
        })
    }

    /// The names of all roles: those in IAM, and those that task definitions and running tasks refer to.
    pub fn role_names(&self) -> BTreeSet<&str> {
        let regions = || self.every_region();
        let definitions = regions().flat_map(State::task_definitions).map(|it| &it.definition);
        let defined = definitions.flat_map(|it| [it.task_role_arn(), it.execution_role_arn()]);
        let tasks = regions().flat_map(State::tasks).filter(|task| !task.is_stopped());
        let overrides = tasks.filter_map(|task| task.overrides.as_deref());
        let overridden = overrides.flat_map(|it| [it.task_role_arn(), it.execution_role_arn()]);
        let referred = defined.chain(overridden).filter(|role| !role.is_empty()).map(role_name);
        self.roles().map(|role| role.name.as_str()).chain(referred).collect()
    }

    /// The names of the roles in audit mode.
    pub fn audited_roles(&self) -> Vec<&str> {
        if self.level < LEVEL {
            return self.role_names().into_iter().collect();
        }
        self.access.audited.keys().map(String::as_str).filter(|name| self.is_audited(name)).collect()
    }

    fn is_audited(&self, name: &str) -> bool {
        let role = self.role(name);
        self.level < LEVEL
            || match self.access.audited.get(name) {
                None => false,
                Some(Some(id)) => role.is_some_and(|role| role.id == *id),
                // The role did not exist when audit mode (which suspends policy enforcement) began. If a user has since
                // created the role with a policy, assume that the policy is meant to be enforced.
                Some(None) => !role.is_some_and(Role::has_policies),
            }
    }
}
