//! Load balancers and target groups, and what follows from them: which tasks get requests, and the table that proxies serve.
//!
//! Tasks are targets without being written down. They follow from services and the tasks that run, so those of a lost host are gone in the entry
//! that declares it lost. Only what a client registered by hand is stored.

// The type of an address, which is in `core` because it does no IO.
use core::net::Ipv4Addr;
use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::elb::v2 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use self::address::Holder;
use self::attribute::{ACCESS_LOGS, Attributes, Kind};
use self::classic::Classic;
use self::health::{GroupHealth, HealthNote};
use crate::core::arn::Scope;
use crate::core::error::{ApiError, Exception};
use crate::core::id::{Generation, TaskId};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

pub mod address;
pub(crate) mod apply;
pub mod attribute;
pub mod classic;
pub mod compatibility;
pub mod health;
pub mod limits;
pub mod plan;
pub mod tls_policy;
pub mod validate;
pub mod view;

/// The hosted zone id of every load balancer, which Route 53 aliases name beside its DNS name.
pub const HOSTED_ZONE: &str = "ZBERTH00000000";

/// Everything of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// By name.
    #[serde(default)]
    pub(crate) balancers: OrdMap<String, Arc<LoadBalancer>>,
    /// By name.
    #[serde(default)]
    pub(crate) groups: OrdMap<String, Arc<TargetGroup>>,
    /// Which proxy has each of the addresses that load balancers have to themselves.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) holders: OrdMap<Ipv4Addr, Holder>,
    /// Checkers and verdicts, by the name of the target group. Every proxy checks a group that is not listed.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) health: OrdMap<String, Arc<GroupHealth>>,
}

/// A load balancer with its listeners.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LoadBalancer {
    /// Unique in the region.
    pub name: String,
    /// Stands in ARNs. Another one of the same name has another.
    pub id: u64,
    /// When it was made.
    pub created_at: Timestamp,
    /// What it was made with, as it is shown.
    pub spec: Wire<pb::LoadBalancer>,
    /// In the order in which they were made.
    pub listeners: Vec<Listener>,
    /// Counts up with every change.
    pub generation: Generation,
    /// Attributes and tags.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
    /// Its own address. Without one it listens at those of all hosts with a proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
    /// Set for a Classic Load Balancer, whose listeners, attributes and target groups are derived from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub classic: Option<Classic>,
}

/// A port of a load balancer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Listener {
    /// Stands in ARNs.
    pub id: u64,
    /// The port.
    pub port: u16,
    /// Its protocol and its default actions, as they are shown.
    pub spec: Wire<pb::Listener>,
    /// What is done with some requests, by priority: the lowest is asked first. The default actions come last.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rules: BTreeMap<u32, Rule>,
    /// ARNs of the certificates that it has beside its default one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<String>,
    /// Attributes and tags.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
}

/// What is done with the requests of a kind.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rule {
    /// Stands in ARNs.
    pub id: u64,
    /// Conditions, transforms and actions, as they are shown.
    pub spec: Wire<pb::Rule>,
    /// Tags; a rule has no attributes.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
}

/// Targets that are alike.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TargetGroup {
    /// Unique in the region.
    pub name: String,
    /// Stands in ARNs.
    pub id: u64,
    /// What it was made with, as it is shown.
    pub spec: Wire<pb::TargetGroup>,
    /// Attributes and tags.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
    /// What was registered by hand, in order; no two have the same id and port.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<Target>,
    /// Counts up with every change.
    #[serde(default)]
    pub generation: Generation,
}

/// Somebody who was registered by hand.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Target {
    /// An address, or the id of an instance.
    pub id: String,
    /// The port.
    pub port: u16,
    /// The zone that was said of it.
    #[serde(default)]
    pub zone: String,
}

/// What can be set of a thing, whatever it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// Attributes that are not as they are by themselves.
    #[serde(default)]
    pub attributes: BTreeMap<String, String>,
    /// What people mark it with.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
}

