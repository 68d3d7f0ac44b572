//! The operating system of a simulated host, which reboots when the controllers release it.

use std::time::Duration;

use berth_proto::agent::v1 as pb;
use tokio::time::sleep;

use super::{Agent, Host, Up};

/// Long enough for the host to be declared lost.
const BOOT_TIME: Duration = Duration::from_secs(14);

#[derive(Default)]
pub(super) struct System {
    report: pb::BootReport,
    reboots: usize,
    pub(super) is_released: bool,
}

impl Agent {
    pub(crate) fn reboots(&self) -> usize {
        self.host.borrow().system.reboots
    }

    pub(crate) fn is_down(&self) -> bool {
        self.host.borrow().system.is_released
    }

    pub(crate) fn require_reboot(&self) {
        self.host.borrow_mut().system.report.is_reboot_required = true;
    }

    /// An empty text releases the lock.
    pub(crate) fn set_lock(&self, holder: &str) {
        holder.clone_into(&mut self.host.borrow_mut().system.report.blocked_by);
    }

    /// Acts as if somebody had typed `reboot` on the host.
    pub(crate) fn shut_down(&self) {
        self.host.borrow_mut().system.report.is_shutting_down = true;
    }

    pub(super) async fn reboot_if_released(&self) {
        if !self.is_down() {
            return;
        }
        tracing::info!(host = self.hello.host_name, "a host goes down");
        let has_tasks = self.host.borrow().tasks.values().any(|(_, task)| task.last_status == "RUNNING");
        assert!(!has_tasks, "{} was released before its tasks had stopped", self.hello.host_name);
        sleep(BOOT_TIME).await;
        let reboots = self.reboots() + 1;
        self.host.borrow_mut().system = System { reboots, ..System::default() };
    }
}

impl Host {
    pub(super) fn report_boot(&self) {
        let System { report, reboots, .. } = &self.system;
        self.send(Up::Boot(pb::BootReport {
            boot_id: reboots.to_string(),
            can_reboot: true,
            ..report.clone()
        }));
    }
}

impl System {
    pub(super) fn obey(&mut self, orders: &pb::HostOrders) {
        self.is_released = orders.released_boot_id == self.reboots.to_string();
    }
}
