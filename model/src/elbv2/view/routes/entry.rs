//! An entry of a routing table, and the encoded form in which a proxy receives it.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;

use berth_proto::rpc::Portable as _;
use berth_proto::traffic::v1 as wire;

use crate::servicediscovery::view::admission::{Clients, Policy};

/// An entry of a routing table: a listener, target group or certificate, encoded once for all proxies.
#[derive(Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) value: Value,
    /// The protobuf encoding of `value`. `hash` is the hash of these bytes.
    pub(super) body: Vec<u8>,
    pub(super) hash: u64,
    /// Whether the entry is sent only to proxies that may receive private keys.
    pub(super) needs_keys: bool,
    /// The access policy for the callers of a Service Connect port. A target group with a policy is sent only to hosts
    /// that run a permitted caller.
    pub(super) policy: Option<Arc<Policy>>,
    /// The proxies that run a target group's health checks. `None` means all proxies.
    pub(super) checkers: Option<Vec<String>>,
    pub(super) handover: Option<wire::Handover>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Value {
    Listener(Box<wire::Listener>),
    Group(Box<wire::TargetGroup>),
    Certificate(wire::Certificate),
}

/// A routing table entry, rendered for one particular proxy.
pub(super) struct RenderedEntry<'a> {
    entry: &'a Entry,
    /// The encoded proxy-specific fields that are appended to the shared body. Protobuf decoding merges them into the
    /// message.
    suffix: Vec<u8>,
    pub(super) version: u64,
}

/// Hashes a value for use as an entry's key or version. Different Berth builds may hash differently. In that case, a
/// proxy that switches to a controller of another build receives its whole table again.
pub(super) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

// === impl Entry ===

impl Entry {
    pub(super) fn new(value: Value) -> Self {
        let (body, needs_keys) = match &value {
            Value::Listener(listener) => (listener.written(), listener.tls.is_some() || listener.is_passage),
            Value::Group(group) => (group.written(), false),
            Value::Certificate(certificate) => (certificate.written(), true),
        };
        Self { value, hash: hash(&body), body, needs_keys, policy: None, checkers: None, handover: None }
    }

    pub(super) fn key(&self, owner: &str) -> u64 {
        match &self.value {
            Value::Listener(it) => hash(&(owner, &it.address, it.port, it.is_datagram)),
            Value::Group(group) => hash(&group.arn),
            Value::Certificate(certificate) => hash(&certificate.arn),
        }
    }

    /// Returns whether this routing table entry is sent to a proxy that serves these `clients`. `has_keys` is whether
    /// the proxy may receive private keys.
    pub(super) fn is_for(&self, has_keys: bool, clients: &Clients) -> bool {
        let is_unused = matches!(self.value, Value::Group(_))
            && self.policy.as_ref().is_some_and(|policy| !policy.has_callers(clients));
        (has_keys || !self.needs_keys) && !is_unused
    }

    /// Returns whether `proxy` leaves this target group's health checks to other proxies. Always false while traffic
    /// moves to new tasks after a backup is restored, because a proxy then has targets that the other proxies do not
    /// know.
    pub(super) fn is_checked_elsewhere(&self, proxy: &str) -> bool {
        self.handover.is_none() && self.checkers.as_ref().is_some_and(|all| all.iter().all(|id| id != proxy))
    }

    pub(super) fn render(&self, proxy: &str, clients: &Clients) -> RenderedEntry<'_> {
        let suffix = match (&self.value, &self.policy) {
            (Value::Listener(_), Some(policy)) => {
                policy.additions(clients).map(|additions| additions.written()).unwrap_or_default()
            }
            (Value::Group(_), _) if self.is_checked_elsewhere(proxy) => {
                wire::TargetGroup { is_checked_elsewhere: true, ..wire::TargetGroup::default() }.written()
            }
            _ => Vec::new(),
        };
        let handover = self.handover.as_ref().map(|it| (&it.restored, &it.stopping));
        let is_common = suffix.is_empty() && handover.is_none();
        let version = if is_common { self.hash } else { hash(&(self.hash, &suffix, handover)) };
        RenderedEntry { entry: self, suffix, version }
    }
}

// === impl RenderedEntry ===

impl RenderedEntry<'_> {
    pub(super) fn message(&self, key: u64) -> wire::Entry {
        let kind = match self.entry.value {
            Value::Listener(_) => wire::EntryKind::Listener,
            Value::Group(_) => wire::EntryKind::TargetGroup,
            Value::Certificate(_) => wire::EntryKind::Certificate,
        };
        wire::Entry {
            key,
            version: self.version,
            kind: kind.into(),
            body: [self.entry.body.as_slice(), &self.suffix].concat(),
            handover: self.entry.handover.clone(),
        }
    }
}