/// A change of the tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Makes a load balancer, or replaces it by its next generation.
    PutBalancer(Box<LoadBalancer>),
    /// Takes a load balancer out, with its listeners.
    DeleteBalancer(String),
    /// Makes a target group.
    CreateGroup(Box<TargetGroup>),
    /// Takes a target group out that no listener names.
    DeleteGroup(String),
    /// Replaces a target group by its next generation.
    PutGroup(Box<TargetGroup>),
    /// Says which proxies have these addresses from now on.
    HoldAddresses(Vec<(Ipv4Addr, Holder)>),
    /// Records checkers and verdicts of target groups.
    NoteHealth(Vec<HealthNote>),
}

/// How a task stands with the load balancers of its service, by the verdicts on its targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// It gets requests.
    Healthy,
    /// It fails their health checks.
    Unhealthy,
    /// It was to stop, and nobody sends it anything any more.
    Released,
}

/// The target groups that actions forward to, and what each gets.
pub fn shares(actions: &[pb::Action]) -> impl Iterator<Item = (&str, u32)> {
    let configs = actions.iter().flat_map(|action| &action.forward_config);
    let tuples = configs.flat_map(|config| &config.target_groups);
    tuples.map(|tuple| (tuple.target_group_arn(), u32::try_from(tuple.weight.unwrap_or(1)).unwrap_or(0)))
}

/// Whether targets and listeners of this protocol speak HTTP. What others say is passed on as it is.
pub fn is_http(protocol: &str) -> bool {
    ["HTTP", "HTTPS"].contains(&protocol)
}

/// Whether it is spoken over TLS.
pub fn is_secure(protocol: &str) -> bool {
    ["HTTPS", "TLS"].contains(&protocol)
}

/// The `from_end`th part of an ARN, counted from its end: `targetgroup/NAME/ID` has its name at 1.
fn part(arn: &str, from_end: usize) -> Option<&str> {
    arn.rsplit('/').nth(from_end)
}

// === impl Tables ===

impl Tables {
    /// Whether there is nothing.
    pub fn is_empty(&self) -> bool {
        self.balancers.is_empty() && self.groups.is_empty()
    }

    /// Every load balancer, by name.
    pub fn balancers(&self) -> impl Iterator<Item = &LoadBalancer> {
        self.balancers.values().map(AsRef::as_ref)
    }

    /// Every target group, by name.
    pub fn groups(&self) -> impl Iterator<Item = &TargetGroup> {
        self.groups.values().map(AsRef::as_ref)
    }

    /// The load balancer of an ARN.
    pub fn balancer(&self, arn: &str, scope: &Scope) -> Option<&LoadBalancer> {
        let found = self.balancers.get(part(arn, 1)?).map(AsRef::as_ref);
        found.filter(|balancer| balancer.arn(scope) == arn)
    }

    /// The listener of an ARN, with its load balancer.
    pub fn listener(&self, arn: &str, scope: &Scope) -> Option<(&LoadBalancer, &Listener)> {
        let balancer = self.balancers.get(part(arn, 2)?)?;
        let found = balancer.listeners.iter().find(|one| balancer.listener_arn(one, scope) == arn)?;
        Some((balancer, found))
    }

    /// The listener that has the rule of an ARN, and the priority of that; none for its default.
    pub fn rule(&self, arn: &str, scope: &Scope) -> Option<(&LoadBalancer, &Listener, Option<u32>)> {
        let balancer = self.balancers.get(part(arn, 3)?)?;
        let is_it = |listener: &Listener, id| balancer.rule_arn(listener, id, scope) == arn;
        balancer.listeners.iter().find_map(|listener| {
            let default = is_it(listener, listener.id).then_some(None);
            let rule = || listener.rules.iter().find(|(_, rule)| is_it(listener, rule.id));
            let priority = default.or_else(|| rule().map(|(priority, _)| Some(*priority)))?;
            Some((balancer.as_ref(), listener, priority))
        })
    }

    /// The target group of an ARN.
    pub fn group(&self, arn: &str, scope: &Scope) -> Option<&TargetGroup> {
        let found = self.groups.get(part(arn, 1)?).map(AsRef::as_ref);
        found.filter(|group| group.arn(scope) == arn)
    }

    /// The load balancers of which a listener or a rule forwards to this target group.
    pub fn users<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a LoadBalancer> {
        self.balancers().filter(move |balancer| balancer.groups().any(|named| named == group))
    }
}

// === impl LoadBalancer ===

