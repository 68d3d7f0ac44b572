//! Applies the commands that change load balancers, target groups and the load balancer status of tasks.

use core::net::Ipv4Addr;
use std::collections::BTreeSet;
use std::sync::Arc;

use berth_types::core::id::ServiceKey;
use berth_types::ecs::service::trial::SERVED_PORTS_LEVEL;
use berth_types::ecs::task::{DesiredStatus, Health, Task};
use berth_types::elbv2::address::Holder;
use berth_types::elbv2::health::{GroupHealth, HealthUpdate};
use berth_types::elbv2::limits::TRUST_STORES;
use berth_types::elbv2::trust_store::TrustStore;
use berth_types::elbv2::{
    Command, Listener, LoadBalancer, TargetGroup, TaskTargetStatus, TaskTargetStatusUpdate, group_weights,
    in_use,
};

use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};
use crate::elbv2::view::target::served_ports;

/// The feature level from which `apply` rejects a port that another load balancer uses. Older controllers let two
/// concurrent requests take the same port.
const PORT_CHECK_LEVEL: u32 = 16;

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    if context.state.vpcs().has_resources()
        && !matches!(command, Command::HoldAddresses(_) | Command::NoteHealth(_))
    {
        // The VPC configuration that agents receive includes the subnets, ports and targets of load balancers.
        context.changed(Change::Vpc);
    }
    match command {
        Command::PutBalancer(balancer) => put_balancer(context, balancer),
        Command::DeleteBalancer(name) => {
            let gone = context.state.elb.balancers.remove(name).ok_or_else(|| gone("load balancer", name))?;
            gone.address.and_then(|address| context.state.elb.holders.remove(&address));
            notify_membership(context, &gone.spec.security_groups);
            context.state.elb.release_login_key();
            APPLIED
        }
        Command::CreateGroup(group) => create_group(context, group),
        Command::DeleteGroup(name) => delete_group(context, name),
        Command::PutGroup(group) => put_group(context, group),
        Command::HoldAddresses(moves) => assign_virtual_ips(context, moves),
        Command::NoteHealth(notes) => record_health(context, notes),
        Command::PutTrustStore(store) => put_trust_store(context, store),
        Command::DeleteTrustStore(arn) => delete_trust_store(context, arn),
        Command::CreateLoginKey(sealed) => create_login_key(context, sealed),
    }
}

fn create_login_key(context: &mut Context<'_>, sealed: &[u8]) -> Reply {
    let tables = &mut context.state.elb;
    if tables.balancers.is_empty() || !tables.sealed_login_key.is_empty() {
        return UNCHANGED;
    }
    tables.sealed_login_key = sealed.to_vec();
    APPLIED
}

/// Assigns virtual IPs to proxies, ignoring addresses that no load balancer uses any more.
fn assign_virtual_ips(context: &mut Context<'_>, moves: &[(Ipv4Addr, Holder)]) -> Reply {
    let tables = &mut context.state.elb;
    let wanted: BTreeSet<Ipv4Addr> = tables.addresses().collect();
    let mut any = false;
    for (address, holder) in moves.iter().filter(|(address, _)| wanted.contains(address)) {
        any |= tables.holders.insert(*address, holder.clone()).as_ref() != Some(holder);
    }
    if any { APPLIED } else { UNCHANGED }
}

/// Records which proxies check each target group, and their health check results. Ignores groups that were deleted in
/// the meantime.
fn record_health(context: &mut Context<'_>, notes: &[HealthUpdate]) -> Reply {
    let tables = &mut context.state.elb;
    let mut any = false;
    for note in notes {
        if tables.groups.get(&note.group).is_none_or(|group| group.id != note.id) {
            continue;
        }
        let known = tables.health.get(&note.group).map(AsRef::as_ref);
        let mut next: GroupHealth = known.cloned().unwrap_or_default();
        next.checkers.clone_from(&note.checkers);
        for (address, verdict) in &note.verdicts {
            match verdict {
                Some(verdict) => next.verdicts.insert(*address, verdict.clone()),
                None => next.verdicts.remove(address),
            };
        }
        for (address, verdict) in &note.verdicts_v6 {
            match verdict {
                Some(verdict) => next.verdicts_v6.insert(*address, verdict.clone()),
                None => next.verdicts_v6.remove(address),
            };
        }
        if known != Some(&next) {
            tables.health.insert(note.group.clone(), Arc::new(next));
            any = true;
        }
    }
    if any { APPLIED } else { UNCHANGED }
}

