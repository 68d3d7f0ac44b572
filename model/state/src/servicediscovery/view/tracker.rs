//! Updates a region's [`Table`] of DNS names incrementally, at a cost proportional to the change in the state.
//!
//! Two states are compared to find the affected Cloud Map services, and only those are recomputed. Several Cloud Map
//! services may provide an entry for the same DNS name (a *claim*). The claim with the highest priority is used.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::agent::v1 as wire;
use berth_types::core::id::ServiceKey;
use berth_types::route53;
use berth_types::servicediscovery::CloudMapService;
use berth_types::servicediscovery::name_update::record_key;

use self::access::Access;
use self::dirty::{DirtySet, Inputs};
use super::table::{Entry, Kind, Table};
use super::{alias, connect, dns, instances};
use crate::state::State;

mod access;
mod dirty;
#[cfg(test)]
mod tests;

/// Incrementally maintains the [`Table`] of DNS names of one region.
#[derive(Debug)]
pub struct NameTracker {
    /// The DNS domain under which load balancers are named.
    domain: String,
    table: Table,
    /// The parts of the replicated state from which the DNS name table, `table`, was last computed.
    inputs: Inputs,
    hosted: route53::Tables,
    access: Access,
    /// The entries that each Cloud Map service contributes to the DNS name table, keyed by the service's id.
    sources: BTreeMap<String, Source>,
    /// For each DNS name, the ids of the Cloud Map services that provide an entry for it.
    claimants: Links<String, String>,
    /// For each security group id, the ids of the Cloud Map services that have aliases in that group.
    aliased: Links<String, String>,
    /// The Cloud Map services in which the tasks of each ECS service are registered. `registrants` is the reverse
    /// index.
    registries: Links<ServiceKey, String>,
    registrants: Links<String, ServiceKey>,
    balancers: BTreeMap<String, Entry>,
}

type Links<K, V> = BTreeMap<K, BTreeSet<V>>;

/// The DNS names and aliases that one Cloud Map service contributes to the table.
#[derive(Debug, Default, PartialEq)]
struct Source {
    claims: Vec<Claim>,
    /// The service's aliases, each paired with the id of the security group in which it resolves.
    aliases: Vec<(String, wire::AliasedService)>,
}

#[derive(Debug, PartialEq)]
struct Claim {
    name: String,
    rank: Rank,
    entry: Entry,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rank {
    /// A network alias qualified with its namespace, `ALIAS.NAMESPACE`. Has the lowest priority if several entries have
    /// the same DNS name.
    Alias,
    Registered,
    /// A Service Connect name, which has the highest priority if several entries have the same DNS name. A short name
    /// (without the namespace) is dropped if several endpoints use it.
    ServiceConnect {
        endpoint: Option<Ipv4Addr>,
        is_plain: bool,
    },
}

// === impl NameTracker ===

impl NameTracker {
    /// Creates a [`NameTracker`] with an empty DNS name table. Load balancers get DNS names under `domain`.
    pub fn new(domain: &str) -> Self {
        let mut follower = Self {
            domain: domain.to_owned(),
            table: Table::default(),
            inputs: Inputs::default(),
            hosted: route53::Tables::default(),
            access: Access::default(),
            sources: BTreeMap::new(),
            claimants: Links::new(),
            aliased: Links::new(),
            registries: Links::new(),
            registrants: Links::new(),
            balancers: BTreeMap::new(),
        };
        follower.put_hosted_zones(wire::HostedZones::default());
        follower
    }

    /// Returns the table of DNS names for the state last passed to [`Self::update`].
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Returns whether the table is up to date, so that [`Self::update`] would do nothing. Takes constant time.
    pub fn is_current(&self, region: &State, hosted: &route53::Tables) -> bool {
        self.inputs.is_identical(&Inputs::of(region)) && self.hosted.is_identical(hosted)
    }