impl LoadBalancer {
    /// Whether both listen on some address, so that they cannot have the same port.
    pub(crate) fn shares_addresses(&self, other: &Self) -> bool {
        let (ours, theirs) = (&self.spec.host_addresses, &other.spec.host_addresses);
        let overlaps = ours.is_empty() || theirs.is_empty() || ours.iter().any(|one| theirs.contains(one));
        overlaps && self.address == other.address
    }

    pub(crate) fn has_port(&self, port: u16) -> bool {
        self.listeners.iter().any(|listener| listener.port == port)
    }

    /// Whether it passes on connections, and not requests.
    pub fn is_network(&self) -> bool {
        self.spec.r#type() == "network"
    }

    /// What ARNs have for its type.
    fn family(&self) -> &'static str {
        match self.spec.r#type() {
            "network" => "net",
            classic::TYPE => classic::TYPE,
            _ => "app",
        }
    }

    /// Which attributes it has.
    pub fn kind(&self) -> Kind {
        if self.is_network() { Kind::NetworkBalancer } else { Kind::Balancer }
    }

    /// Its attributes.
    pub fn attributes(&self) -> Attributes<'_> {
        Attributes::of(self.kind(), &self.settings.attributes)
    }

    /// Those of one of its listeners.
    pub fn listener_attributes<'a>(&self, listener: &'a Listener) -> Attributes<'a> {
        Attributes::of(listener.kind(), &listener.settings.attributes)
    }

    /// Its ARN.
    pub fn arn(&self, scope: &Scope) -> String {
        scope.elb(format_args!("loadbalancer/{}/{}/{:016x}", self.family(), self.name, self.id))
    }

    /// Its name in this domain.
    pub fn dns_name(&self, region: &str, domain: &str) -> String {
        let internal = if self.spec.scheme() == "internal" { "internal-" } else { "" };
        let place = if self.is_network() { format!("elb.{region}") } else { format!("{region}.elb") };
        format!("{internal}{}-{}.{place}.{domain}", self.name, self.id)
    }

    /// The ARN of one of its listeners.
    pub fn listener_arn(&self, listener: &Listener, scope: &Scope) -> String {
        let (family, name, own) = (self.family(), &self.name, self.id);
        scope.elb(format_args!("listener/{family}/{name}/{own:016x}/{:016x}", listener.id))
    }

    /// The ARN of a rule of a listener. The default rule has the id of its listener.
    pub fn rule_arn(&self, listener: &Listener, id: u64, scope: &Scope) -> String {
        let (family, name, own, listener) = (self.family(), &self.name, self.id, listener.id);
        scope.elb(format_args!("listener-rule/{family}/{name}/{own:016x}/{listener:016x}/{id:016x}"))
    }

    /// The target groups that it forwards to, some of them more than once.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.listeners.iter().flat_map(Listener::actions).flat_map(shares).map(|(group, _)| group)
    }

    /// The URLs of the keys that tokens of its clients are signed with, some of them more than once.
    pub fn key_sets(&self) -> impl Iterator<Item = &str> {
        let actions = self.listeners.iter().flat_map(Listener::actions).flatten();
        let checks = actions.filter_map(|action| action.jwt_validation_config.as_ref());
        checks.map(pb::JwtValidationConfig::jwks_endpoint)
    }

    /// Whether it has fields that controllers below feature level 16 would drop.
    fn has_fields_of_level_16(&self) -> bool {
        self.classic.is_some()
            || self.spec.enforce_security_group_inbound_rules_on_private_link_traffic.is_some()
            || self.spec.availability_zones.iter().any(|zone| !zone.load_balancer_addresses.is_empty())
            || self.listeners.iter().any(|listener| !listener.spec.alpn_policy.is_empty())
    }

    /// Whether it has something that the first release with load balancers did not know.
    pub fn is_new(&self) -> bool {
        !self.settings.is_empty()
            || !self.spec.security_groups.is_empty()
            || self.spec.scheme() == "internal"
            || self.is_network()
            || self.listeners.iter().any(Listener::is_new)
    }
}

// === impl Listener ===

impl Listener {
    /// The actions of its rules, and then those that it has by default.
    pub fn actions(&self) -> impl Iterator<Item = &[pb::Action]> {
        let default = std::iter::once(self.spec.default_actions.as_slice());
        self.rules.values().map(|rule| rule.spec.actions.as_slice()).chain(default)
    }

