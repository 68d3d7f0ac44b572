//! Applies the commands of reboots.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_types::ecs::boot::{Cause, Phase};
use berth_types::reboot::{Action, Command};

use crate::apply::{APPLIED, Context, gone};
use crate::change::Change;
use crate::command::Reply;

pub(crate) fn apply(context: &mut Context<'_>, Command { host: id, action }: &Command) -> Reply {
    let now = context.now;
    let host = context
        .state
        .instances
        .get_mut(id)
        .map(Arc::make_mut)
        .ok_or_else(|| gone("container instance", id))?;
    let (status, boot) = (host.placement_status(), &mut host.boot);
    let (to, failure) = match action {
        Action::Report(report) => {
            if report.boot_id != boot.report.boot_id && !boot.report.boot_id.is_empty() {
                (boot.booted_at, boot.required_since) = (now, None);
            }
            boot.required_since = report.is_reboot_required.then(|| boot.required_since.unwrap_or(now));
            boot.report = report.clone();
            return APPLIED;
        }
        Action::Advance { from, .. } if *from != boot.phase() => {
            return Err(gone("reboot of container instance", id));
        }
        Action::Advance { to, failure, .. } => (to, failure),
    };
    (boot.reboot, boot.failure) = (to.clone(), failure.clone().map(|reason| (now, reason)));
    let (name, cluster, has_changed) =
        (host.host_name(), host.cluster.clone(), host.placement_status() != status);
    let message = match (to, failure) {
        (_, Some(reason)) => format!("The reboot of host {name} failed, so the round has stopped: {reason}."),
        (Some(reboot), None) if reboot.cause == Cause::Shutdown => {
            format!("host {name} is shutting down: {}", reboot.phase.as_str())
        }
        (Some(reboot), None) => format!("the reboot of host {name} is {}", reboot.phase.as_str()),
        (None, None) => format!("the reboot of host {name} has ended"),
    };
    if has_changed {
        let offers_more = host.takes_tasks();
        context.instance_changed(*id, cluster.clone(), offers_more);
        context.wake_services_on(*id);
        context.wake_daemons(&cluster);
    }
    if to.as_ref().is_some_and(|reboot| reboot.phase == Phase::Stopping) {
        let services = BTreeSet::from_iter(context.state.tasks_on(*id).filter_map(|task| task.service()));
        services.into_iter().for_each(|key| context.changed(Change::Service(key)));
    }
    if failure.is_some() {
        context.announce_maintenance("REBOOT_FAILED", &message);
    }
    context.record_event(&cluster, None, "container-instance", id.to_string(), message);
    APPLIED
}
