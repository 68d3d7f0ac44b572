//! The routing table of a region, updated incrementally as the replicated state changes.
//!
//! Each listener, target group and certificate is an entry, which is rendered and encoded once for all proxies. An
//! entry that has not changed keeps its pointer, so that two versions of the table are compared quickly ([`update`]).

use core::net::SocketAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::traffic::v1 as wire;

use self::entry::{Entry, Value};
pub use self::update::{Host, Subscriber, Table};
use berth_types::acm::Certificate;
use berth_types::core::diff::changes;
use berth_types::core::id::{ServiceKey, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ec2::security_group::Peer;
use berth_types::elbv2::health::Verdict;
use berth_types::elbv2::{Listener, LoadBalancer, TaskTargetStatus};

use super::members::{DirtySet, Members};
use super::{handover, mutual_tls, table};
use crate::ecs::view::readiness;
use crate::servicediscovery::view::admission::{Clients, Policy, Ports};
use crate::servicediscovery::view::connect;
use crate::state::State;

pub mod entry;
pub mod holding;
pub mod index;
pub mod update;

/// The routing table of a region, with the indexes that are needed to update it incrementally.
#[derive(Debug, Default)]
pub struct Routes {
    table: Table,
    members: Members,
    holding: holding::Holding,
    /// For each resource, the keys of the routing table entries that were rendered from it.
    owned: BTreeMap<Owner, Vec<u64>>,
    /// The names of the load balancers whose allowed sources include the addresses of tasks or hosts.
    dynamic: BTreeSet<String>,
    /// The services that have a Service Connect port with TLS.
    encrypted: BTreeSet<ServiceKey>,
    handovers: BTreeMap<String, wire::Handover>,
    /// All tasks of the region. A proxy on an unknown host treats all of them as its local client tasks. Computed on
    /// first use.
    all_clients: Option<Arc<Clients>>,
}

/// What changed in one routing table update, apart from the table's entries.
#[derive(Debug, Default)]
pub struct RouteChanges {
    hosts: BTreeSet<String>,
    has_all_hosts: bool,
    has_addresses: bool,
    /// Whether any load balancers, certificates, trusted proxies or holders of virtual IPs changed.
    pub has_settings: bool,
}

/// The resource that a set of routing table entries is rendered from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    Balancer(String),
    Group(String),
    Service(ServiceKey),
    Certificates,
    TrustStores,
    Tunnel,
}

// === impl Routes ===

impl Routes {
    /// Returns the current version of the routing table, which is cheap to clone.
    pub const fn table(&self) -> &Table {
        &self.table
    }

    /// Updates the routing table to match another version of the region's state. `unseal` returns the private key of a
    /// certificate.
    pub fn update(
        &mut self,
        view: &State,
        now: Timestamp,
        unseal: &dyn Fn(&Certificate) -> String,
    ) -> RouteChanges {
        let old = self.members.view.clone();
        let mut touched = self.members.update(view);
        let has_rules = !old.security_groups.ptr_eq(&view.security_groups)
            || !old.vpcs.resources.ptr_eq(&view.vpcs.resources);
        let has_certificates = !old.certificates.ptr_eq(&view.certificates) || !touched.balancers.is_empty();
        let has_addresses = touched.has_addresses || has_rules;
        // In a VPC, the addresses that a CIDR block matches depend on the hosts' networks. So a change to a container
        // instance can affect every listener.
        let has_everything = has_rules || (touched.has_instances && view.vpcs.has_resources());
        self.add_dependents(&old, view, has_everything, &mut touched);
        self.holding.update(&old, view, &mut touched);
        self.update_handovers(view, now, &mut touched);
        for name in &touched.balancers {
            self.render_balancer(view, name);
        }
        for arn in &touched.groups {
            let entries = self.render_group(view, arn).into_iter().collect();
            self.replace(Owner::Group(arn.clone()), entries);
        }
        self.render_services(view, &touched.services);
        if has_certificates {
            self.render_certificates(view, unseal);
        }
        if !old.elb.trust_stores.ptr_eq(&view.elb.trust_stores)
            || !old.elb.balancers.ptr_eq(&view.elb.balancers)
        {
            let stores = mutual_tls::trust_stores(view).map(|store| Entry::new(Value::Certificate(store)));
            self.replace(Owner::TrustStores, stores.collect());
        }
        if has_addresses {
            self.all_clients = None;
        }
        RouteChanges {
            hosts: touched.hosts,
            has_all_hosts: has_rules,
            has_addresses,
            has_settings: has_certificates
                || !old.elb.holders.ptr_eq(&view.elb.holders)
                || old.ingress.settings != view.ingress.settings,
        }
    }

    /// Returns the host-specific inputs to the routing table of a proxy on the named host: its zone and its client
    /// tasks.
    pub fn host(&mut self, name: &str) -> Host {
        let (view, hosts) = (&self.members.view, &self.members.hosts);
        let instances = hosts.instances(view, name);
        let clients = match &instances {
            Some(instances) => {
                Arc::new(Clients::of(view, instances.iter().flat_map(|id| view.tasks_on(*id))))
            }
            None => {
                Arc::clone(self.all_clients.get_or_insert_with(|| Arc::new(Clients::of(view, view.tasks()))))
            }
        };
        let is_withdrawn = hosts.named(view, name).is_some_and(|instance| instance.is_withdrawn());
        Host { zone: hosts.zone(view, name).to_owned(), is_withdrawn, clients, is_known: instances.is_some() }
    }

