//! The conditions of hosts, their reboots and ingress.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_planners::ecs::disruption::Surroundings;
use berth_planners::ecs::instance::suggests_partition;
use berth_proto::admin::v1::{Controller, HostReboot};
use berth_state::state::{Installation, State};
use berth_types::condition::{Kind, Resource, Severity};
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::instance_health::{Checks, FaultKind, ProxyFault, Withdrawal};

use super::{Judge, id, starts};

/// The statuses of a host that Berth is taking through a reboot.
const UNDER_WAY: [&str; 5] = ["WITHDRAWING", "DRAINING", "STOPPING", "REBOOTING", "STARTING"];

pub(super) fn registered(whole: &Installation) -> impl Iterator<Item = (&State, &ContainerInstance)> {
    let all = whole.every_region().flat_map(|region| region.instances().map(move |host| (region, &**host)));
    all.filter(|(_, host)| host.status != InstanceStatus::Inactive)
}

/// Returns the host on whose machine a controller runs.
pub(super) fn of_controller<'a>(
    whole: &'a Installation,
    controller: &Controller,
) -> Option<(&'a State, &'a ContainerInstance)> {
    let machine = controller.address.rsplit_once(':')?.0;
    let address = machine.parse().ok();
    registered(whole)
        .find(|(_, host)| host.host_name() == machine || (address.is_some() && host.address == address))
}

/// Returns the name of a controller's host, or else its address.
pub(super) fn machine_of<'a>(whole: &'a Installation, controller: &'a Controller) -> &'a str {
    match of_controller(whole, controller) {
        Some((_, host)) => host.host_name(),
        None => controller.address.rsplit_once(':').unwrap_or_default().0,
    }
}

pub(super) fn resource(host: &ContainerInstance) -> Resource {
    Resource::Host(host.cluster.clone(), host.id)
}

/// Returns the subject of a host's conditions. It includes the id, because hosts that share a key may have the same
/// name.
pub(super) fn subject(host: &ContainerInstance) -> String {
    format!("{:.63}/{}", host.host_name(), short_id(host))
}

pub(super) fn name(host: &ContainerInstance) -> String {
    format!("host {} ({})", host.host_name(), short_id(host))
}

pub(super) fn short_id(host: &ContainerInstance) -> String {
    format!("{:.12}", host.id.to_string())
}

const CUT_OFF: &str =
    "is silent, like most hosts. Its tasks are not replaced, because the controllers may be cut off";

fn is_partitioned(region: &State) -> bool {
    suggests_partition(region, |id| region.instance(id).is_some_and(|host| host.health.is_silent))
}

fn detour(region: &State, host: &ContainerInstance) -> String {
    let own = match host.health.verdict.withdrawal {
        Withdrawal::None => "",
        Withdrawal::Ingress => ". It is withdrawn from ingress",
        Withdrawal::Tasks => {
            ". It is withdrawn from ingress, and requests avoid its tasks where there are others"
        }
    };
    let block = host.network.map(|network| network.block);
    let is_other_end = |other: &ContainerInstance| {
        let mut checks = other.health.failed_checks.iter();
        other.health.verdict.avoids_any()
            && !other.are_tasks_withdrawn()
            && checks.any(|check| check.port.is_none() && Some(check.peer) == block)
    };
    let ends =
        Vec::from_iter(region.instances().filter(|other| is_other_end(other)).map(|other| other.host_name()));
    if ends.is_empty() {
        return own.to_owned();
    }
    format!("{own}. Traffic that needs its other services also goes around {}", ends.join(", "))
}

