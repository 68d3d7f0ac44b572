//! Computes, from scratch, all DNS names that the tasks in a region can resolve.
//!
//! Agents get the same data from [`super::tracker`], which computes only what changed and is tested against this
//! module.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_proto::agent::v1 as wire;
use berth_types::elbv2::LoadBalancer;
use berth_types::servicediscovery::connect_network;
use berth_types::servicediscovery::{CloudMapService, Namespace};

use super::instances::{self, ALIAS, BALANCER, DiscoveredInstance, Source};
use super::{alias, connect};
use crate::elbv2::view::table::serves_tasks_over_ipv6;
use crate::state::State;

/// The cap on all DNS TTLs, regardless of the configured TTL. Clients may keep connecting to a removed instance for
/// this long.
pub const MAX_TTL: Duration = Duration::from_secs(5);

/// All DNS names, zones and alias networks of a region.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Names {
    zones: Vec<wire::NameZone>,
    names: BTreeMap<String, wire::Name>,
    balancers: BTreeMap<String, wire::Name>,
    networks: BTreeMap<String, wire::AliasNetwork>,
}

// === impl Names ===

impl Names {
    /// Computes the DNS names in a view, except the names of load balancers.
    pub fn of(view: &State) -> Self {
        let found = instances::all(view);
        let own = |name: &CloudMapService| registry_entry(view, name, found.get(name.id.as_str())?);
        let aliases =
            alias::services(view).flat_map(|(service, name)| alias::qualified_names(view, service, name));
        // If two entries have the same DNS name, the later one wins.
        let all = aliases.chain(view.discovery().services().filter_map(own));
        let mut names: BTreeMap<String, wire::Name> =
            all.map(|reported| (reported.name.clone(), reported)).collect();
        names.extend(connect_entries(view, &found));
        Self { zones: zones(view), names, balancers: BTreeMap::new(), networks: alias::networks(view) }
    }

    /// Adds the DNS names of load balancers, which are under `domain`.
    pub fn with_balancers(mut self, view: &State, domain: &str) -> Self {
        self.balancers = balancers(view, domain);
        self.balancers.retain(|name, _| !self.names.contains_key(name));
        self
    }

    /// Returns a full snapshot of the names, for an agent that has no previous state.
    pub fn snapshot(&self) -> wire::Names {
        wire::Names {
            is_whole: true,
            zones: self.zones.clone(),
            names: self.names.values().cloned().collect(),
            gone: Vec::new(),
            balancers: self.balancers.values().cloned().collect(),
            networks: self.networks.values().cloned().collect(),
            ..wire::Names::default()
        }
    }
}

/// Returns the DNS zones of the private and public namespaces.
pub(super) fn zones(view: &State) -> Vec<wire::NameZone> {
    let zone = |namespace: &Namespace| wire::NameZone {
        domain: canonical(&namespace.name),
        ttl_s: capped(namespace.ttl_s),
        is_shared: namespace.kind == berth_types::servicediscovery::Kind::Public,
    };
    view.discovery().namespaces().filter(|namespace| namespace.kind.has_records()).map(zone).collect()
}

