//! Load balancers and target groups (Elastic Load Balancing v2), and the data derived from them: the tasks that receive
//! requests, and the proxies' routing table.
//!
//! Tasks are not stored as targets. They are derived from the services and their running tasks, so the log entry that
//! declares a host lost also removes its tasks from the targets. Only manually registered targets are stored.

// `Ipv4Addr` is imported from `core`, not `std::net`, because the model does no I/O.
use core::net::{Ipv4Addr, Ipv6Addr};
use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::elb::v2 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use self::address::Holder;
use self::attribute::{Attributes, Kind};
use self::classic::Classic;
use self::health::{GroupHealth, HealthUpdate};
use crate::core::arn::Scope;
use crate::core::error::{ApiError, Exception};
use crate::core::id::{Generation, TaskId};
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

pub mod address;
pub mod attribute;
pub mod classic;
pub mod compatibility;
pub mod health;
pub mod ipv6;
pub mod limits;
pub mod log;
pub mod login;
mod required_level;
pub mod tls_policy;
pub mod trust_store;

/// The hosted zone id of every load balancer. A Route 53 alias specifies it together with the load balancer's DNS name.
pub const HOSTED_ZONE: &str = "ZBERTH00000000";

/// The load balancing state of one region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// The load balancers, keyed by name.
    #[serde(default)]
    pub balancers: NameMap<Arc<LoadBalancer>>,
    /// The target groups, keyed by name.
    #[serde(default)]
    pub groups: NameMap<Arc<TargetGroup>>,
    /// The proxy that currently holds each virtual IP of a load balancer.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub holders: OrdMap<Ipv4Addr, Holder>,
    /// For each target group name, the proxies that run its health checks and their majority results. A group that is
    /// not listed is checked by every proxy.
    #[serde(default, skip_serializing_if = "NameMap::is_empty")]
    pub health: NameMap<Arc<GroupHealth>>,
    /// The trust stores, keyed by name.
    #[serde(default, skip_serializing_if = "NameMap::is_empty")]
    pub trust_stores: NameMap<Arc<trust_store::TrustStore>>,
    /// Empty until a login is used, and again after the last load balancer is deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sealed_login_key: Vec<u8>,
}

/// A load balancer with its listeners.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LoadBalancer {
    /// The name, which is unique in the region.
    pub name: String,
    /// The id used in ARNs. A load balancer that is recreated with the same name gets a different id.
    pub id: u64,
    pub created_at: Timestamp,
    /// The settings that the load balancer was created with, as the API returns them.
    pub spec: Wire<pb::LoadBalancer>,
    /// The listeners, in order of creation.
    pub listeners: Vec<Listener>,
    /// A counter that increases with every change to the load balancer.
    pub generation: Generation,
    /// The load balancer's attributes and tags.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
    /// The load balancer's virtual IP. With `None`, it listens on the addresses of all hosts that run a proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
    /// The virtual IPv6 address of a dual-stack load balancer. The host that holds `address` holds it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address_v6: Option<Ipv6Addr>,
    /// The capacity reservation, which has no effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity_units: Option<i32>,
    /// The settings of a Classic Load Balancer, from which its listeners, attributes and target groups are derived.
    /// `None` for other types.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub classic: Option<Classic>,
}

/// A listener: a port of a load balancer, with its rules and certificates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Listener {
    /// The id used in the listener's ARN.
    pub id: u64,
    pub port: u16,
    /// The listener's protocol and default actions, as the API returns them.
    pub spec: Wire<pb::Listener>,
    /// The routing rules, keyed by priority. The lowest number is evaluated first, and the default actions last.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rules: BTreeMap<u32, Rule>,
    /// The ARNs of the listener's certificates, other than the default certificate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<String>,
    /// The client secret of the `authenticate-oidc` action, which `spec` omits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sealed_secret: Vec<u8>,
    /// The listener's attributes and tags.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
}

/// A listener rule: the actions for requests that match its conditions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rule {
    /// The id used in the rule's ARN.
    pub id: u64,
    /// The rule's conditions, transforms and actions, as the API returns them.
    pub spec: Wire<pb::Rule>,
    /// The client secret of the `authenticate-oidc` action, which `spec` omits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sealed_secret: Vec<u8>,
    /// The rule's tags. Rules have no attributes.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
}

