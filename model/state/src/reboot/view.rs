//! What agents and controllers tell each other about reboots, and the commands for it.

use berth_proto::agent::v1::{BootReport, HostOrders};
use berth_types::core::wire::Wire;
use berth_types::ecs::boot::{Cause, LOCK_LEVEL, Phase, Reboot};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::limits::FAULT_MESSAGE_BYTES;
use berth_types::reboot::Action;

use crate::command::Command;
use crate::state::{Installation, State};

/// Returns the command that stores an agent's report, unless that is stored already.
pub fn record(host: &ContainerInstance, report: &BootReport, level: u32) -> Option<Command> {
    let bounded =
        |text: &str| text[..text.floor_char_boundary(FAULT_MESSAGE_BYTES)].replace(char::is_control, " ");
    let report = BootReport {
        boot_id: bounded(&report.boot_id),
        error: bounded(&report.error),
        blocked_by: bounded(if level < LOCK_LEVEL { "" } else { &report.blocked_by }),
        ..*report
    };
    (report != *host.boot.report).then(|| command(host, Action::Report(Wire::new(report))))
}

pub fn orders(view: &State, host: &ContainerInstance, is_drill: bool) -> HostOrders {
    let released = host.boot.reboot.as_ref().filter(|reboot| {
        reboot.phase == Phase::Rebooting
            && (reboot.cause != Cause::Shutdown || host.boot.report.is_shutting_down)
    });
    HostOrders {
        released_boot_id: released.map(|reboot| reboot.boot_id.clone()).unwrap_or_default(),
        floating_ips: if is_drill { Vec::new() } else { crate::ingress::view::local_addresses(view, host) },
        // In a drill, the stored public addresses may be those of the real installation.
        public_ports: if is_drill { Vec::new() } else { crate::ingress::view::ports::to_check(view, host) },
    }
}

/// Returns the hosts of all regions, each with its region.
pub fn hosts(installation: &Installation) -> impl Iterator<Item = (&State, &ContainerInstance)> {
    installation.every_region().flat_map(|region| region.instances().map(move |host| (region, host.as_ref())))
}

pub fn advance(host: &ContainerInstance, to: Option<Reboot>, failure: Option<String>) -> Command {
    command(host, Action::Advance { from: host.boot.phase(), to, failure })
}

fn command(host: &ContainerInstance, action: Action) -> Command {
    Command::Reboot(Box::new(berth_types::reboot::Command { host: host.id, action }))
}