    /// ARNs of its certificates, the default one first.
    pub fn certificates(&self) -> impl Iterator<Item = &str> {
        let default = self.spec.certificates.iter().map(pb::Certificate::certificate_arn);
        default.chain(self.certificates.iter().map(String::as_str))
    }

    /// Which attributes it has.
    pub fn kind(&self) -> Kind {
        match self.spec.protocol() {
            "HTTP" | "HTTPS" => Kind::Listener,
            "UDP" => Kind::DatagramListener,
            _ => Kind::NetworkListener,
        }
    }

    fn is_new(&self) -> bool {
        let is_new = |action: &pb::Action| {
            let sticks = |config: &pb::ForwardConfig| config.target_group_stickiness_config.is_some();
            action.r#type() != "forward" || action.forward_config.as_ref().is_some_and(sticks)
        };
        !self.rules.is_empty()
            || !self.settings.is_empty()
            || self.spec.protocol() != "HTTP"
            || self.spec.default_actions.iter().any(is_new)
    }
}

// === impl TargetGroup ===

impl TargetGroup {
    /// Its ARN.
    pub fn arn(&self, scope: &Scope) -> String {
        scope.elb(format_args!("targetgroup/{}/{:016x}", self.name, self.id))
    }

    /// Which attributes it has.
    pub fn kind(&self) -> Kind {
        match self.spec.protocol() {
            "HTTP" | "HTTPS" => Kind::Group,
            "UDP" | "TCP_UDP" => Kind::DatagramGroup,
            _ => Kind::NetworkGroup,
        }
    }

    /// Its attributes.
    pub fn attributes(&self) -> Attributes<'_> {
        Attributes::of(self.kind(), &self.settings.attributes)
    }

    /// Whether its targets are spoken to over TLS, or are checked so.
    pub fn is_secure(&self) -> bool {
        is_secure(self.spec.protocol()) || is_secure(self.spec.health_check_protocol())
    }

    /// Whether it has something that the first release with target groups did not know.
    pub fn is_new(&self) -> bool {
        !self.settings.is_empty() || !self.targets.is_empty() || self.spec.protocol_version() != "HTTP1"
    }
}

// === impl Settings ===

impl Settings {
    /// Whether nothing was set.
    pub fn is_empty(&self) -> bool {
        self.attributes.is_empty() && self.tags.is_empty()
    }

    /// Tags, and every attribute as it is by itself.
    pub fn tagged(tags: BTreeMap<String, String>) -> Self {
        Self { tags, attributes: BTreeMap::new() }
    }
}

// === impl Command ===

impl Command {
    /// See [`crate::level`].
    pub(crate) fn level(&self) -> u32 {
        match self {
            Self::NoteHealth(_) => health::LEVEL,
            Self::PutBalancer(balancer) if balancer.has_fields_of_level_16() => 16,
            Self::PutBalancer(balancer) if !balancer.spec.host_addresses.is_empty() => 12,
            Self::PutBalancer(balancer) if balancer.key_sets().next().is_some() => 6,
            Self::HoldAddresses(_) => 5,
            Self::PutBalancer(balancer)
                if balancer.address.is_some() || balancer.settings.attributes.contains_key(ACCESS_LOGS) =>
            {
                5
            }
            Self::CreateGroup(group) | Self::PutGroup(group) if group.is_secure() => 5,
            Self::PutBalancer(balancer) if balancer.is_new() => 4,
            Self::CreateGroup(group) if group.is_new() => 4,
            Self::PutGroup(_) => 4,
            Self::PutBalancer(_) | Self::CreateGroup(_) | Self::DeleteBalancer(_) | Self::DeleteGroup(_) => 3,
        }
    }
}

/// The refusal to delete a target group that a listener names.
pub(crate) fn in_use(arn: &str) -> ApiError {
    let text = format!("Target group '{arn}' is currently in use by a listener or a rule");
    ApiError::new(Exception::ResourceInUse, text)
}

/// How a task stands with the load balancers of its service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandingNote {
    /// The task.
    pub task: TaskId,
    /// How it stands.
    pub standing: Standing,
}