/// Builds the DNS entry of a Cloud Map service, or returns `None` if it has no DNS records.
pub(super) fn registry_entry(
    view: &State,
    cloud_map_service: &CloudMapService,
    found: &[DiscoveredInstance<'_>],
) -> Option<wire::Name> {
    let records = cloud_map_service.records.as_ref()?;
    let namespace =
        view.discovery().namespace(&cloud_map_service.namespace).filter(|it| it.kind.has_records())?;
    let is_balancer = |one: &DiscoveredInstance<'_>| matches!(one.source, Source::Manual(it) if it.attributes.contains_key(BALANCER));
    // A load balancer's addresses depend on the client's host, so it is published as a CNAME record, which must be alone.
    let has_balancer = found.iter().any(is_balancer);
    let ttls_s = records.ttls_s.iter().map(|(kind, ttl_s)| (kind.clone(), capped(*ttl_s))).collect();
    Some(wire::Name {
        name: full_name(cloud_map_service, namespace),
        is_weighted: records.is_weighted,
        ttls_s: if has_balancer { max_ttls("CNAME") } else { ttls_s },
        instances: found.iter().filter(|one| is_balancer(one) == has_balancer).map(instance).collect(),
        ..wire::Name::default()
    })
}

/// Builds the DNS entry for one name of a Service Connect endpoint.
pub(super) fn endpoint_entry(
    name: String,
    endpoint: &connect::Endpoint<'_>,
    found: &[DiscoveredInstance<'_>],
) -> wire::Name {
    wire::Name {
        name,
        ttls_s: max_ttls("A"),
        instances: found.iter().map(instance).collect(),
        endpoint: endpoint.name.endpoint.map(|address| address.to_string()).unwrap_or_default(),
        ..wire::Name::default()
    }
}

/// Returns the DNS entries of load balancers, by name.
pub(super) fn balancers(view: &State, domain: &str) -> BTreeMap<String, wire::Name> {
    let all = names_of_balancers(view, domain);
    all.filter_map(|(name, balancer)| Some((name.clone(), balancer_entry(view, name, balancer)?))).collect()
}

/// Returns every DNS name that resolves to a load balancer: each load balancer's own name under `domain`, and the host
/// names of gateway routes.
pub fn names_of_balancers<'a>(
    view: &'a State,
    domain: &'a str,
) -> impl Iterator<Item = (String, &'a LoadBalancer)> {
    let (tables, region) = (view.elb(), &view.scope().region);
    let own = tables.balancers().map(|balancer| (balancer.dns_name(region, domain), balancer));
    let through_gateways = view.gateways().routes().filter_map(|(_, route)| {
        let arn = view.gateways().gateway(&route.gateway)?.balancer.as_ref()?;
        Some((route.host.clone(), tables.balancer(arn, view.scope())?))
    });
    own.chain(through_gateways).map(|(name, balancer)| (canonical(&name), balancer))
}

/// Builds the DNS entry by which tasks reach a load balancer: its virtual IP if it has one, otherwise the proxy on the
/// task's host.
fn balancer_entry(view: &State, name: String, balancer: &LoadBalancer) -> Option<wire::Name> {
    let mut reported = wire::Name { name, ttls_s: max_ttls("A"), ..wire::Name::default() };
    if serves_tasks_over_ipv6(view, balancer) {
        reported.ttls_s.extend(max_ttls("AAAA"));
    }
    match balancer.address {
        // A task cannot reach a loopback address of the host, because each container has its own loopback interface.
        Some(own) if own.is_loopback() => None,
        Some(own) => {
            let address_v6 = balancer.address_v6.map(|address| address.to_string()).unwrap_or_default();
            let instance = wire::NamedInstance {
                address: own.to_string(),
                address_v6,
                ..wire::NamedInstance::default()
            };
            Some(wire::Name { instances: vec![instance], ..reported })
        }
        None => Some(wire::Name { endpoint: connect_network::PROXY.to_string(), ..reported }),
    }
}

/// Returns a TTL map that gives the record type `kind` the maximum TTL.
pub(super) fn max_ttls(kind: &str) -> BTreeMap<String, u32> {
    BTreeMap::from([(kind.to_owned(), u32::try_from(MAX_TTL.as_secs()).unwrap_or(0))])
}

/// Returns the DNS entries of Service Connect ports, by client alias. An alias that refers to different ports in
/// different namespaces is published only with its namespace suffix. Tasks can still resolve the short alias, because a
/// task's namespace is its DNS search domain.
fn connect_entries(
    view: &State,
    found: &BTreeMap<&str, Vec<DiscoveredInstance<'_>>>,
) -> BTreeMap<String, wire::Name> {
    let (mut all, mut common) = (BTreeMap::new(), BTreeSet::new());
    for endpoint in connect::endpoints(view) {
        let Some(([plain, full], _)) = names_of(view, &endpoint) else { continue };
        let found = found.get(endpoint.name.id.as_str()).map(Vec::as_slice).unwrap_or_default();
        let reported = |name: String| endpoint_entry(name, &endpoint, found);
        all.insert(full.clone(), reported(full));
        if let Some(other) = all.insert(plain.clone(), reported(plain.clone()))
            && Some(other.endpoint) != endpoint.name.endpoint.map(|address| address.to_string())
        {
            common.insert(plain);
        }
    }
    all.retain(|name, _| !common.contains(name));
    all
}

/// Returns a Service Connect port's two DNS names and the port number that clients connect to. The names are the client
/// alias as given, and the alias with its namespace suffix.
pub fn names_of(view: &State, endpoint: &connect::Endpoint<'_>) -> Option<([String; 2], u16)> {
    let (alias, port) = endpoint.alias(view)?;
    let namespace = view.discovery().namespace(&endpoint.name.namespace)?;
    let (plain, domain) = (canonical(&alias), canonical(&namespace.name));
    let is_full = plain.strip_suffix(&domain).is_some_and(|own| own.ends_with('.'));
    let full = if is_full { plain.clone() } else { format!("{plain}.{domain}") };
    Some(([plain, full], port))
}

/// Returns the fully qualified DNS name of a Cloud Map service.
pub fn full_name(cloud_map_service: &CloudMapService, namespace: &Namespace) -> String {
    match cloud_map_service.name.as_str() {
        // A service named `.` uses the namespace's own domain. Source: Cloud Map API, `CreateService.Name`.
        "." => canonical(&namespace.name),
        own => canonical(&format!("{own}.{}", namespace.name)),
    }
}

/// Normalises a DNS name to lower case without a trailing dot, because DNS names are case-insensitive.
pub fn canonical(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

fn capped(ttl_s: u32) -> u32 {
    u32::try_from(MAX_TTL.as_secs()).map_or(ttl_s, |longest| ttl_s.min(longest))
}

fn instance(discovered_instance: &DiscoveredInstance<'_>) -> wire::NamedInstance {
    let alias = match discovered_instance.source {
        Source::Manual(instance) => {
            let balancer =
                instance.attributes.get(BALANCER).map(|name| name.trim_start_matches("dualstack."));
            balancer.or_else(|| instance.attributes.get(ALIAS).map(String::as_str)).map(canonical)
        }
        Source::Task(..) => None,
    };
    wire::NamedInstance {
        id: discovered_instance.id.to_ascii_lowercase(),
        address: discovered_instance.address.map(|address| address.to_string()).unwrap_or_default(),
        address_v6: discovered_instance.address_v6.map(|address| address.to_string()).unwrap_or_default(),
        port: discovered_instance.port.map(u32::from).unwrap_or_default(),
        alias: alias.unwrap_or_default(),
        is_ill: discovered_instance.is_unhealthy,
    }
}
