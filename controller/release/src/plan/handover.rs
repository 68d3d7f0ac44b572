//! What the services of a project give up in a release, and who needs it next.
//!
//! The planner takes each thing out of here when it plans its handover. What is left is removed at the end.

use std::collections::{BTreeMap, BTreeSet};

use berth_client::deploy::manifest::DOMAIN_PORTS;
use berth_client::deploy::{Kind, Resource};
use berth_proto::admin::v1::ProjectService;
use berth_proto::convention::primary;
use berth_proto::ecs::v1 as ecs;

use crate::compare::{Changes, Layout};
use crate::desired::{Desired, Requested as _};
use crate::observe::Observed;
use crate::step::Step;

#[derive(Default)]
pub(super) struct Handover<'a> {
    /// The services that the release deletes.
    leaving: BTreeSet<&'a str>,
    /// The published ports and the domains that a service has, and will not have afterwards.
    ports: BTreeMap<i32, &'a str>,
    domains: BTreeMap<&'a str, &'a str>,
    /// The services that have a claim, and will not have it afterwards.
    holders: BTreeMap<Claim, Vec<&'a str>>,
    /// The claims that each changed service keeps, and those that it gains.
    kept: BTreeMap<&'a str, BTreeSet<Claim>>,
    gained: BTreeMap<&'a str, BTreeSet<Claim>>,
}

/// What a service holds for as long as its tasks run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    /// A persistent volume that it writes to.
    Volume(String),
    /// Any other Docker volume or host path that it writes to.
    Storage(String),
    HostPort(i32),
    DiscoveryName(String),
}

// === impl Handover ===

impl<'a> Handover<'a> {
    pub(super) fn new(
        desired: &'a Desired,
        observed: &'a Observed,
        changes: &Changes,
        due: &BTreeSet<String>,
    ) -> Self {
        let mut handover = Self::default();
        let mut wanted = BTreeMap::new();
        for service in &desired.content.services {
            if due.contains(service.name()) && !desired.is_one_off(service) {
                let connect = service.request().service_connect_configuration.as_ref();
                handover.gained.insert(service.name(), claims(&changes.layout(service.name()), connect));
                wanted.insert(service.name(), service);
            }
        }
        for (name, known) in observed.services.iter().filter(|(name, _)| due.contains(*name)) {
            if changes.kind(Resource::Service, name) == Some(Kind::Removed) {
                handover.leaving.insert(name);
            } else if !wanted.contains_key(name.as_str()) {
                continue;
            }
            handover.add_claims(name, known, observed);
            let Some(surroundings) = observed.surroundings.get(name) else { continue };
            handover
                .ports
                .extend(surroundings.ports.obsolete_ports.iter().map(|port| (*port, name.as_str())));
            for domain in &surroundings.domains.0 {
                if wanted.get(name.as_str()).is_none_or(|service| !service.domains.contains(&domain.name)) {
                    handover.domains.insert(&domain.name, name);
                }
            }
        }
        handover
    }

