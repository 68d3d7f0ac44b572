//! Chooses the hosts for the ingress program.
//!
//! A chosen host keeps its place while it is ready, so a floating IP never moves back. If no host is ready, the last
//! choice stays: the likeliest cause is on the controllers' side.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_state::ingress::view;
use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ingress::Action;
use berth_types::ingress::limits::INGRESS_HOSTS;

use crate::Plan;

/// Shorter than the time after which a host is declared lost, because a mistake here costs only one call. Longer than
/// an agent needs to find another controller.
const SILENT_AFTER: Duration = Duration::from_secs(6);

/// `proxies` names the hosts whose proxies have a session and a complete routing table.
pub fn plan(view: &State, proxies: &BTreeSet<String>, silent: &BTreeMap<InstanceId, Duration>) -> Plan {
    let before = &view.ingress.chosen;
    let is_willing = |host: &ContainerInstance| view::is_candidate(view, host) && !host.is_withdrawn();
    let is_heard = |host: &ContainerInstance| {
        host.connected
            && host.health.checks.proxy.is_none()
            && silent.get(&host.id).is_none_or(|it| *it < SILENT_AFTER)
    };
    let has_proxy = |host: &ContainerInstance| proxies.contains(host.host_name());
    // Either witness keeps a host, because its agent restarts, and its proxy serves without a controller.
    let kept = before.iter().filter_map(|id| view.instance(*id));
    let mut hosts: Vec<_> =
        kept.filter(|it| is_willing(it) && (is_heard(it) || (it.connected && has_proxy(it)))).collect();
    let mut new: Vec<_> = view
        .instances()
        .filter(|it| !before.contains(&it.id) && is_willing(it) && is_heard(it) && has_proxy(it))
        .collect();
    new.sort_by_cached_key(|host| (view::public_addresses(view, host).is_empty(), host.host_name()));
    hosts.extend(new);
    let chosen: Vec<InstanceId> = hosts.iter().take(INGRESS_HOSTS).map(|host| host.id).collect();
    let mut plan = Plan::default();
    if !chosen.is_empty() && chosen != *before {
        plan.notes.push(format!("{} hosts are ready for clients", hosts.len()));
        plan.commands.push(view::command(view, Action::Choose(chosen)));
    }
    plan
}
