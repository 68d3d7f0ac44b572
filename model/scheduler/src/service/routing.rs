//! Keeps listener rules pointed at the target group that has the tasks of a service.
//!
//! A service with two target groups runs in one of them at a time. Every rule that forwards to either group is pointed
//! at the group in use, whether or not the service names the rule. The exception is target groups that also have other
//! targets. For those, only the rules that the service names are changed, and only during a deployment.

use berth_proto::ecs::v1 as pb;
use berth_state::elbv2::view::weight::{self, Weights};
use berth_types::ecs::command::AdvanceService;
use berth_types::ecs::service::shifting::ALL;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::{DesiredStatus, Task};

use super::health::Readiness;
use super::inventory::Inventory;
use super::{Planner, advance};

/// The two target groups and the listener rules of one of a service's load balancers.
pub(super) struct TargetGroupPair<'a> {
    pub(super) groups: [&'a str; 2],
    pub(super) production: &'a str,
    pub(super) test: Option<&'a str>,
}

pub(super) fn pair(given: &pb::LoadBalancer) -> Option<TargetGroupPair<'_>> {
    let advanced = given.advanced_configuration.as_ref()?;
    Some(TargetGroupPair {
        groups: [given.target_group_arn(), advanced.alternate_target_group_arn()],
        production: advanced.production_listener_rule(),
        test: advanced.test_listener_rule.as_deref().filter(|arn| !arn.is_empty()),
    })
}

pub(super) fn is_wanted(task: &Task) -> bool {
    task.desired == DesiredStatus::Running && !task.is_stopped()
}

// === impl Planner ===

impl Planner<'_, '_> {
    /// Points listener rules at the target group that has the service's tasks, unless a deployment is shifting traffic.
    /// Returns whether it planned a change.
    pub(super) fn reroute(&mut self, inventory: &Inventory<'_>) -> bool {
        let service = self.service;
        // If the service has no deployment records, this planning pass covers a single deployment or task set, and
        // cannot see the service's other tasks.
        if self.keeps_old() || service.records.deployments.is_empty() {
            return false;
        }

        let mut current = service.spec.load_balancers.clone();
        if service.settings.shifting.is_some() {
            service.restore_pairs(&mut current);
        }
        let revisions =
            service.deployments.iter().filter_map(|deployment| service.records.revisions.get(&deployment.id));
        // Skipped revisions count too: the deployment that named a pair may have been replaced before any of its tasks
        // ran.
        let oldest = service.deployments.iter().skip(1).map(|deployment| deployment.created_at).min();
        let skipped = service
            .records
            .revisions
            .values()
            .filter(|service_revision| oldest.is_some_and(|at| service_revision.created_at > at));
        let deployed =
            revisions.chain(skipped).flat_map(|service_revision| &service_revision.spec.load_balancers);

        for pair in current.iter().chain(deployed).filter_map(pair) {
            let Some(to) = self.destination(&pair, inventory) else { continue };
            let mut weights = Weights::new(self.view);
            let moved = self.route_all(&pair, to, &mut weights);
            if moved == 0 || (self.record().is_none() && self.is_shared(&pair)) {
                continue;
            }

            let name = &service.key.name;
            let group = pair.groups[to];
            let event = format!(
                "(service {name}) moved {moved} listener rules to (target-group {group}), which has its tasks."
            );
            self.push_with_weights(
                weights,
                AdvanceService { events: vec![event.into()], ..advance(service) },
            );
            return true;
        }
        false
    }

    /// Returns the index of the target group that should receive all traffic now, or `None` if neither should.
    fn destination(&self, pair: &TargetGroupPair<'_>, inventory: &Inventory<'_>) -> Option<usize> {
        if self.primary.trouble.halted {
            return self.occupied(pair);
        }

        let service_revision = self.service.records.revisions.get(&self.primary.id)?;
        let own = only(pair.groups.map(|group| service_revision.balancers().any(|(_, own)| own == group)))?;
        let present =
            |at: usize| inventory.live.iter().filter(move |live| self.is_in(live.task, pair.groups[at]));
        let healthy = |at| present(at).filter(|live| live.readiness == Readiness::Healthy).count();
        // In a rolling deployment from one target group to the other, traffic moves once the new group has at least
        // half of the healthy tasks.
        (present(1 - own).next().is_none() || healthy(own) >= healthy(1 - own).max(1)).then_some(own)
    }

    /// If exactly one target group of the pair has targets, and they are all tasks of this service, returns that
    /// group's index.
    pub(super) fn only_occupied(&self, pair: &TargetGroupPair<'_>) -> Option<usize> {
        let occupied = self.occupied(pair)?;
        (!self.is_shared(pair)).then_some(occupied)
    }

    fn occupied(&self, pair: &TargetGroupPair<'_>) -> Option<usize> {
        only(pair.groups.map(|group| {
            let mut tasks = self.view.tasks_of(&self.service.key);
            tasks.any(|task| is_wanted(task) && self.view.is_reachable(task) && self.is_in(task, group))
        }))
    }

    fn is_in(&self, task: &Task, group: &str) -> bool {
        self.service.balancers_of(task).any(|(_, own)| own == group)
    }

    /// Sends all traffic of the target group pair to the group at index `to`. Returns the number of listener rules
    /// changed.
    pub(super) fn route_all(
        &self,
        pair: &TargetGroupPair<'_>,
        to: usize,
        weights: &mut Weights<'_>,
    ) -> usize {
        let share = [0, ALL][to];
        let mut rules = weight::rules_to(self.view, pair.groups);
        rules.retain(|(_, found)| *found != share);
        let rules = self.movable(pair, rules);
        for (arn, _) in &rules {
            weights.set(arn, pair.groups, share);
        }
        rules.len()
    }

    /// Returns the ARNs of the listener rules whose weights a deployment of the service shifts, each with the second
    /// target group's share of the traffic.
    pub(super) fn rules(&self, pair: &TargetGroupPair<'_>) -> Vec<(String, u32)> {
        self.movable(pair, weight::rules_to(self.view, pair.groups))
    }

    fn movable(&self, pair: &TargetGroupPair<'_>, mut rules: Vec<(String, u32)>) -> Vec<(String, u32)> {
        if !rules.is_empty() && self.is_shared(pair) {
            let named = || pair.test.into_iter().chain([pair.production]);
            rules.retain(|(arn, _)| named().any(|named| weight::is_same_rule(self.view, named, arn)));
        }
        rules
    }

    /// Returns whether either target group has manually registered targets, or is used by another service.
    fn is_shared(&self, pair: &TargetGroupPair<'_>) -> bool {
        let mut groups = pair.groups.iter().filter_map(|arn| self.view.elb().group(arn, self.view.scope()));
        let shares = |other: &Service| {
            other.key != self.service.key
                && other.status == ServiceStatus::Active
                && other.target_groups().any(|group| pair.groups.contains(&group))
        };
        groups.any(|group| !group.targets.is_empty()) || self.view.services().any(|other| shares(other))
    }
}

/// Returns the index of the true value if exactly one of the two is true.
fn only([first, second]: [bool; 2]) -> Option<usize> {
    (first != second).then_some(usize::from(second))
}
