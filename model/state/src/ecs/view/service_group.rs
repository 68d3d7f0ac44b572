//! The members of service groups, and their hosts. A group belongs to one cluster.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::core::id::{InstanceId, ServiceName};
use berth_types::ecs::service::{Service, ServiceStatus};

use crate::state::State;

/// Returns the name of a service's group. A daemon has none, because it runs on every host.
pub fn of<'a>(view: &'a State, service: &Service) -> Option<&'a str> {
    let group = view.task_definition(&service.task_definition)?.facts.service_group.as_deref()?;
    (service.status == ServiceStatus::Active && !service.is_daemon()).then_some(group)
}

/// Returns the other members of a service's group.
pub fn others<'a>(view: &'a State, service: &'a Service) -> Vec<&'a Service> {
    let Some(group) = of(view, service) else { return Vec::new() };
    let all = view.services_in(&service.key.cluster).map(AsRef::as_ref);
    all.filter(|other| other.key != service.key && of(view, other) == Some(group)).collect()
}

/// Returns the hosts that a service must leave to the other members of its group. A host with the service's own data is
/// never among them, because the service could run nowhere else.
pub fn taken_hosts(view: &State, service: &Service) -> BTreeMap<InstanceId, ServiceName> {
    let mut taken = BTreeMap::new();
    for other in others(view, service) {
        taken.extend(hosts(view, other).into_iter().map(|host| (host, other.key.name.clone())));
    }
    if !taken.is_empty() {
        let own = volume_hosts(view, service);
        taken.retain(|host, _| !own.contains(host));
    }
    taken
}

/// Describes the hosts that have several members of one group, as when the label was added later.
pub fn shared_hosts(view: &State) -> Vec<String> {
    let mut members: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (service, group) in view.services().filter_map(|service| Some((service, of(view, service)?))) {
        for host in hosts(view, service) {
            members.entry((&service.key.cluster, group, host)).or_default().push(service.key.name.as_str());
        }
    }
    let shared = members.into_iter().filter(|(_, names)| names.len() > 1);
    shared
        .filter_map(|((cluster, group, host), names)| {
            let (names, host) = (names.join(" and "), view.instance(host)?.host_name());
            Some(format!(
                "{names} of service group {cluster}/{group} share the host {host}; use `berth volume move`"
            ))
        })
        .collect()
}

fn hosts(view: &State, service: &Service) -> BTreeSet<InstanceId> {
    let tasks = view.tasks_of(&service.key).filter(|task| task.is_placed() && !task.is_stopped());
    tasks.map(|task| task.instance).chain(volume_hosts(view, service)).collect()
}

/// Returns the hosts that have a service's volumes, or are about to.
fn volume_hosts(view: &State, service: &Service) -> BTreeSet<InstanceId> {
    let claims = crate::volume::view::claims_of(view, service);
    let volumes = claims.iter().filter_map(|claim| view.volume(&service.key.cluster, &claim.name));
    volumes
        .flat_map(|it| it.host.into_iter().chain(it.active_operation().map(|operation| operation.to)))
        .collect()
}