/// Stores a load balancer. Rejects it unless its generation is the next one, and its target groups and certificates
/// exist.
fn put_balancer(context: &mut Context<'_>, balancer: &LoadBalancer) -> Reply {
    let tables = &context.state.elb;
    let current = tables.balancers.get(&balancer.name).map_or(0, |known| known.generation);
    if balancer.generation != current + 1 {
        return Err(Rejection::Stale { seen: balancer.generation.saturating_sub(1), current });
    }
    // Two concurrent requests chose the same virtual IP.
    let has_it = |other: &LoadBalancer| {
        let has_ipv6 = balancer.address_v6.is_some() && other.address_v6 == balancer.address_v6;
        other.name != balancer.name && (other.address == balancer.address || has_ipv6)
    };
    if balancer.address.is_some() && tables.balancers().any(has_it) {
        return Err(Rejection::Stale { seen: current, current: current + 1 });
    }
    // Two concurrent requests may both have found the port free. Rejecting the second as stale makes it go through
    // validation again.
    let is_new = |port: &u16| tables.balancers.get(&balancer.name).is_none_or(|known| !known.has_port(*port));
    let is_taken = |port: u16| {
        let mut others = tables.balancers().filter(|other| other.name != balancer.name);
        others.any(|other| other.shares_addresses(balancer) && other.has_port(port))
    };
    let mut added = balancer.listeners.iter().map(|listener| listener.port).filter(is_new);
    if context.shared.level >= PORT_CHECK_LEVEL && added.any(is_taken) {
        return Err(Rejection::Stale { seen: current, current: current + 1 });
    }
    if let Some(lost) = balancer.groups().find(|arn| tables.group(arn, &context.state.scope).is_none()) {
        return Err(gone("target group", lost));
    }
    let mut certificates = balancer.listeners.iter().flat_map(Listener::certificates);
    if let Some(lost) = certificates.find(|arn| context.state.certificate(arn).is_none()) {
        return Err(gone("certificate", lost));
    }
    let mut stores = balancer.listeners.iter().filter_map(Listener::trust_store);
    if let Some(lost) = stores.find(|arn| tables.trust_store(arn, &context.state.scope).is_none()) {
        return Err(gone("trust store", lost));
    }
    let before = context.state.elb.balancers.insert(balancer.name.clone(), Arc::new(balancer.clone()));
    wake_services(context, before.as_deref(), balancer);
    let before = before.map(|before| before.spec.security_groups.clone()).unwrap_or_default();
    if before != balancer.spec.security_groups {
        notify_membership(context, &[before, balancer.spec.security_groups.clone()].concat());
    }
    APPLIED
}

/// Finds the target groups that begin to receive traffic, and wakes the reconciler of their services. A service with
/// two target groups may have all its tasks in the second one, and the traffic would then find no targets.
fn wake_services(context: &mut Context<'_>, before: Option<&LoadBalancer>, after: &LoadBalancer) {
    fn with_traffic(balancer: &LoadBalancer) -> BTreeSet<&str> {
        let all = balancer.listeners.iter().flat_map(Listener::actions).flat_map(group_weights);
        all.filter(|(_, weight)| *weight > 0).map(|(group, _)| group).collect()
    }
    let added = &with_traffic(after) - &before.map(with_traffic).unwrap_or_default();
    let services = context.state.services();
    let concerned = services.filter(|service| service.target_groups().any(|group| added.contains(group)));
    for key in concerned.map(|service| service.key.clone()).collect::<Vec<_>>() {
        context.changed(Change::Service(key));
    }
}

/// Notifies the watchers of these security groups that their membership changed.
fn notify_membership(context: &mut Context<'_>, groups: &[String]) {
    for group in groups {
        context.changed(Change::SecurityGroup(group.clone()));
    }
}

fn create_group(context: &mut Context<'_>, group: &TargetGroup) -> Reply {
    if context.state.elb.groups.contains_key(&group.name) {
        return Err(Rejection::Stale { seen: 0, current: 1 });
    }
    context.state.elb.groups.insert(group.name.clone(), Arc::new(group.clone()));
    APPLIED
}

