//! The reference implementation that the incremental routing table is tested against.

use std::collections::BTreeMap;

use super::*;
use crate::elbv2::view::target::{registered, target_endpoints};
use crate::servicediscovery::view::connect::{self, is_service_connect_target};

/// Builds the whole routing table of a region from scratch, without target health results or private keys. Tests
/// compare the incrementally updated table with it.
pub fn table(view: &State) -> wire::Table {
    let tables = view.elb();
    let used: BTreeSet<&str> = tables.balancers().flat_map(LoadBalancer::groups).collect();
    let of = |balancer| listeners(view, balancer);
    let (named, mut named_groups) = connect::listeners(view);
    let tunnel = connect::tunnel_listener(&named_groups);
    let listeners = tables.balancers().flat_map(of).chain(named).chain(tunnel).collect();
    let secure = named_groups.iter().filter(|group| group.is_secure).map(|group| group.arn.clone());
    let secure: BTreeSet<String> = secure.collect();
    let mut hosts: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    let mut targets: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut zones: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for service in view.services().filter(|service| service.is_balanced() || service.has_connect_ports()) {
        let serving = view.tasks_of(&service.key).filter(|task| view.gets_requests(task));
        for task in serving {
            let zone = view.instance(task.instance).map(|host| host.zone()).unwrap_or_default();
            for place in target_endpoints(view, service, task) {
                let (is_named, (group, address)) = (is_service_connect_target(&place), place);
                if secure.contains(&group) {
                    // Skip a task whose host address is unknown, because it could only be reached unencrypted.
                    let Some(host) = view.host_address_of(task) else { continue };
                    hosts.entry(group.clone()).or_default().insert(address.to_string(), host.to_string());
                }
                if is_named && !zone.is_empty() {
                    zones.entry(group.clone()).or_default().insert(address.to_string(), zone.to_owned());
                }
                targets.entry(group).or_default().push(address.to_string());
            }
        }
    }
    for group in &mut named_groups {
        group.targets = targets.remove(&group.arn).unwrap_or_default();
        group.zones = zones.remove(&group.arn).unwrap_or_default();
        group.hosts = hosts.remove(&group.arn).unwrap_or_default();
    }
    let aliased = view.services().filter(|service| service.has_aliases());
    let published: BTreeSet<&str> =
        aliased.flat_map(|service| &service.spec.load_balancers).map(|one| one.target_group_arn()).collect();
    let group = |group: &TargetGroup| {
        let arn = group.arn(view.scope());
        used.contains(arn.as_str()).then(|| {
            let mut targets = targets.remove(&arn).unwrap_or_default();
            let by_hand = registered(view, group).filter_map(|(_, address)| address);
            targets.extend(by_hand.map(|address| address.to_string()));
            targets.sort_unstable();
            targets.dedup();
            let is_published = published.contains(arn.as_str());
            target_group(group, arn, targets, is_published)
        })
    };
    let target_groups = tables.groups().filter_map(group).chain(named_groups).collect();
    let named = tables.balancers().flat_map(|balancer| &balancer.listeners).flat_map(Listener::certificates);
    let named: BTreeSet<&str> = named.collect();
    let certificates = named.into_iter().filter_map(|arn| certificate(view, arn)).collect();
    let requests = view.certificates().filter_map(|certificate| certificate.request.as_ref());
    let proofs = requests.flat_map(|request| request.proofs.clone()).collect();
    wire::Table { listeners, target_groups, certificates, proofs, ..wire::Table::default() }
}
