//! The order of a release. It is a pure function, so a dry run, a release and a test get the same plan.
//!
//! 1. **Prepare** everything that can fail without harm, and check the images and secrets of all services.
//! 2. **Migrate.** Only what a migration depends on changes before it.
//! 3. **Add** the new services, and **switch** the others to their new versions, each after its dependencies.
//! 4. **Remove** what is left over, once the new versions serve.
//!
//! Something goes earlier only if its successor needs its port, its volume, its name or its room: see [`handover`].

use std::collections::{BTreeMap, BTreeSet};

use berth_client::Failure;
use berth_client::deploy::{Kind, Resource};
use berth_proto::admin::v1::{ProjectService, ReleaseStep, ServiceGoal};

use self::handover::Handover;
use crate::compare::{self, Changes};
use crate::desired::{Desired, Requested as _};
use crate::journal::Progress;
use crate::observe::Observed;
use crate::step::{Deploy, Phase, Step};
use crate::{secret, service};

mod handover;
mod prepare;

#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub changes: Changes,
    pub steps: Vec<(Phase, Step)>,
}

struct Planner<'a> {
    desired: &'a Desired,
    observed: &'a Observed,
    changes: Changes,
    /// The services that the release changes or deletes, and those of them that it has changed already.
    progress: Progress,
    services: BTreeMap<&'a str, &'a ProjectService>,
    goals: BTreeMap<String, ServiceGoal>,
    handover: Handover<'a>,
    /// The secrets and networks that running services use, and that therefore change as late as they can.
    updates: Vec<Step>,
    visited: BTreeSet<&'a str>,
    awaited: BTreeSet<(String, ServiceGoal, bool)>,
    phase: Phase,
    steps: Vec<(Phase, Step)>,
}

/// After an interruption, `progress` limits the plan to the services of the first one. Otherwise it would also undo what
/// other calls have changed since.
pub(crate) fn of(
    desired: &Desired,
    observed: &Observed,
    progress: Option<&Progress>,
) -> Result<Plan, Failure> {
    let changes = compare::of(desired, observed)?;
    let mut planner = Planner::new(desired, observed, changes, progress);
    planner.prepare();
    planner.make_room();
    planner.migrate();
    planner.add_and_switch();
    planner.remove();
    Ok(Plan { changes: planner.changes, steps: planner.steps })
}

// === impl Plan ===

impl Plan {
    pub fn to_messages(&self) -> Vec<ReleaseStep> {
        self.steps.iter().map(|(phase, step)| step.to_message(*phase)).collect()
    }

    /// Returns whether something is removed after the new versions have been deployed.
    pub fn removes(&self) -> bool {
        self.steps.iter().any(|(phase, _)| *phase == Phase::Remove)
    }

    /// Returns the services that are deleted last, and that keep their room until then.
    pub fn late_deletions(&self) -> impl Iterator<Item = &String> {
        self.steps.iter().filter_map(|step| match step {
            (Phase::Remove, Step::Delete { service }) => Some(service),
            _ => None,
        })
    }
}

// === impl Planner ===

impl<'a> Planner<'a> {
    fn new(
        desired: &'a Desired,
        observed: &'a Observed,
        changes: Changes,
        progress: Option<&Progress>,
    ) -> Self {
        let progress = progress.cloned().unwrap_or_else(|| changes.progress());
        Self {
            desired,
            observed,
            handover: Handover::new(desired, observed, &changes, &progress.due),
            changes,
            progress,
            services: desired.content.services.iter().map(|service| (service.name(), service)).collect(),
            goals: desired
                .goals()
                .into_iter()
                .map(|service| (service.name.clone(), service.goal()))
                .collect(),
            updates: Vec::new(),
            visited: BTreeSet::new(),
            awaited: BTreeSet::new(),
            phase: Phase::Prepare,
            steps: Vec::new(),
        }
    }

    /// Deletes the leaving services at once if a new task has found no room beside them.
    fn make_room(&mut self) {
        let lacks_room = |name: &String| self.observed.facts.get(name).is_some_and(|facts| facts.lacks_room);
        if self.progress.deployed.iter().any(lacks_room) {
            self.phase = Phase::Switch;
            for service in self.handover.leaving() {
                self.delete(service);
            }
        }
    }

    /// Jobs come first, because a service's new version starts as soon as its own release command has succeeded.
    fn migrate(&mut self) {
        if self.desired.is_rollback || self.due().next().is_none() {
            return;
        }
        self.phase = Phase::Migrate;
        for job in self.desired.migration_jobs() {
            self.deploy_after_dependencies(job);
            if self.is_due(job) || !self.observed.has_completed(job.name()) {
                let is_optional = self.goals.get(job.name()) == Some(&ServiceGoal::Unspecified);
                self.wait(job.name(), ServiceGoal::Completed, is_optional);
            }
        }
        let commands: Vec<_> = self.due().filter(|service| self.has_release_command(service)).collect();
        for service in commands {
            self.deploy_after_dependencies(service);
        }
    }

    fn add_and_switch(&mut self) {
        self.phase = Phase::Switch;
        for update in std::mem::take(&mut self.updates) {
            self.push(update);
        }
        let mut services: Vec<_> = self.due().collect();
        // A service that takes over a domain comes before the one that gives it up, so that one of them always serves it.
        services.sort_by_key(|service| (!self.handover.takes_domain(service), !self.is_new(service)));
        for service in services {
            self.deploy_after_dependencies(service);
            self.move_domains_to(service);
        }
    }