/// Replaces a target group. Rejects it unless the stored group has the same id and the previous generation.
fn put_group(context: &mut Context<'_>, group: &TargetGroup) -> Reply {
    let known = context.state.elb.groups.get(&group.name).filter(|known| known.id == group.id);
    let current = known.ok_or_else(|| gone("target group", &group.name))?.generation;
    if group.generation != current + 1 {
        return Err(Rejection::Stale { seen: group.generation.saturating_sub(1), current });
    }
    context.state.elb.groups.insert(group.name.clone(), Arc::new(group.clone()));
    APPLIED
}

fn delete_group(context: &mut Context<'_>, name: &str) -> Reply {
    let tables = &context.state.elb;
    let arn = tables.groups.get(name).ok_or_else(|| gone("target group", name))?.arn(&context.state.scope);
    if tables.balancers_using(&arn).next().is_some() {
        return Err(in_use(&arn).into());
    }
    context.state.elb.groups.remove(name);
    context.state.elb.health.remove(name);
    APPLIED
}

fn put_trust_store(context: &mut Context<'_>, store: &TrustStore) -> Reply {
    let stores = &mut context.state.elb.trust_stores;
    let known = stores.get(&store.name);
    let current = known.map_or(0, |known| known.generation);
    let has_room = stores.len() < TRUST_STORES;
    if store.generation != current + 1 || !known.map_or(has_room, |known| known.id == store.id) {
        return Err(Rejection::Stale { seen: store.generation.saturating_sub(1), current });
    }
    stores.insert(store.name.clone(), Arc::new(store.clone()));
    APPLIED
}

fn delete_trust_store(context: &mut Context<'_>, arn: &str) -> Reply {
    let (tables, scope) = (&context.state.elb, &context.state.scope);
    let name = tables.trust_store(arn, scope).ok_or_else(|| gone("trust store", arn))?.name.clone();
    tables.check_trust_store_unused(arn, scope)?;
    context.state.elb.trust_stores.remove(&name);
    APPLIED
}

/// Records in the trial of a Compose service which ports its new version must serve. Its old tasks may be gone by the time that
/// the new ones are checked.
pub(crate) fn note_served_ports(context: &mut Context<'_>, key: &ServiceKey) {
    let service =
        context.state.service(key).filter(|service| service.has_aliases() && service.open_trial().is_some());
    if context.shared.level >= SERVED_PORTS_LEVEL
        && let Some(ports) = service.and_then(|service| served_ports(context.state, service))
        && let Ok(service) = context.service_mut(key)
        && let Some(trial) = &mut service.records.trial
    {
        trial.served_ports = ports;
    }
}

pub(crate) fn record_target_statuses(context: &mut Context<'_>, notes: &[TaskTargetStatusUpdate]) -> Reply {
    let mut any = false;
    for note in notes {
        let service = context.state.task(note.task).and_then(|task| context.state.service(&task.service()?));
        let is_of_project = service.is_some_and(|service| service.has_project_defaults());
        let known = context.state.tasks.get_mut(&note.task);
        // Ignore a load balancer status update that is inconsistent with the task's desired status. A health check
        // result from before the stop request may arrive late, and must not overwrite the status that allows the task
        // to stop.
        let is_late = |task: &Task| {
            (note.standing == TaskTargetStatus::Released) != (task.desired == DesiredStatus::Stopped)
        };
        let is_news = |task: &Task| !task.is_stopped() && task.standing != Some(note.standing);
        let Some(task) = known.filter(|task| is_news(task) && !is_late(task)) else { continue };
        let task = Arc::make_mut(task);
        task.standing = Some(note.standing);
        if is_of_project && note.standing == TaskTargetStatus::Healthy {
            task.first_served_at.get_or_insert(context.now);
        }
        if note.standing == TaskTargetStatus::Healthy && task.observed.health != Health::Unhealthy {
            task.unhealthy_at = None;
        }
        task.version += 1;
        let task = task.clone();
        any = true;
        if note.standing == TaskTargetStatus::Released {
            context.manifest_changed(task.instance);
        }
        if let Some(key) = task.service()
            && let Ok(service) = context.service_mut(&key)
        {
            service.steady = false;
        }
        context.task_changed(&task);
    }
    if any { APPLIED } else { UNCHANGED }
}
