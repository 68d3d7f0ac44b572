//! What happens around the scheduler in a real controller: reboots, findings, and connections that keep a task draining.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_planners::ecs::disruption::Surroundings;
use berth_proto::agent::v1::BootReport;
use berth_state::command::Command;
use berth_state::ecs::view::heir;
use berth_state::reboot::view::{advance, record};
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::ecs::boot::{Cause, Phase, Reboot};
use berth_types::elbv2::{TaskTargetStatus, TaskTargetStatusUpdate};

use crate::world::World;

const BOOT_TIME: Duration = Duration::from_secs(20);

/// Shorter than the default of five minutes, which would outlast a run.
const DEREGISTRATION_DELAY: Duration = Duration::from_secs(45);

impl World {
    pub(crate) fn request_reboot(&mut self, host: u128) {
        self.report_boot(InstanceId::new(host));
        let host = self.state.instance(InstanceId::new(host)).expect("the host exists");
        if host.boot.reboot.is_none() {
            let reboot = Reboot::queued(&host.boot, Cause::Planned, self.now);
            self.must_apply(advance(host, Some(reboot), None));
        }
    }

    pub(crate) fn report_finding(&mut self, task: TaskId) {
        self.state.consider_quarantine(self.now, task, 8, "f1", "Execution:Runtime/NewBinaryExecuted");
        let service = self.state.task(task).and_then(|task| task.service());
        service.into_iter().for_each(|key| self.wake(key, self.now));
    }

    pub(crate) fn hosts_in(&self, zone: &str) -> Vec<u128> {
        self.agents.values().filter(|host| host.offer.zone() == zone).map(|host| host.id().number()).collect()
    }

    pub(crate) fn plan_reboots(&mut self) {
        if !berth_planners::reboot::has_work(&self.state) {
            return;
        }
        let around = Surroundings {
            is_room_coming: berth_scheduler::room::is_coming,
            ..Surroundings::new(&self.state, &[])
        };
        for command in berth_planners::reboot::plan(&around, &BTreeSet::new(), self.now).commands {
            let _ = self.propose(command);
        }
        let released = self.state.instances().filter(|host| host.boot.phase() == Some(Phase::Rebooting));
        for host in Vec::from_iter(released.cloned()) {
            let reboot = host.boot.reboot.as_ref().expect("the host is being rebooted");
            if reboot.since == self.now {
                self.cut_power(host.id.number(), BOOT_TIME.as_secs());
            } else if self.is_connected(host.id) && reboot.boot_id == host.boot.report.boot_id {
                self.report_boot(host.id);
            }
        }
    }

    /// Plays the load balancers of the services whose clients never close their connections.
    pub(crate) fn plan_connections(&mut self) {
        let mut updates = Vec::new();
        for task in self.with_open_connections.iter().flat_map(|key| self.state.tasks_of(key)) {
            let delay = heir::longest_drain(&self.state, task, DEREGISTRATION_DELAY);
            let is_overdue = task.stop.as_ref().is_some_and(|stop| self.now.since(stop.at) >= delay);
            if task.is_running() && task.standing.is_none() {
                updates.push(TaskTargetStatusUpdate { task: task.id, standing: TaskTargetStatus::Healthy });
            } else if task.is_draining_traffic() && is_overdue {
                updates.push(TaskTargetStatusUpdate { task: task.id, standing: TaskTargetStatus::Released });
            }
        }
        if !updates.is_empty() {
            self.must_apply(Command::NoteStandings(updates));
        }
    }

    fn report_boot(&mut self, id: InstanceId) {
        let report =
            BootReport { boot_id: self.revision.to_string(), can_reboot: true, ..Default::default() };
        let host = self.state.instance(id).expect("the host exists");
        record(host, &report, self.policy.level).into_iter().for_each(|command| self.must_apply(command));
    }
}