    /// Updates the table to match the region's state `view` and the installation's hosted zones.
    pub fn update(&mut self, view: &State, hosted: &route53::Tables) {
        let old = std::mem::replace(&mut self.inputs, Inputs::of(view));
        let mut marks = DirtySet::between(&old, view, &mut self.access, &mut self.table);
        if marks.has_zones {
            let zones = dns::zones(view);
            if *self.table.zones != *zones {
                self.table.zones = zones.into();
            }
        }
        for key in std::mem::take(&mut marks.services) {
            self.update_service(view, &key, &mut marks);
        }
        let mut names = BTreeSet::new();
        for id in std::mem::take(&mut marks.sources) {
            self.update_source(view, &id, &mut names, &mut marks.networks);
        }
        if marks.has_balancers {
            self.update_balancers(view, &mut names);
        }
        for name in names {
            let entry = self.top_ranked_entry(&name).or_else(|| self.balancers.get(&name)).cloned();
            self.table.put(Kind::Name, &name, entry);
        }
        if marks.has_all_networks {
            marks.networks.extend(self.aliased.keys().cloned());
        }
        for id in marks.networks {
            let networks = Vec::from_iter(self.network(view, &id));
            let entry =
                (!networks.is_empty()).then(|| Entry::new(&wire::Names { networks, ..Default::default() }));
            self.table.put(Kind::Network, &id, entry);
        }
        self.access.publish(&mut self.table);
        self.update_hosted(hosted, &view.scope().region);
    }

    /// Marks for recomputation the Cloud Map services in which an ECS service or its tasks appear.
    fn update_service(&mut self, view: &State, key: &ServiceKey, dirty_set: &mut DirtySet) {
        dirty_set.sources.extend(view.owned_cloud_map_services(key).map(|name| name.id.clone()));
        for id in self.registries.remove(key).into_iter().flatten() {
            unlink(&mut self.registrants, &id, key);
            dirty_set.sources.insert(id);
        }
        let Some(service) = view.service(key).filter(|service| service.is_registered()) else { return };
        let registries = view.tasks_of(key).flat_map(|task| service.registries_of(task));
        let ids: BTreeSet<&str> =
            registries.filter_map(|one| one.registry_arn().rsplit('/').next()).collect();
        for id in ids {
            self.registries.entry(key.clone()).or_default().insert(id.to_owned());
            self.registrants.entry(id.to_owned()).or_default().insert(key.clone());
            dirty_set.sources.insert(id.to_owned());
        }
    }

    /// Recomputes one Cloud Map service, and adds the affected DNS names and alias networks to `names` and `networks`.
    fn update_source(
        &mut self,
        view: &State,
        id: &String,
        names: &mut BTreeSet<String>,
        networks: &mut BTreeSet<String>,
    ) {
        let new = view.discovery().name(id).map(|name| self.source(view, name));
        if self.sources.get(id) == new.as_ref() {
            return;
        }
        let old = self.sources.remove(id).unwrap_or_default();
        for claim in old.claims {
            unlink(&mut self.claimants, &claim.name, id);
            self.access.update_references(claim.entry.sets(), false);
            names.insert(claim.name);
        }
        for (group, _) in old.aliases {
            unlink(&mut self.aliased, &group, id);
            networks.insert(group);
        }
        let Some(new) = new else { return };
        for claim in &new.claims {
            self.claimants.entry(claim.name.clone()).or_default().insert(id.clone());
            self.access.update_references(claim.entry.sets(), true);
            names.insert(claim.name.clone());
        }
        for (group, _) in &new.aliases {
            self.aliased.entry(group.clone()).or_default().insert(id.clone());
            networks.insert(group.clone());
        }
        self.sources.insert(id.clone(), new);
    }

    fn source(&mut self, view: &State, cloud_map_service: &CloudMapService) -> Source {
        let claim = |rank, reported: wire::Name| Claim {
            name: reported.name.clone(),
            rank,
            entry: Entry::new(&wire::Names { names: vec![reported], ..Default::default() }),
        };
        let keys = self.registrants.get(&cloud_map_service.id).into_iter().flatten();
        let found = instances::of_services(
            view,
            cloud_map_service,
            keys.filter_map(|key| view.service(key)).map(AsRef::as_ref),
        );
        let mut source = Source::default();
        source.claims.extend(
            dns::registry_entry(view, cloud_map_service, &found)
                .map(|reported| claim(Rank::Registered, reported)),
        );
        if let Some(endpoint) = connect::endpoint(view, cloud_map_service)
            && let Some(([plain, full], port)) = dns::names_of(view, &endpoint)
        {
            // Omit the task addresses of a TLS endpoint: without a proxy, agents would connect to the tasks
            // unencrypted.
            let found = if endpoint.is_secure() && cloud_map_service.endpoint.is_some() {
                &[]
            } else {
                found.as_slice()
            };
            let relay = self.access.relay(view, &endpoint, port);
            let plain = (plain != full).then_some((plain, true));
            for (reported, is_plain) in [(full, false)].into_iter().chain(plain) {
                let reported =
                    wire::Name { relay: relay.clone(), ..dns::endpoint_entry(reported, &endpoint, found) };
                source.claims.push(claim(
                    Rank::ServiceConnect { endpoint: cloud_map_service.endpoint, is_plain },
                    reported,
                ));
            }
        }
        if let Some(service) = alias::service_of(view, cloud_map_service) {
            let qualified = alias::qualified_names(view, service, cloud_map_service).into_iter();
            source.claims.extend(qualified.map(|reported| claim(Rank::Alias, reported)));
            let entries = alias::entries(view, service, cloud_map_service).into_iter();
            source.aliases = entries.map(|(group, entry)| (group.id.clone(), entry)).collect();
        }
        source
    }

