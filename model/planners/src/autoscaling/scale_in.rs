//! Scale-in: chooses the machines to remove when a group is larger than desired, and decides when managed scaling
//! removes idle machines.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;
use std::time::Duration;

use berth_state::autoscaling::view::{host, is_daemon, is_protected, pinned_by};
use berth_types::autoscaling::Command;
use berth_types::autoscaling::group::TerminationPolicy;
use berth_types::autoscaling::machine::{Cause, Machine, Phase};
use berth_types::core::time::Timestamp;

use super::fleet::describe_backoff;
use super::{Planner, count};

/// For this long after a restore from backup, managed scaling does not remove machines that predate the restore. A
/// machine that appears idle may hold a volume that is missing from the backup.
const AFTER_RESTORE: Duration = Duration::from_secs(24 * 3600);

impl<'a> Planner<'a> {
    pub(super) fn empty_group(&mut self) {
        if self.machines.is_empty() {
            return self.change(Command::RemoveGroup(self.group.name.clone()));
        }
        let mut free = Vec::new();
        for machine in self.active().collect::<Vec<_>>() {
            match pinned_by(self.view, machine, self.now) {
                Some(reason) => self.not_smaller(reason),
                None => free.push(machine),
            }
        }
        self.not_larger("It is being deleted.".to_owned());
        self.retire(&free, false, Cause::Requested, "Its group is being deleted.".to_owned());
    }

    pub(super) fn scale_in(&mut self, template: Option<&(String, u32)>) {
        let (group, active) = (self.group, count(self.active().count()));
        for machine in self.machines.clone().into_iter().filter(|machine| !machine.is_active()) {
            let reason = pinned_by(self.view, machine, self.now);
            self.not_smaller(reason.unwrap_or_else(|| format!("Machine {} is being removed.", machine.id)));
        }
        if let Some(reason) = self.scale_in_blocker(active) {
            return self.not_smaller(reason);
        }
        if active > group.desired {
            let free = self.removable(self.active().collect());
            let chosen = self.choose(free, active - group.desired, template);
            // The desired capacity has already been lowered, so pass `is_replaced = true` to avoid lowering it again.
            return self.retire(&chosen, true, Cause::ScaleIn, self.status.cause.clone());
        }
        if !self.settings.is_scaling {
            return self.not_smaller(format!(
                "Its desired capacity is {}, and it has no managed scaling.",
                group.desired
            ));
        }
        let is_open =
            |machine: &&Machine| machine.cause() == Some(Cause::ScaleIn) && machine.failed_calls == 0;
        if self.machines.iter().any(is_open) || active < group.desired {
            return;
        }
        if self.view.asg().active_refresh(&group.name).is_some() {
            return self.not_smaller("An instance refresh is in progress.".to_owned());
        }
        self.remove_idle(active, template);
    }