    fn remove(&mut self) {
        self.phase = Phase::Remove;
        let removals = self.handover.leftovers();
        if removals.is_empty() {
            return;
        }
        for service in self.due().collect::<Vec<_>>() {
            self.wait_until_serving(service.name());
        }
        for removal in removals {
            self.push(removal);
        }
    }

    fn deploy_after_dependencies(&mut self, service: &'a ProjectService) {
        if !self.visited.insert(service.name()) {
            return;
        }
        for dependency in &service.depends_on {
            if let Some(needed) = self.services.get(dependency.service.as_str()) {
                self.deploy_after_dependencies(needed);
            }
        }
        if !self.is_due(service) {
            return;
        }
        if !self.progress.deployed.contains(service.name()) {
            self.deploy(service);
        }
        if !self.desired.is_rollback && self.has_release_command(service) {
            self.push(Step::AwaitReleaseCommand { service: service.name().to_owned() });
        }
    }

    fn deploy(&mut self, service: &'a ProjectService) {
        let name = service.name();
        if self.phase != Phase::Migrate {
            self.phase = if self.is_new(service) { Phase::Add } else { Phase::Switch };
        }
        // A rollback leaves out jobs, and the services that it does not undo.
        let dependencies = service
            .depends_on
            .iter()
            .filter(|dependency| self.services.contains_key(dependency.service.as_str()));
        for dependency in dependencies.collect::<Vec<_>>() {
            self.wait(&dependency.service, dependency.goal(), dependency.is_optional);
        }
        self.update_what_it_uses(service);
        self.take_over(service);
        let withheld_domains = self.handover.withheld_domains(service);
        let loses_all_domains = service.domains.is_empty() && self.handover.gives_up_domain(name);
        let mut fellows = self.changes.fellow_writers(name);
        fellows.extend(self.handover.leaving_fellows(name));
        self.push(Step::Deploy(Deploy {
            service: name.to_owned(),
            rollout: self.changes.rollout(name, &self.progress.forced),
            fellows,
            defers_routing: loses_all_domains || !withheld_domains.is_empty(),
            withheld_domains,
        }));
    }

    fn update_what_it_uses(&mut self, service: &ProjectService) {
        if self.updates.is_empty() {
            return;
        }
        let containers = self.changes.layout(service.name()).containers;
        let (used, later) = std::mem::take(&mut self.updates).into_iter().partition(|update| match update {
            Step::UpdateSecret { name } => secret::is_used(&containers, name),
            Step::PutNetwork { group } => service::joins(service, group),
            _ => false,
        });
        self.updates = later;
        for update in used {
            self.push(update);
        }
    }

    /// Frees what a service cannot share with its predecessor.
    fn take_over(&mut self, successor: &'a ProjectService) {
        let before = self.steps.len();
        for holder in self.handover.holders_of_what_it_needs(successor.name()) {
            if let Some(changed) = self.services.get(holder) {
                self.deploy_after_dependencies(changed);
            } else {
                self.delete(holder);
                self.push(Step::AwaitStop { service: holder.to_owned() });
            }
        }
        for step in self.handover.free_ports_for(successor) {
            self.push(step);
        }
        if self.steps.len() > before {
            self.changes.fragile.insert(successor.name().to_owned());
        }
    }

    fn move_domains_to(&mut self, service: &ProjectService) {
        for step in self.handover.move_domains_to(service) {
            self.wait_until_serving(service.name());
            self.changes.fragile.insert(service.name().to_owned());
            self.push(step);
        }
    }

    fn delete(&mut self, service: &str) {
        if self.handover.forget(service) {
            self.push(Step::Delete { service: service.to_owned() });
        }
    }

    fn wait_until_serving(&mut self, service: &str) {
        match self.goals.get(service).copied() {
            None | Some(ServiceGoal::Unspecified) => {}
            Some(ServiceGoal::Healthy) => {
                self.wait(service, ServiceGoal::Healthy, false);
                self.wait(service, ServiceGoal::Stable, false);
            }
            Some(goal) => self.wait(service, goal, false),
        }
    }

    fn wait(&mut self, service: &str, goal: ServiceGoal, is_optional: bool) {
        let is_met = self.awaited.contains(&(service.to_owned(), goal, false));
        if !is_met && self.awaited.insert((service.to_owned(), goal, is_optional)) {
            self.push(Step::Await { service: service.to_owned(), goal, is_optional });
        }
    }

    fn push(&mut self, step: Step) {
        self.steps.push((self.phase, step));
    }

    /// Returns the services that the release creates or updates, in the order of their file.
    fn due(&self) -> impl Iterator<Item = &'a ProjectService> {
        self.desired.content.services.iter().filter(|service| self.is_due(service))
    }

    fn is_due(&self, service: &ProjectService) -> bool {
        self.progress.due.contains(service.name()) && !self.desired.is_one_off(service)
    }

    fn is_new(&self, service: &ProjectService) -> bool {
        self.changes.kind(Resource::Service, service.name()) == Some(Kind::New)
    }

    fn has_release_command(&self, service: &ProjectService) -> bool {
        service::has_release_command(service, self.observed.services.get(service.name()))
    }
}

#[cfg(test)]
mod tests;