    /// Returns the highest-priority entry that any Cloud Map service provides for a DNS name. If priorities are equal,
    /// the Cloud Map service whose id sorts last wins.
    fn top_ranked_entry(&self, name: &str) -> Option<&Entry> {
        let sources = self.claimants.get(name)?.iter().filter_map(|id| self.sources.get(id));
        let (mut alias, mut registered, mut connected, mut is_shared) = (None, None, None, false);
        for claim in sources.flat_map(|source| &source.claims).filter(|claim| claim.name == name) {
            match claim.rank {
                Rank::Alias => alias = Some(&claim.entry),
                Rank::Registered => registered = Some(&claim.entry),
                Rank::ServiceConnect { endpoint, is_plain } => {
                    let before = connected.replace((endpoint, &claim.entry));
                    is_shared |= is_plain && before.is_some_and(|(other, _)| other != endpoint);
                }
            }
        }
        connected.filter(|_| !is_shared).map(|(_, entry)| entry).or(registered).or(alias)
    }

    fn network(&self, view: &State, id: &str) -> Option<wire::AliasNetwork> {
        let sources = self.aliased.get(id)?.iter().filter_map(|id| self.sources.get(id));
        let group = view.security_group(id)?;
        let entries = sources.flat_map(|source| &source.aliases).filter(|(group, _)| group == id);
        let member = |id| {
            let task = view.task(id)?;
            let domain = dns::canonical(view.search_domain(task).unwrap_or_default());
            Some((task.observed.address?.to_string(), domain))
        };
        Some(wire::AliasNetwork {
            services: entries.map(|(_, entry)| entry.clone()).collect(),
            members: self.access.tasks_in_group(group).into_iter().filter_map(member).collect(),
            ..alias::network(group)
        })
    }

    fn update_balancers(&mut self, view: &State, names: &mut BTreeSet<String>) {
        let entry = |reported| Entry::new(&wire::Names { balancers: vec![reported], ..Default::default() });
        let all =
            dns::balancers(view, &self.domain).into_iter().map(|(name, reported)| (name, entry(reported)));
        names.extend(std::mem::replace(&mut self.balancers, all.collect()).into_keys());
        names.extend(self.balancers.keys().cloned());
    }

    fn update_hosted(&mut self, hosted: &route53::Tables, region: &str) {
        if hosted.is_identical(&self.hosted) {
            return;
        }
        let mut news = wire::Names::default();
        crate::route53::view::add_changes(hosted, &self.hosted, region, &mut news);
        self.hosted.clone_from(hosted);
        if let Some(zones) = news.hosted {
            self.put_hosted_zones(zones);
        }
        for record in news.gone_records {
            self.table.put(Kind::Record, &record_key(&record), None);
        }
        for record in news.records {
            let key = record_key(&record);
            let entry = Entry::new(&wire::Names { records: vec![record], ..Default::default() });
            self.table.put(Kind::Record, &key, Some(entry));
        }
    }

    fn put_hosted_zones(&mut self, zones: wire::HostedZones) {
        let entry = Entry::new(&wire::Names { hosted: Some(zones), ..Default::default() });
        self.table.put(Kind::HostedZones, "", Some(entry));
    }
}

fn unlink<K: Ord, V: Ord>(links: &mut Links<K, V>, key: &K, value: &V) {
    if links.get_mut(key).is_some_and(|values| values.remove(value) && values.is_empty()) {
        links.remove(key);
    }
}

/// The id of an address set: the IP addresses of a group of tasks, such as the members of a security group.
type SetId = Arc<str>;
