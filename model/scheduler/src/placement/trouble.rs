//! Keeps tasks away from hosts that have a fault, and from hosts on which their service has just failed to start.
//!
//! A host that fails fast stays the emptiest, so without this every strategy would choose it again.

use berth_state::ecs::view::fault::{can_host, uses_network};
use berth_types::ecs::instance_health::{FaultKind, Impairment};
use berth_types::ecs::placement::rejection::Reason;
use berth_types::ecs::service::{Service, ServiceAction};
use berth_types::ecs::task::StopCode;

use super::Placer;

/// Returns whether the reason only advises against an instance, so that a caller who names the instance overrules it.
pub(super) fn is_advice(reason: &Reason) -> bool {
    matches!(reason, Reason::Impaired(Impairment::Fault(FaultKind::Network | FaultKind::Starts)))
}

// === impl Placer ===

impl Placer<'_> {
    /// Excludes the hosts with a fault of the network or of starts, provided that a host without one suits the task. If
    /// none does, the check is as likely to be wrong as all hosts are, and trying is better than waiting.
    pub(super) fn avoid_faults(&mut self, service: Option<&Service>) {
        let hosts = || self.candidates.iter().map(|candidate| candidate.instance);
        let key = service.map(|service| &service.key);
        if hosts().all(|host| host.health.deterrent(true, key).is_none()) {
            return;
        }

        let uses_network = uses_network(self.request.facts, service);
        let has_sound_host = hosts().any(|host| {
            host.takes_tasks()
                && host.health.deterrent(uses_network, key).is_none()
                && can_host(self.request.view, &self.conditions, host)
        });
        if has_sound_host {
            self.conditions.reject_faulty_hosts(uses_network, key);
        }
    }

    /// Ranks last the hosts on which a task of the service's primary deployment has failed to start since the service
    /// was last steady. If the task definition is at fault, all hosts soon rank alike again.
    pub(super) fn avoid_failed_starts(&mut self, service: &Service) {
        let Some(primary) = service.primary() else { return };
        let steady =
            service.events.iter().rev().find(|event| event.action == Some(ServiceAction::SteadyState));
        let since = steady.map(|event| event.created_at);

        let view = self.request.view;
        for task in view.tasks_of(&service.key) {
            if task.observed.stop.as_ref().is_some_and(|stop| stop.code == StopCode::TaskFailedToStart)
                && task.deployment() == Some(primary.id)
                && Some(task.created_at) >= since
                && let Some(at) = self.find(task.instance)
            {
                self.candidates[at].has_failed = true;
            }
        }
    }
}