/// A target group: interchangeable targets to which a load balancer forwards traffic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TargetGroup {
    /// The name, which is unique in the region.
    pub name: String,
    /// The id used in the target group's ARN.
    pub id: u64,
    /// The settings that the target group was created with, as the API returns them.
    pub spec: Wire<pb::TargetGroup>,
    /// The target group's attributes and tags.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
    /// The manually registered targets, sorted. No two have the same id and port.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<Target>,
    /// A counter that increases with every change to the target group.
    #[serde(default)]
    pub generation: Generation,
}

/// A target that was registered manually, with RegisterTargets.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Target {
    /// An IP address or an instance id.
    pub id: String,
    pub port: u16,
    /// The availability zone that was specified when the target was registered.
    #[serde(default)]
    pub zone: String,
}

/// The attributes and tags of a load balancer, listener, rule or target group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// The attributes whose values differ from their defaults.
    #[serde(default)]
    pub attributes: BTreeMap<String, String>,
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
}

/// A command that changes the load balancing state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates or updates a load balancer. An update must increment the generation.
    PutBalancer(Box<LoadBalancer>),
    /// Deletes the named load balancer and its listeners.
    DeleteBalancer(String),
    /// Creates a target group.
    CreateGroup(Box<TargetGroup>),
    /// Deletes the named target group. Rejected if a listener forwards to it.
    DeleteGroup(String),
    /// Updates a target group. The update must increment the generation.
    PutGroup(Box<TargetGroup>),
    /// Assigns virtual IPs to proxies.
    HoldAddresses(Vec<(Ipv4Addr, Holder)>),
    /// Records the health checkers of target groups, and their verdicts on targets.
    NoteHealth(Vec<HealthUpdate>),
    /// Creates or updates a trust store. An update must increment the generation.
    PutTrustStore(Box<trust_store::TrustStore>),
    /// Deletes the trust store with this ARN. Rejected if a listener uses it.
    DeleteTrustStore(String),
    /// Stores the sealed login key, unless there is one.
    CreateLoginKey(Vec<u8>),
}

/// Whether a task is healthy and receives traffic from its service's load balancers. Derived from the health check
/// results of the task's targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskTargetStatus {
    /// The task passes the health checks and receives requests.
    Healthy,
    /// The task fails the load balancers' health checks.
    Unhealthy,
    /// The task is due to stop, and receives no more traffic.
    Released,
}

/// Returns the ARN and weight of each target group that `actions` forward to.
pub fn group_weights(actions: &[pb::Action]) -> impl Iterator<Item = (&str, u32)> {
    let configs = actions.iter().flat_map(|action| &action.forward_config);
    let tuples = configs.flat_map(|config| &config.target_groups);
    tuples.map(|tuple| (tuple.target_group_arn(), u32::try_from(tuple.weight.unwrap_or(1)).unwrap_or(0)))
}

/// Returns whether a listener or target protocol is HTTP or HTTPS. Traffic of other protocols is forwarded unchanged.
pub fn is_http(protocol: &str) -> bool {
    ["HTTP", "HTTPS"].contains(&protocol)
}

/// Returns whether a listener or target protocol uses TLS.
pub fn is_secure(protocol: &str) -> bool {
    ["HTTPS", "TLS"].contains(&protocol)
}

/// Returns the slash-separated part of an ARN at index `from_end`, counted from the end. In `targetgroup/NAME/ID`, the
/// name is at index 1.
fn arn_segment(arn: &str, from_end: usize) -> Option<&str> {
    arn.rsplit('/').nth(from_end)
}

// === impl Tables ===

impl Tables {
    /// Returns whether there are no load balancers, target groups or trust stores.
    pub fn is_empty(&self) -> bool {
        self.balancers.is_empty() && self.groups.is_empty() && self.trust_stores.is_empty()
    }

    /// Returns all load balancers, ordered by name.
    pub fn balancers(&self) -> impl Iterator<Item = &LoadBalancer> {
        self.balancers.values().map(AsRef::as_ref)
    }

    /// Returns all target groups, ordered by name.
    pub fn groups(&self) -> impl Iterator<Item = &TargetGroup> {
        self.groups.values().map(AsRef::as_ref)
    }

    /// Looks up a load balancer by its ARN.
    pub fn balancer(&self, arn: &str, scope: &Scope) -> Option<&LoadBalancer> {
        let found = self.balancers.get(arn_segment(arn, 1)?).map(AsRef::as_ref);
        found.filter(|balancer| balancer.arn(scope) == arn)
    }

    /// Looks up a listener by its ARN, and returns it with its load balancer.
    pub fn listener(&self, arn: &str, scope: &Scope) -> Option<(&LoadBalancer, &Listener)> {
        let balancer = self.balancers.get(arn_segment(arn, 2)?)?;
        let found = balancer.listeners.iter().find(|one| balancer.listener_arn(one, scope) == arn)?;
        Some((balancer, found))
    }

