//! Says who holds the room that a task lacks.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use berth_types::core::id::ClusterName;
use berth_types::ecs::resource::{Requirements, Shortage};

use crate::claims::{Claim, Rank, amount};
use crate::placement::{InstanceRejection, Rejections, Request};

/// How many hosts are described, and how many holders on each.
const HOSTS: usize = 3;
const HOLDERS: usize = 5;

/// Returns the closest of the hosts that lack nothing but room.
pub(super) fn closest(rejections: &Rejections) -> impl Iterator<Item = &InstanceRejection> {
    let mut short: Vec<_> = rejections
        .iter()
        .filter(|rejection| rejection.reasons.iter().all(|reason| reason.shortage().is_some()))
        .collect();
    short.sort_by_key(|rejection| rejection.distance());
    short.into_iter().take(HOSTS)
}

/// Returns a sentence, with a leading space, for each of the [`closest`] hosts.
pub(super) fn describe(request: &Request<'_>, claims: &[Claim<'_>], rejections: &Rejections) -> String {
    closest(rejections).filter_map(|rejection| describe_host(request, claims, rejection)).collect()
}

fn describe_host(
    request: &Request<'_>,
    claims: &[Claim<'_>],
    rejection: &InstanceRejection,
) -> Option<String> {
    let host = request.view.instance(rejection.instance)?;
    let shortage = rejection.reasons.first()?.shortage()?;

    let mut amounts: BTreeMap<String, u32> = BTreeMap::new();
    let mut add = |cluster: &ClusterName, name: String, room: &Requirements| {
        // The caller may have no access to the cluster that lends or borrows the host.
        let name = if cluster == request.cluster { name } else { "another cluster".to_owned() };
        let sum = amounts.entry(name).or_default();
        *sum = sum.saturating_add(amount(shortage, room));
    };
    for task in request.view.tasks_on(host.id).filter(|task| !task.is_stopped()) {
        let name = match task.service() {
            Some(key) => format!("service {}", key.name),
            None => format!("tasks of {}", task.definition.family),
        };
        add(&task.cluster, name, &task.held);
    }
    for claim in claims.iter().filter(|claim| claim.host == host.id) {
        let Some(service) = claim.service else { continue };
        let which = if claim.rank <= Rank::Kept { "the next task" } else { "a waiting task" };
        add(&service.key.cluster, format!("{which} of service {}", service.key.name), &claim.room);
    }

    let mut holders: Vec<_> = amounts.into_iter().filter(|(_, amount)| *amount > 0).collect();
    holders.sort_by_key(|(_, amount)| Reverse(*amount));
    let (subject, unit) = wording(shortage);
    let named = holders.iter().take(HOLDERS);
    let mut list: Vec<String> = named
        .map(|(name, amount)| unit.map_or_else(|| name.clone(), |unit| format!("{name} ({amount}{unit})")))
        .collect();
    if holders.len() > HOLDERS {
        list.push(format!("{} more", holders.len() - HOLDERS));
    }

    let host =
        if host.cluster == *request.cluster { host.host_name().to_owned() } else { host.id.to_string() };
    (!list.is_empty()).then(|| format!(" On {host}, {subject} held by {}.", list.join(", ")))
}

fn wording(shortage: Shortage) -> (String, Option<&'static str>) {
    match shortage {
        Shortage::Cpu { .. } => ("the CPU is".to_owned(), Some(" units")),
        Shortage::Memory { .. } => ("the memory is".to_owned(), Some(" MiB")),
        Shortage::Gpu { .. } => ("the GPUs are".to_owned(), Some("")),
        Shortage::Disk { .. } => ("the disk is".to_owned(), Some(" MiB")),
        Shortage::TcpPort(port) | Shortage::UdpPort(port) => (format!("port {port} is"), None),
    }
}