impl Judge<'_> {
    pub(super) fn hosts(&mut self) {
        let (whole, mut members, mut connected) = (self.whole, 0, 0);
        let status =
            crate::reboot::describe(&Surroundings::new(whole, &self.observed.controllers), &[], self.now);
        let reboots: BTreeMap<_, _> = status.hosts.iter().map(|it| (&it.container_instance_id, it)).collect();
        let partitioned =
            Vec::from_iter(whole.every_region().filter(|region| is_partitioned(region)).map(State::region));
        for (region, host) in registered(whole) {
            let reboot = reboots.get(&host.id.to_string()).copied();
            if !self.sees("hosts", region, &resource(host)) {
                continue;
            }
            if whole.hosts.is_revoked(host.id) && !host.has_agent() {
                self.removed(region, host);
                continue;
            }
            (members, connected) = (members + 1, connected + usize::from(host.is_heard()));
            reboot.into_iter().for_each(|reboot| self.reboot(region, host, reboot));
            let is_cut_off = host.health.is_silent && partitioned.contains(&region.region());
            self.host(region, host, reboot.is_some_and(|it| it.status == "REBOOTING"), is_cut_off);
            self.unknown_usage(region, host);
        }
        if registered(whole).next().is_none() {
            self.warn(
                Kind::NoHosts,
                whole,
                "",
                Resource::Controllers,
                "no host has joined, so no task can run",
            );
        }
        self.summarize("hosts", &format!("{connected} of {members} connected"));
        if !status.group_warnings.is_empty() {
            self.warn(Kind::GroupSharesHost, whole, "", Resource::Reboots, &status.group_warnings.join(". "));
        }
        whole.every_region().for_each(|region| self.ingress(region));
    }

    fn host(&mut self, region: &State, host: &ContainerInstance, is_rebooting: bool, is_cut_off: bool) {
        let (name, subject, faults) = (name(host), subject(host), host.health.fault_messages().join("; "));
        // Hosts are drained for maintenance, during which they may be off.
        let is_draining = host.status == InstanceStatus::Draining;
        let (kind, problem) = match (host.has_agent(), faults.is_empty(), is_draining) {
            (false, true, false) => (Kind::HostLost, "is not connected".to_owned()),
            (false, false, false) => (Kind::HostLost, format!("is not connected. Before that: {faults}")),
            (false, _, true) => (Kind::HostDraining, "is draining and not connected".to_owned()),
            (true, ..) if is_cut_off => (Kind::HostLost, CUT_OFF.to_owned()),
            (true, false, _) => {
                (Kind::HostImpaired, format!("is impaired: {faults}{}", detour(region, host)))
            }
            (true, true, true) => (Kind::HostDraining, "is draining".to_owned()),
            (true, true, false) => return,
        };
        let disk = id(Kind::HostDisk, region, &subject);
        let is_full = kind == Kind::HostImpaired
            && self.found.conditions.iter().any(|it| it.id == disk && it.severity == Severity::Failed);
        let stopped = if kind == Kind::HostLost {
            Some(starts::AGENT)
        } else {
            let only_proxy = Checks { proxy: Some(ProxyFault::Stopped), ..Checks::default() };
            (host.health.checks == only_proxy && host.health.faults.is_empty()).then_some(starts::PROXY)
        };
        let cover = stopped
            .and_then(|program| self.start_failure(host.host_name(), program))
            .or_else(|| self.absent.get(&host.id).cloned())
            .or_else(|| is_full.then_some(disk));
        let is_out_of_order =
            [FaultKind::Writes, FaultKind::Address].iter().any(|it| host.health.fault(*it).is_some());
        let fails_clients =
            kind == Kind::HostImpaired && (is_out_of_order || !host.health.verdict.faults.is_empty());
        self.warn(kind, region, &subject, resource(host), &format!("{name} {problem}"))
            .after(if fails_clients { Kind::HostLost.delay() } else { kind.delay() })
            .worse_if(fails_clients)
            .fails_if(!is_draining && !is_rebooting)
            .covered_by(cover)
            .with("INSTANCE", &short_id(host))
            .with("HOST", host.host_name());
        // A host with the shared key has no credential of its own to revoke.
        if kind == Kind::HostLost
            && self.whole.hosts.owner(host.id).is_none()
            && let Some(condition) = self.found.conditions.last_mut()
        {
            const CURE: &str = "start the machine and its berth-agent. If the machine is gone, run \
                                `berth instance deregister INSTANCE --force`";
            condition.cured_by(CURE).with("INSTANCE", &short_id(host));
        }
        if kind == Kind::HostLost {
            self.found.unknown.insert(id(Kind::HostImpaired, region, &subject));
        } else if fails_clients {
            // A host that returns in this state has not recovered.
            self.found.unknown.insert(id(Kind::HostLost, region, &subject));
        }
        if kind == Kind::HostLost || is_out_of_order {
            self.absent.entry(host.id).or_insert_with(|| id(kind, region, &subject));
        }
    }

    fn unknown_usage(&mut self, region: &State, host: &ContainerInstance) {
        let sample = self.observed.samples.get(&host.id).filter(|_| host.has_agent());
        match sample.map(|sample| sample.unmeasured_containers) {
            None => {
                self.found.unknown.insert(id(Kind::UsageUnknown, region, &subject(host)));
            }
            Some(0) => {}
            Some(count) => {
                let name = name(host);
                let cause = format!("{name} cannot measure {count} of its containers for alarms and scaling");
                self.warn(Kind::UsageUnknown, region, &subject(host), resource(host), &cause)
                    .with("HOST", host.host_name());
            }
        }
    }

    fn removed(&mut self, region: &State, host: &ContainerInstance) {
        let held = region.volumes().filter(|volume| volume.host == Some(host.id));
        let held =
            Vec::from_iter(held.map(|it| self.qualified(region, &format!("{}/{}", it.cluster, it.name))))
                .join(", ");
        let holds = if held.is_empty() { "" } else { ", and still holds " };
        let cause = format!("{} was removed{holds}{held}", name(host));
        let condition = self
            .warn(Kind::HostRemoved, region, &subject(host), resource(host), &cause)
            .with("INSTANCE", &short_id(host));
        if !held.is_empty() {
            condition.cured_by("restore each volume elsewhere, or release and delete it");
        }
    }

    fn reboot(&mut self, region: &State, host: &ContainerInstance, reboot: &HostReboot) {
        let (status, name) = (reboot.status.as_str(), &reboot.name);
        let state = match status {
            "REQUIRED" if reboot.reason.is_empty() => {
                return self.note("reboots", &format!("{name} reboots in the next window"));
            }
            "REQUIRED" => "needs a reboot".to_owned(),
            "OVERDUE" => "has needed a reboot for over a week".to_owned(),
            "FAILED" => "failed its reboot".to_owned(),
            other => format!("is {}", other.to_lowercase().replace('_', " ")),
        };
        let colon = if reboot.reason.is_empty() { "" } else { ": " };
        let cause = format!("host {name} {state}{colon}{}", reboot.reason);
        let condition =
            self.warn(Kind::Reboot, region, &subject(host), resource(host), &cause).with("HOST", name);
        let is_under_way = UNDER_WAY.contains(&status);
        match status {
            "FAILED" => condition
                .fails_if(true)
                .after(Duration::ZERO)
                .cured_by(
                    "correct the cause, and run `berth reboot HOST` again, or run `berth reboot cancel`",
                )
                .with("HOST", name),
            "QUEUED" => condition.cured_by("correct what it waits for, or run `berth reboot cancel`"),
            "SHUT_DOWN" => condition.cured_by("start the machine").covered_by(Some(id(
                Kind::HostLost,
                region,
                &subject(host),
            ))),
            _ if is_under_way => {
                condition.after(Duration::from_hours(2)).cured_by("wait, or run `berth reboot cancel`")
            }
            _ => condition.worse_if(status == "OVERDUE"),
        };
        let has_not_returned = status == "FAILED"
            && !host.has_agent()
            && host.boot.failure.as_ref().is_some_and(|(at, _)| *at >= host.connected_at);
        if is_under_way || has_not_returned {
            self.absent.insert(host.id, id(Kind::Reboot, region, &subject(host)));
        }
    }

    fn ingress(&mut self, region: &State) {
        let status = crate::ingress::describe(region, self.whole.is_drill());
        if status.program.is_none() || !(self.may_see)(region, &Resource::Ingress) {
            return;
        }
        let (prefix, has_failed) = (self.qualified(region, ""), status.status == "FAILED");
        if status.status == "PUBLISHED" {
            let hosts = Vec::from_iter(status.hosts.iter().map(|host| host.name.as_str())).join(", ");
            return self.note("ingress", &format!("{prefix}clients are sent to {hosts}"));
        }
        let cause = format!("{prefix}ingress cannot move clients off a lost host: {}", status.reason);
        // A provider's API fails now and then.
        let delay = if has_failed { Duration::from_secs(30) } else { Kind::Ingress.delay() };
        self.warn(Kind::Ingress, region, "", Resource::Ingress, &cause).fails_if(has_failed).after(delay);
    }
}