    /// Looks up a rule by its ARN, and returns its load balancer, listener and priority. The priority is `None` for the
    /// default rule.
    pub fn rule(&self, arn: &str, scope: &Scope) -> Option<(&LoadBalancer, &Listener, Option<u32>)> {
        let balancer = self.balancers.get(arn_segment(arn, 3)?)?;
        let is_it = |listener: &Listener, id| balancer.rule_arn(listener, id, scope) == arn;
        balancer.listeners.iter().find_map(|listener| {
            let default = is_it(listener, listener.id).then_some(None);
            let rule = || listener.rules.iter().find(|(_, rule)| is_it(listener, rule.id));
            let priority = default.or_else(|| rule().map(|(priority, _)| Some(*priority)))?;
            Some((balancer.as_ref(), listener, priority))
        })
    }

    /// Looks up a target group by its ARN.
    pub fn group(&self, arn: &str, scope: &Scope) -> Option<&TargetGroup> {
        let found = self.groups.get(arn_segment(arn, 1)?).map(AsRef::as_ref);
        found.filter(|group| group.arn(scope) == arn)
    }

    /// Returns the load balancers that have a listener or a rule that forwards to the target group with the ARN
    /// `group`.
    pub fn balancers_using<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a LoadBalancer> {
        self.balancers().filter(move |balancer| balancer.groups().any(|named| named == group))
    }
}

// === impl LoadBalancer ===

impl LoadBalancer {
    /// Returns whether two load balancers listen on a common address, in which case they cannot use the same port.
    pub fn shares_addresses(&self, other: &Self) -> bool {
        let (ours, theirs) = (&self.spec.host_addresses, &other.spec.host_addresses);
        let overlaps = ours.is_empty() || theirs.is_empty() || ours.iter().any(|one| theirs.contains(one));
        overlaps && self.address == other.address
    }

    pub fn has_port(&self, port: u16) -> bool {
        self.listeners.iter().any(|listener| listener.port == port)
    }

    /// Returns whether this is a Network Load Balancer, which forwards connections rather than HTTP requests.
    pub fn is_network(&self) -> bool {
        self.spec.r#type() == "network"
    }

    /// Returns the load balancer's type as it is spelled in ARNs.
    fn family(&self) -> &'static str {
        match self.spec.r#type() {
            "network" => "net",
            classic::TYPE => classic::TYPE,
            _ => "app",
        }
    }

    /// Returns the [`Kind`] that determines which attributes the load balancer supports.
    pub fn kind(&self) -> Kind {
        if self.is_network() { Kind::NetworkBalancer } else { Kind::Balancer }
    }

    /// Returns the load balancer's attributes, including defaults.
    pub fn attributes(&self) -> Attributes<'_> {
        Attributes::of(self.kind(), &self.settings.attributes)
    }

    /// Returns the attributes of one of the load balancer's listeners, including defaults.
    pub fn listener_attributes<'a>(&self, listener: &'a Listener) -> Attributes<'a> {
        Attributes::of(listener.kind(), &listener.settings.attributes)
    }

    pub fn arn(&self, scope: &Scope) -> String {
        scope.elb(format_args!("loadbalancer/{}/{}/{:016x}", self.family(), self.name, self.id))
    }

    /// Returns the load balancer's DNS name under `domain`.
    pub fn dns_name(&self, region: &str, domain: &str) -> String {
        let internal = if self.spec.scheme() == "internal" { "internal-" } else { "" };
        let place = if self.is_network() { format!("elb.{region}") } else { format!("{region}.elb") };
        format!("{internal}{}-{}.{place}.{domain}", self.name, self.id)
    }

    /// Returns the ARN of one of the load balancer's listeners.
    pub fn listener_arn(&self, listener: &Listener, scope: &Scope) -> String {
        let (family, name, own) = (self.family(), &self.name, self.id);
        scope.elb(format_args!("listener/{family}/{name}/{own:016x}/{:016x}", listener.id))
    }

    /// Returns the ARN of a listener's rule. The default rule has the id of its listener.
    pub fn rule_arn(&self, listener: &Listener, id: u64, scope: &Scope) -> String {
        let (family, name, own, listener) = (self.family(), &self.name, self.id, listener.id);
        scope.elb(format_args!("listener-rule/{family}/{name}/{own:016x}/{listener:016x}/{id:016x}"))
    }

    /// Returns the ARNs of the target groups that the load balancer forwards to. May contain duplicates.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.listeners.iter().flat_map(Listener::actions).flat_map(group_weights).map(|(group, _)| group)
    }

    /// Returns the JWKS URLs that the load balancer uses to verify clients' JWTs. May contain duplicates.
    pub fn jwks_endpoints(&self) -> impl Iterator<Item = &str> {
        let actions = self.listeners.iter().flat_map(Listener::actions).flatten();
        let checks = actions.filter_map(|action| action.jwt_validation_config.as_ref());
        checks.map(pb::JwtValidationConfig::jwks_endpoint)
    }

    /// Returns whether the load balancer has fields that controllers below feature level 16 would drop.
    fn has_fields_of_level_16(&self) -> bool {
        self.classic.is_some()
            || self.spec.enforce_security_group_inbound_rules_on_private_link_traffic.is_some()
            || self.spec.availability_zones.iter().any(|zone| !zone.load_balancer_addresses.is_empty())
            || self.listeners.iter().any(|listener| !listener.spec.alpn_policy.is_empty())
    }

    /// Returns whether the load balancer needs feature level 4. That is the case if it uses a feature added after Berth
    /// first released load balancers.
    pub fn needs_level_4(&self) -> bool {
        !self.settings.is_empty()
            || !self.spec.security_groups.is_empty()
            || self.spec.scheme() == "internal"
            || self.is_network()
            || self.listeners.iter().any(Listener::needs_level_4)
    }
}