    /// Returns the port of the mTLS tunnel between proxies, or `None` if no service needs the tunnel.
    pub fn tunnel_port(&self) -> Option<u16> {
        (!self.encrypted.is_empty()).then_some(connect::TUNNEL_PORT)
    }

    /// Adds to `dirty_set` the load balancers and services whose listeners depend on another resource that changed.
    fn add_dependents(&self, old: &State, view: &State, has_everything: bool, dirty_set: &mut DirtySet) {
        // Logins and the paths of domains depend on routes.
        let has_routes = changes(&old.gateways.routes, &view.gateways.routes).any(|(_, before, now)| {
            !view.gateways.routing.is_empty()
                || before.into_iter().chain(now).any(|it| it.connector.login.is_some())
        });
        if has_everything
            || has_routes
            || changes(&old.gateways.routing, &view.gateways.routing).next().is_some()
            || changes(&old.gateways.maintenance, &view.gateways.maintenance).next().is_some()
            || changes(&old.gateways.domains, &view.gateways.domains).next().is_some()
        {
            dirty_set.balancers.extend(view.elb.balancers.keys().cloned());
        } else if dirty_set.has_addresses || dirty_set.has_instances {
            dirty_set.balancers.extend(self.dynamic.iter().cloned());
        }
        if has_everything || !old.discovery.namespaces.ptr_eq(&view.discovery.namespaces) {
            dirty_set.services.extend(view.discovery.services().filter_map(|name| name.owner.clone()));
        }
        for (_, before, now) in changes(&old.discovery.names, &view.discovery.names) {
            dirty_set.services.extend(before.into_iter().chain(now).filter_map(|name| name.owner.clone()));
        }
    }

    fn update_handovers(&mut self, view: &State, now: Timestamp, dirty_set: &mut DirtySet) {
        let is_possible = handover::is_possible(view, now);
        let handovers = if is_possible { handover::target_groups(view, now) } else { BTreeMap::new() };
        if handovers != self.handovers {
            dirty_set.groups.extend(handovers.keys().chain(self.handovers.keys()).cloned());
            dirty_set.services.extend(view.discovery.services().filter_map(|name| name.owner.clone()));
            self.handovers = handovers;
        }
    }

    fn render_balancer(&mut self, view: &State, name: &str) {
        let balancer = view.elb.balancers.get(name);
        let listeners = balancer.map(|balancer| table::listeners(view, balancer)).unwrap_or_default();
        // An IPv6 listener is left out while it admits nobody.
        let is_restricted = listeners.iter().any(|listener| listener.is_restricted)
            || balancer.is_some_and(|it| it.is_dualstack() && !it.spec.security_groups.is_empty());
        if is_restricted && balancer.is_some_and(|balancer| may_admit_tasks(view, balancer)) {
            self.dynamic.insert(name.to_owned());
        } else {
            self.dynamic.remove(name);
        }
        let entries = listeners.into_iter().map(|listener| Entry::new(Value::Listener(Box::new(listener))));
        self.replace(Owner::Balancer(name.to_owned()), entries.collect());
    }

    fn render_group(&self, view: &State, arn: &str) -> Option<Entry> {
        let group = view.elb.group(arn, view.scope()).filter(|_| self.members.is_used(arn))?;
        let targets = self.members.targets(group, arn);
        let services = || self.members.services(arn).filter_map(|key| view.service(key));
        let is_published = services().any(|service| service.has_aliases());
        let addresses = targets.keys().map(ToString::to_string).collect();
        let mut rendered = table::target_group(group, arn.to_owned(), addresses, is_published);
        rendered.verifies_targets = services().any(|service| service.has_project_defaults());
        rendered.reports_early =
            rendered.verifies_targets && services().all(|service| readiness::tolerates_slow_start(service));
        rendered.holds_requests = self.holding.contains(arn);
        rendered.wakes_with = self.holding.companions(view, arn);
        if rendered.verifies_targets {
            rendered.withheld = withheld(view, &targets);
        }
        let health = view.elb.health(&group.name);
        if let Some(health) = health {
            let others = targets
                .iter()
                .filter(|(at, task)| !health.verdict(**at, **task).is_some_and(Verdict::is_healthy));
            rendered.has_verdicts = true;
            rendered.not_healthy = others.map(|(address, _)| address.to_string()).collect();
        }
        let entry = self.group_entry(rendered);
        Some(Entry { checkers: health.map(|health| health.checkers.clone()), ..entry })
    }

    fn group_entry(&self, group: wire::TargetGroup) -> Entry {
        let handover = self.handovers.get(&group.arn).cloned();
        Entry { handover, ..Entry::new(Value::Group(Box::new(group))) }
    }

