//! Plans the next lifecycle step of each machine: join, drain or delete.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_state::autoscaling::view::{host, is_connected, pinned_by, tasks};
use berth_types::autoscaling::Step;
use berth_types::autoscaling::machine::{Cause, Machine, Phase};
use berth_types::core::id::InstanceId;
use berth_types::ecs::capacity_provider::ATTRIBUTE;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::task::DesiredStatus;
use berth_types::host;

use super::Planner;
use super::fleet::Fleet;
use crate::ecs::disruption::{self, Subject};

/// How long a driver's `create` is retried. The limit allows for a driver that takes 15 minutes to restore a snapshot.
const CREATE_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// How long after a drain's deadline a machine is deleted even if its tasks have not stopped. This is the default
/// deregistration delay of 300 s plus the longest stop timeout of 120 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(420);
/// The maximum drain time for the machines of a group that is being deleted.
const FORCED_DRAIN: Duration = Duration::from_secs(60);

impl<'a> Planner<'a> {
    pub(super) fn advance_machines(&mut self, hosts: &host::Tables) {
        let is_joining = |machine: &&Machine| matches!(machine.phase, Phase::Creating | Phase::Running);
        let mut joined: BTreeMap<&str, InstanceId> = BTreeMap::new();
        if self.machines.iter().any(is_joining) {
            joined.extend(hosts.all().filter_map(|host| Some((host.token_id.as_str(), host.instance?))));
        }
        let mut is_replaced = None;
        for machine in self.machines.clone() {
            let instances = machine.join_tokens.iter().filter_map(|token| joined.get(token.as_str()));
            let instance = instances.copied().find(|id| self.view.instance(*id).is_some());
            let step = match (machine.phase, machine.cause()) {
                (Phase::Creating | Phase::Running, _) if instance.is_some() => {
                    instance.map(|instance| Step::Joined { instance, provider: self.provider_name() })
                }
                (Phase::Planned | Phase::Creating | Phase::Running, None) => self.expire(machine),
                (Phase::Planned | Phase::Creating | Phase::Running, Some(_)) => Some(Step::Delete),
                (Phase::Joined, None) => self.reassign(machine),
                (Phase::Joined | Phase::Draining, Some(cause)) => {
                    self.remove(machine, cause, &mut is_replaced)
                }
                (Phase::Draining, None) | (Phase::Deleting, _) => None,
            };
            if let Some(step) = step {
                self.step(machine, step);
            }
        }
    }

    /// Returns a message naming a standalone task on the machine, if managed scaling must wait for that task to end. No
    /// service would replace such a task.
    pub(super) fn standalone_task(&self, machine: &Machine) -> Option<String> {
        let mut running = tasks(self.view, machine).filter(|task| task.desired == DesiredStatus::Running);
        let task = running.find(|task| task.service().is_none()).filter(|_| self.settings.is_scaling)?;
        is_connected(self.view, machine)
            .then(|| format!("Machine {} runs task {}, which belongs to no service.", machine.id, task.id))
    }

    pub(super) fn provider_name(&self) -> Option<String> {
        self.provider.map(|provider| provider.name.clone())
    }

    fn expire(&mut self, machine: &Machine) -> Option<Step> {
        let (limit, what) = match machine.phase {
            Phase::Running => (self.group.tuning.join, "did not join"),
            Phase::Planned | Phase::Creating | Phase::Joined | Phase::Draining | Phase::Deleting => {
                (CREATE_TIMEOUT, "was not created")
            }
        };
        self.is_due_or_wake(machine.since.plus(limit)).then(|| {
            Step::LaunchFailed(format!("Machine {} {what} within {} s.", machine.id, limit.as_secs()))
        })
    }

    /// Returns a step that updates the machine's capacity provider attribute, if it is out of date. If the group has no
    /// capacity provider, the attribute is left to the operator.
    fn reassign(&self, machine: &Machine) -> Option<Step> {
        let provider = self.provider?;
        let assigned = host(self.view, machine)?.custom_attributes.value(ATTRIBUTE);
        (assigned != Some(&provider.name)).then(|| Step::Assign(self.provider_name()))
    }

    fn remove(&mut self, machine: &'a Machine, cause: Cause, is_replaced: &mut Option<bool>) -> Option<Step> {
        let standalone = || self.standalone_task(machine).filter(|_| cause == Cause::ScaleIn);
        if let Some(reason) = pinned_by(self.view, machine, self.now).or_else(standalone) {
            // Something blocks the machine's removal, so cancel the removal if the host is connected. Otherwise wait
            // until it returns or the volumes are released. Even a machine that its driver reports gone may have left
            // a disk, which `delete` would remove.
            return is_connected(self.view, machine).then_some(Step::Keep(reason));
        }
        let Some(instance) = host(self.view, machine).filter(|_| cause != Cause::Gone) else {
            return Some(Step::Delete);
        };
        if machine.phase == Phase::Joined {
            let waits = matches!(cause, Cause::Refresh | Cause::Outdated)
                && !*is_replaced.get_or_insert_with(|| self.may_drain_outdated());
            let tasks = disruption::tasks_on(self.view, instance.id);
            if !self.group.is_deleting
                && let Err(reason) = disruption::permit(self.view, Subject::Tasks(&tasks), self.now)
            {
                self.not_smaller(format!("Machine {} is not drained yet, because {reason}.", machine.id));
                self.is_due_or_wake(self.now.plus(disruption::RECHECK));
                return None;
            }
            return (!waits).then(|| self.drain());
        }
        if instance.status == InstanceStatus::Active {
            return Some(self.drain());
        }
        let is_empty = self.view.tasks_on(instance.id).all(|task| task.is_stopped());
        let deadline = instance.drain.as_ref().and_then(|drain| drain.deadline);
        let limit =
            deadline.unwrap_or_else(|| machine.since.plus(self.group.tuning.drain)).plus(STOP_TIMEOUT);
        (is_empty || !instance.connected || self.is_due_or_wake(limit)).then_some(Step::Delete)
    }

    fn drain(&self) -> Step {
        let time = match (self.settings.drains_instances, self.group.is_deleting) {
            (false, _) => Duration::ZERO,
            (true, true) => self.group.tuning.drain.min(FORCED_DRAIN),
            (true, false) => self.group.tuning.drain,
        };
        Step::Drain { deadline: self.now.plus(time) }
    }

    /// Returns whether outdated machines may be drained. Normally their replacements must be in service first. Draining
    /// may start earlier if the driver has no capacity for replacements and the instance refresh allows it.
    fn may_drain_outdated(&mut self) -> bool {
        if self.group.is_deleting || self.is_stable() {
            return true;
        }
        let refresh = self.view.asg().active_refresh(&self.group.name);
        refresh.is_some_and(|refresh| refresh.min_healthy_percent < 100 && refresh.max_healthy_percent <= 100)
            && !self.machines.iter().any(|machine| machine.is_starting())
            && Fleet::new(self).is_ok_and(|fleet| fleet.is_exhausted())
    }
}
