//! Says what a host waits for before it can leave a phase of its reboot.

use std::time::Duration;

use berth_state::ingress::view::drain_time;
use berth_state::state::State;
use berth_types::core::time::Timestamp;
use berth_types::ecs::boot::{Cause, Phase, Reboot};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::{DesiredStatus, Task};

use crate::ecs::disruption::{self, Permit, Subject, Surroundings};

/// The time for other planners and for the host's agent to act on a change.
const SETTLE: Duration = Duration::from_secs(3);

pub struct Progress<'a> {
    pub view: &'a State,
    pub host: &'a ContainerInstance,
    pub around: &'a Surroundings<'a>,
    pub has_proxy: bool,
    pub now: Timestamp,
}

impl Progress<'_> {
    pub fn check(&self, reboot: &Reboot) -> Result<Permit, String> {
        let Self { view, host, .. } = *self;
        let tasks = || view.tasks_on(host.id).filter(|task| !task.is_stopped());
        let waits_for = match reboot.phase {
            Phase::Queued => None,
            Phase::Withdrawing => self.clients(reboot),
            Phase::Draining => tasks().find_map(|task| self.move_of(task, reboot)),
            Phase::Stopping => {
                let stopping =
                    tasks().next().map(|task| format!("task {} of {} has not stopped", task.id, task.group));
                stopping.or_else(|| self.clients(reboot).filter(|_| reboot.cause == Cause::Shutdown))
            }
            Phase::Rebooting if reboot.boot_id == host.boot.report.boot_id || !self.has_settled() => {
                self.lock(reboot).or_else(|| Some("it has not come back".to_owned()))
            }
            Phase::Rebooting => None,
            Phase::Starting => self.recovery(reboot),
        };
        match waits_for {
            Some(reason) => Err(reason),
            None if reboot.cause == Cause::Shutdown || reboot.phase >= Phase::Rebooting => {
                Ok(Permit::default())
            }
            // Something else may have failed since the slot was granted.
            None => disruption::permit(view, Subject::Host(host, self.around), self.now),
        }
    }

    /// Returns the lock that keeps a host up although it may reboot.
    pub(super) fn lock(&self, reboot: &Reboot) -> Option<String> {
        let report = &self.host.boot.report;
        let is_up = self.host.has_agent() && !report.is_shutting_down && report.boot_id == reboot.boot_id;
        self.host.boot.lock().filter(|_| is_up)
    }

    /// Returns whether the host is back, and has had time to set up its network.
    pub(super) fn has_settled(&self) -> bool {
        self.host.has_agent()
            && self.now.since(self.host.boot.booted_at.max(self.host.connected_at)) >= SETTLE
    }

    fn clients(&self, reboot: &Reboot) -> Option<String> {
        let (ingress, id) = (&self.view.ingress, self.host.id);
        let has_other_host =
            self.view.instances().any(|it| it.id != id && it.has_agent() && !it.is_withdrawn());
        if !has_other_host || self.around.installation.is_drill() {
            return None;
        }
        if ingress.published.contains(&id) && ingress.chosen != [id] {
            return Some("the ingress program has not withdrawn it".to_owned());
        }
        let waited = self.now.since(reboot.withdrawn_at.max(ingress.published_at));
        (waited < drain_time(self.view)).then(|| "clients may still be sent to it".to_owned())
    }

    fn move_of(&self, task: &Task, reboot: &Reboot) -> Option<String> {
        if task.desired == DesiredStatus::Stopped {
            return Some(format!("task {} of {} has not stopped", task.id, task.group));
        }
        let Some(service) = task.service().and_then(|key| self.view.service(&key)) else {
            return (reboot.cause == Cause::Planned)
                .then(|| format!("one-off task {} has not ended", task.id));
        };
        let stays =
            service.is_daemon() || !task.scheduling.volumes.is_empty() || self.cannot_move(service, reboot);
        (!stays).then(|| format!("service {} has no healthy replacement for its task", service.key.name))
    }

    /// Returns whether no replacement can be expected, as on the only host that suits the service.
    fn cannot_move(&self, service: &Service, reboot: &Reboot) -> bool {
        let desired = service.desired_count;
        let is_stuck = (service.refused.is_some() && !(self.around.is_room_coming)(self.view, service))
            || service.primary().is_some_and(|primary| primary.trouble.halted)
            || (service.bounds.floor(desired) >= desired && service.bounds.ceiling(desired) <= desired);
        let mut others =
            self.view.tasks_of(&service.key).filter(|it| it.instance != self.host.id && it.is_placed());
        let is_starting = |task: &Task| {
            task.created_at >= reboot.since
                && task.desired == DesiredStatus::Running
                && !disruption::is_reliable(self.view, task, self.now)
        };
        is_stuck && self.now.since(reboot.since) >= SETTLE && !others.any(|task| is_starting(task))
    }

    fn recovery(&self, reboot: &Reboot) -> Option<String> {
        let Self { view, host, now, .. } = *self;
        if !host.has_agent() || (reboot.had_proxy && !self.has_proxy) {
            return Some("its agent or its proxy is not connected".to_owned());
        }
        if let Some(fault) = host.health.fault_messages().first() {
            return Some(format!("it is impaired: {fault}"));
        }
        if let Some(address) =
            self.around.unready_controller.as_ref().filter(|_| reboot.cause == Cause::Planned)
        {
            return Some(format!("the controller at {address} is down or catching up"));
        }
        // Tasks with volumes do not return to a host that the operator has drained.
        let services =
            reboot.services.iter().filter_map(|key| view.service(key)).filter(|_| host.takes_tasks());
        let mut active = services.filter(|service| service.status == ServiceStatus::Active);
        if let Some(service) = active.find(|service| !disruption::is_complete(view, service, now)) {
            return Some(format!("service {} is not healthy", service.key.name));
        }
        // A load balancer would have no host left if the next were withdrawn before it has noticed this one.
        let noticed = Duration::from_secs(view.ingress.settings.trusted.drain_seconds.into()).max(SETTLE);
        (now.since(reboot.since) < noticed).then(|| "clients are not sent to it yet".to_owned())
    }
}