    /// Returns the machines that scale-in may remove. Records in the group's `Explanation` why the other machines must
    /// stay.
    pub(super) fn removable(&mut self, machines: Vec<&'a Machine>) -> Vec<&'a Machine> {
        let mut free = Vec::new();
        for machine in machines {
            let is_protected = machine.phase == Phase::Joined && is_protected(self.view, machine);
            let protected =
                || is_protected.then(|| format!("Machine {} is protected from scale-in.", machine.id));
            let pinned = pinned_by(self.view, machine, self.now);
            match pinned.or_else(protected).or_else(|| self.standalone_task(machine)) {
                Some(reason) => self.not_smaller(reason),
                None => free.push(machine),
            }
        }
        free
    }

    /// Returns whether a machine has been in service long enough for managed scaling to remove it. If not, records the
    /// reason in the group's `Explanation`.
    pub(super) fn has_settled(&mut self, machine: &Machine) -> bool {
        let Some(joined_at) = machine.joined_at else { return false };
        let restored_at = self.view.restored_at().filter(|at| *at >= joined_at);
        if restored_at.is_some_and(|at| !self.is_due_or_wake(at.plus(AFTER_RESTORE))) {
            let id = &machine.id;
            self.not_smaller(format!(
                "Machine {id} may hold data that is newer than the restored backup. It stays for a day."
            ));
            return false;
        }
        let at = joined_at.plus(self.group.tuning.settle);
        let has_settled = self.is_due_or_wake(at);
        if !has_settled {
            let seconds = at.since(self.now).as_secs();
            self.not_smaller(format!(
                "Machine {} is new, and is left alone for another {seconds} s.",
                machine.id
            ));
        }
        has_settled
    }

    fn scale_in_blocker(&mut self, active: u32) -> Option<String> {
        if active <= self.group.min {
            return Some(format!("It is at its minimum size of {}.", self.group.min));
        }
        if self.group.is_suspended("Terminate") {
            return Some("The process Terminate is suspended.".to_owned());
        }
        let backoff = self.status.delete_backoff.as_ref().filter(|backoff| backoff.is_active_at(self.now))?;
        backoff.until.into_iter().for_each(|at| self.plan.wake_at(at));
        Some(describe_backoff(backoff, self.now))
    }

    fn remove_idle(&mut self, active: u32, template: Option<&(String, u32)>) {
        let idle = self.settings.scale_in_after.unwrap_or(self.group.tuning.idle);
        if idle == Duration::MAX {
            return self.not_smaller("Its capacity provider does not scale in.".to_owned());
        }
        let empty: Vec<&Machine> = self.active().filter(|it| !self.busy.contains(it.id.as_str())).collect();
        if empty.is_empty() {
            return self.consolidate();
        }
        let surplus = active.saturating_sub(self.target().max(self.group.min));
        if surplus == 0 {
            return self.not_smaller(format!(
                "Tasks need {} of its machines, and the target capacity is {} %.",
                self.explanation.needed, self.settings.target_percent
            ));
        }
        let mut due = Vec::new();
        for machine in self.removable(empty) {
            if !self.has_settled(machine) {
                continue;
            }
            let at = self.empty_since(machine).plus(idle);
            if self.is_due_or_wake(at) {
                due.push(machine);
            } else {
                let seconds = at.since(self.now).as_secs();
                self.not_smaller(format!(
                    "Machine {} is empty, and will be removed in {seconds} s.",
                    machine.id
                ));
            }
        }
        let chosen = self.choose(due, surplus, template);
        self.retire(&chosen, false, Cause::ScaleIn, format!("It had no tasks for {} s.", idle.as_secs()));
    }

    fn empty_since(&self, machine: &Machine) -> Timestamp {
        let tasks = machine.instance.into_iter().flat_map(|instance| self.view.tasks_on(instance));
        let stops =
            tasks.filter(|task| !is_daemon(self.view, task)).filter_map(|task| task.observed.stopped_at);
        // Ignore stop times more than a minute in the future, because a host's clock may be ahead.
        stops.filter(|at| *at <= self.now.plus(Duration::from_secs(60))).fold(machine.since, Timestamp::max)
    }

    /// Chooses the machines to remove: first those not in service, then empty machines if the group uses managed
    /// scaling, then those in the zone with the most machines.
    fn choose(
        &self,
        mut free: Vec<&'a Machine>,
        surplus: u32,
        template: Option<&(String, u32)>,
    ) -> Vec<&'a Machine> {
        let mut zones: BTreeMap<&str, u32> = BTreeMap::new();
        for machine in self.active() {
            *zones.entry(&machine.spec.zone).or_default() += 1;
        }
        free.sort_by(|one, other| self.by_policy(one, other, template));
        let rank = |machine: &Machine| {
            let serves = host(self.view, machine).is_some_and(|instance| instance.takes_tasks());
            (serves, self.settings.is_scaling && self.busy.contains(machine.id.as_str()))
        };
        let mut free: Vec<_> = free.into_iter().map(|machine| (rank(machine), machine)).collect();
        let mut chosen = Vec::new();
        while count(chosen.len()) < surplus {
            let key = |at: &usize| (free[*at].0, Reverse(zones.get(free[*at].1.spec.zone.as_str()).copied()));
            let Some(at) = (0..free.len()).min_by_key(key) else { break };
            let (_, machine) = free.remove(at);
            zones.entry(&machine.spec.zone).and_modify(|machines| *machines -= 1);
            chosen.push(machine);
        }
        chosen
    }

    fn by_policy(&self, one: &Machine, other: &Machine, template: Option<&(String, u32)>) -> Ordering {
        let is_current = |machine: &Machine| machine.spec.template.as_ref() == template;
        let by_template =
            is_current(one).cmp(&is_current(other)).then(one.spec.template.cmp(&other.spec.template));
        let by = |policy: &TerminationPolicy| match policy {
            TerminationPolicy::Oldest => one.created_at.cmp(&other.created_at),
            TerminationPolicy::Newest => other.created_at.cmp(&one.created_at),
            TerminationPolicy::OldestTemplate => by_template,
        };
        let tasks =
            |machine: &Machine| host(self.view, machine).map(|it| it.running_count + it.pending_count);
        let by_policies = self.group.termination.iter().map(by).fold(Ordering::Equal, Ordering::then);
        by_policies.then(by_template).then_with(|| tasks(one).cmp(&tasks(other)))
    }
}