// === impl Listener ===

impl Listener {
    /// Returns the actions of each of the listener's rules, followed by its default actions.
    pub fn actions(&self) -> impl Iterator<Item = &[pb::Action]> {
        let default = std::iter::once(self.spec.default_actions.as_slice());
        self.rules.values().map(|rule| rule.spec.actions.as_slice()).chain(default)
    }

    /// Returns the ARNs of the listener's certificates, the default certificate first.
    pub fn certificates(&self) -> impl Iterator<Item = &str> {
        let default = self.spec.certificates.iter().map(pb::Certificate::certificate_arn);
        default.chain(self.certificates.iter().map(String::as_str))
    }

    /// Returns the [`Kind`] that determines which attributes the listener supports.
    pub fn kind(&self) -> Kind {
        match self.spec.protocol() {
            "HTTP" | "HTTPS" => Kind::Listener,
            "UDP" => Kind::UdpListener,
            _ => Kind::NetworkListener,
        }
    }

    fn needs_level_4(&self) -> bool {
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
    pub fn arn(&self, scope: &Scope) -> String {
        scope.elb(format_args!("targetgroup/{}/{:016x}", self.name, self.id))
    }

    /// Returns the [`Kind`] that determines which attributes the target group supports.
    pub fn kind(&self) -> Kind {
        match self.spec.protocol() {
            "HTTP" | "HTTPS" => Kind::Group,
            "UDP" | "TCP_UDP" => Kind::UdpGroup,
            _ => Kind::NetworkGroup,
        }
    }

    /// Returns the target group's attributes, including defaults.
    pub fn attributes(&self) -> Attributes<'_> {
        Attributes::of(self.kind(), &self.settings.attributes)
    }

    /// Returns whether the target group uses TLS for traffic or for health checks.
    pub fn is_secure(&self) -> bool {
        is_secure(self.spec.protocol()) || is_secure(self.spec.health_check_protocol())
    }

    /// Returns whether the target group needs feature level 4. That is the case if it uses a feature added after Berth
    /// first released target groups.
    pub fn needs_level_4(&self) -> bool {
        !self.settings.is_empty() || !self.targets.is_empty() || self.spec.protocol_version() != "HTTP1"
    }
}

// === impl Settings ===

impl Settings {
    /// Returns whether no attributes and no tags are set.
    pub fn is_empty(&self) -> bool {
        self.attributes.is_empty() && self.tags.is_empty()
    }

    /// Returns settings with the given tags and all attributes at their defaults.
    pub fn tagged(tags: BTreeMap<String, String>) -> Self {
        Self { tags, attributes: BTreeMap::new() }
    }
}

/// Returns the error for deleting a target group that a listener or a rule still uses.
pub fn in_use(arn: &str) -> ApiError {
    let text = format!("Target group '{arn}' is currently in use by a listener or a rule");
    ApiError::new(Exception::ResourceInUse, text)
}

/// An update of a task's load balancer status, such as becoming healthy or being cleared to stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskTargetStatusUpdate {
    pub task: TaskId,
    /// The task's new load balancer status.
    pub standing: TaskTargetStatus,
}