    pub(super) fn leaving(&self) -> Vec<&'a str> {
        self.leaving.iter().copied().collect()
    }

    /// Notes that a service is deleted, with its ports and domains. Returns false if it has been already.
    pub(super) fn forget(&mut self, service: &str) -> bool {
        self.ports.retain(|_, holder| *holder != service);
        self.domains.retain(|_, holder| *holder != service);
        self.leaving.remove(service)
    }

    pub(super) fn holders_of_what_it_needs(&self, service: &str) -> BTreeSet<&'a str> {
        self.holders_of(self.gained.get(service)).collect()
    }

    /// Returns the services that write to a volume beside this one until they are deleted.
    pub(super) fn leaving_fellows(&self, service: &str) -> BTreeSet<String> {
        let volumes =
            self.kept.get(service).into_iter().flatten().filter(|claim| matches!(claim, Claim::Volume(_)));
        let holders = volumes.filter_map(|claim| self.holders.get(claim)).flatten();
        holders.filter(|holder| self.leaving.contains(*holder)).map(|holder| (*holder).to_owned()).collect()
    }

    /// Returns the steps that free the ports which a service is about to publish, or which its domains need.
    pub(super) fn free_ports_for(&mut self, service: &ProjectService) -> Vec<Step> {
        let published: BTreeSet<i32> = service.ports.iter().map(|port| port.port).collect();
        let mut needed = published.clone();
        if !service.domains.is_empty() {
            needed.extend(DOMAIN_PORTS);
        }
        // A service reuses a port of its own in the same call that closes it.
        let is_own_reused = |port: &i32, holder: &str| holder == service.name() && published.contains(port);
        let taken = self.ports.extract_if(.., |port, _| needed.contains(port));
        let mut steps = close_ports(taken.filter(|(port, holder)| !is_own_reused(port, holder)));
        if DOMAIN_PORTS.iter().any(|port| published.contains(port)) {
            steps.extend(remove_domains(std::mem::take(&mut self.domains)));
        }
        steps
    }

    pub(super) fn takes_domain(&self, service: &ProjectService) -> bool {
        !self.withheld_domains(service).is_empty()
    }

    pub(super) fn gives_up_domain(&self, service: &str) -> bool {
        self.domains.values().any(|holder| *holder == service)
    }

    pub(super) fn withheld_domains(&self, service: &ProjectService) -> BTreeSet<String> {
        service.domains.iter().filter(|name| self.domains.contains_key(name.as_str())).cloned().collect()
    }

    pub(super) fn move_domains_to(&mut self, service: &ProjectService) -> Vec<Step> {
        let taken = service.domains.iter().filter_map(|name| self.domains.remove_entry(name.as_str()));
        let moves = by_holder(taken).into_iter().map(|(from, names)| Step::MoveDomains {
            names: names.into_iter().map(str::to_owned).collect(),
            from: from.to_owned(),
            to: service.name().to_owned(),
        });
        moves.collect()
    }

    pub(super) fn has_leftovers(&self) -> bool {
        !(self.leaving.is_empty() && self.ports.is_empty() && self.domains.is_empty())
    }

    /// Returns the steps that remove all that nobody has taken over. A deleted service takes its ports and domains with it.
    pub(super) fn leftovers(&self) -> Vec<Step> {
        let stays = |holder: &&str| !self.leaving.contains(holder);
        let mut steps = remove_domains(self.domains.clone().into_iter().filter(|(_, holder)| stays(holder)));
        steps.extend(close_ports(self.ports.clone().into_iter().filter(|(_, holder)| stays(holder))));
        steps.extend(self.leaving.iter().map(|service| Step::Delete { service: (*service).to_owned() }));
        steps
    }

    fn add_claims(&mut self, name: &'a str, known: &ecs::Service, observed: &Observed) {
        let layout = observed.storage.definitions.get(name).map(Layout::of).unwrap_or_default();
        let connect = primary(known).and_then(|deployment| deployment.service_connect_configuration.as_ref());
        for claim in claims(&layout, connect) {
            if self.gained.get_mut(name).is_some_and(|wanted| wanted.remove(&claim)) {
                self.kept.entry(name).or_default().insert(claim);
            } else {
                self.holders.entry(claim).or_default().push(name);
            }
        }
    }

    fn holders_of(&self, claims: Option<&BTreeSet<Claim>>) -> impl Iterator<Item = &'a str> {
        claims.into_iter().flatten().filter_map(|claim| self.holders.get(claim)).flatten().copied()
    }
}

fn claims(layout: &Layout, connect: Option<&ecs::ServiceConnectConfiguration>) -> BTreeSet<Claim> {
    let mut claims: BTreeSet<Claim> = layout.written().into_iter().map(Claim::Volume).collect();
    for mount in layout.mounts() {
        if mount.is_writable && mount.outlives_task && mount.name.is_none() {
            claims.insert(Claim::Storage(mount.source.to_owned()));
        }
    }
    claims.extend(layout.host_ports().map(Claim::HostPort));
    for port in connect.into_iter().flat_map(|configuration| &configuration.services) {
        let name = port.discovery_name.as_deref().unwrap_or_else(|| port.port_name());
        claims.insert(Claim::DiscoveryName(name.to_owned()));
    }
    claims
}

fn close_ports<'a>(ports: impl IntoIterator<Item = (i32, &'a str)>) -> Vec<Step> {
    let step = |(service, ports): (&str, Vec<i32>)| Step::ClosePorts { service: service.to_owned(), ports };
    by_holder(ports).into_iter().map(step).collect()
}

fn remove_domains<'a>(domains: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<Step> {
    let step = |(service, names): (&str, Vec<&str>)| Step::RemoveDomains {
        service: service.to_owned(),
        names: names.into_iter().map(str::to_owned).collect(),
    };
    by_holder(domains).into_iter().map(step).collect()
}

fn by_holder<'a, T>(held: impl IntoIterator<Item = (T, &'a str)>) -> BTreeMap<&'a str, Vec<T>> {
    let mut groups: BTreeMap<&str, Vec<T>> = BTreeMap::new();
    for (thing, holder) in held {
        groups.entry(holder).or_default().push(thing);
    }
    groups
}