    /// Renders the routing table entries for the Service Connect ports of `services`.
    fn render_services(&mut self, view: &State, services: &BTreeSet<ServiceKey>) {
        let mut ports = None;
        for key in services {
            let mut entries = Vec::new();
            self.encrypted.remove(key);
            for endpoint in connect::endpoints_of(view, key) {
                let ports = ports.get_or_insert_with(|| Ports::new(view));
                let Some((listener, groups, policy)) = ports.render(&endpoint) else { continue };
                let (policy, is_secure) = (Arc::new(policy), endpoint.is_secure());
                if is_secure {
                    self.encrypted.insert(key.clone());
                }
                entries
                    .extend(groups.into_iter().map(|group| self.service_connect_group(view, group, &policy)));
                let entry = Entry::new(Value::Listener(Box::new(listener)));
                entries.push(Entry { policy: Some(policy), needs_keys: is_secure, ..entry });
            }
            self.replace(Owner::Service(key.clone()), entries);
        }
        let tunnel = self.tunnel_port().map(|port| {
            let listener =
                wire::Listener { port: port.into(), is_passage: true, ..wire::Listener::default() };
            Entry::new(Value::Listener(Box::new(listener)))
        });
        self.replace(Owner::Tunnel, tunnel.into_iter().collect());
    }

    fn service_connect_group(
        &self,
        view: &State,
        mut group: wire::TargetGroup,
        policy: &Arc<Policy>,
    ) -> Entry {
        for (address, task) in self.members.tasks(&group.arn.clone()) {
            let Some(task) = view.task(task) else { continue };
            if group.is_secure {
                // Skip a task whose host address is unknown, because it could only be reached unencrypted.
                let Some(host) = view.host_address_of(task) else { continue };
                group.hosts.insert(address.to_string(), host.to_string());
            }
            if let Some(host) = view.instance(task.instance).filter(|host| !host.zone().is_empty()) {
                group.zones.insert(address.to_string(), host.zone().to_owned());
            }
            group.targets.push(address.to_string());
        }
        // The target group is sent to all proxies in two cases: if it uses TLS, because the proxy at the far end of the
        // mTLS tunnel needs it too; and after a restore, when proxies may have to keep its current targets.
        let is_for_all = group.is_secure || self.handovers.contains_key(&group.arn);
        let (policy, needs_keys) = ((!is_for_all).then(|| Arc::clone(policy)), group.is_secure);
        Entry { policy, needs_keys, ..self.group_entry(group) }
    }

    fn render_certificates(&mut self, view: &State, unseal: &dyn Fn(&Certificate) -> String) {
        let listeners = view.elb.balancers().flat_map(|balancer| &balancer.listeners);
        let named: BTreeSet<&str> = listeners.flat_map(Listener::certificates).collect();
        let entry = |arn: &str| {
            let private_key_pem = unseal(view.certificate(arn)?);
            let certificate = wire::Certificate { private_key_pem, ..table::certificate(view, arn)? };
            Some(Entry::new(Value::Certificate(certificate)))
        };
        self.replace(Owner::Certificates, named.into_iter().filter_map(entry).collect());
    }

    fn replace(&mut self, owner: Owner, entries: Vec<Entry>) {
        // A listener's key in the routing table includes the resource that owns the listener. A port that moves to
        // another resource therefore gets a new key, so resources can be updated in any order.
        let name = if entries.is_empty() { String::new() } else { format!("{owner:?}") };
        let keys: Vec<u64> = entries.into_iter().map(|entry| self.table.put(&name, entry)).collect();
        for gone in self.owned.remove(&owner).into_iter().flatten().filter(|key| !keys.contains(key)) {
            self.table.remove(gone);
        }
        if !keys.is_empty() {
            self.owned.insert(owner, keys);
        }
    }
}

/// Returns whether a load balancer's security group rules may resolve to the addresses of tasks or hosts.
pub fn may_admit_tasks(view: &State, balancer: &LoadBalancer) -> bool {
    let groups = balancer.spec.security_groups.iter().filter_map(|id| view.security_group(id));
    view.vpcs.has_resources()
        || groups
            .flat_map(berth_types::ec2::security_group::SecurityGroup::inbound)
            .any(|rule| matches!(rule.peer, Peer::Group(_)))
}

// === impl RouteChanges ===

impl RouteChanges {
    /// Returns whether the update may have changed the result of [`Routes::host`] for this host name. `known` is the
    /// result from before the update.
    pub fn affects(&self, name: &str, known: &Host) -> bool {
        self.has_all_hosts || self.hosts.contains(name) || (self.has_addresses && !known.is_known)
    }
}

/// Returns the targets of new tasks that must wait for their other ports, because ready tasks can take their requests.
fn withheld(view: &State, targets: &BTreeMap<SocketAddr, Option<TaskId>>) -> Vec<String> {
    let tasks = || targets.iter().filter_map(|(address, task)| Some((address, view.task((*task)?)?)));
    if !tasks().any(|(_, task)| task.standing == Some(TaskTargetStatus::Healthy)) {
        return Vec::new();
    }
    let new = tasks().filter(|(_, task)| readiness::is_new_with_several_ports(view, task));
    new.map(|(address, _)| address.to_string()).collect()
}
