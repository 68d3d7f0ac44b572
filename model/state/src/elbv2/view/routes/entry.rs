//! An entry of a routing table, and the encoded form in which a proxy receives it.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;

use berth_proto::rpc::Portable as _;
use berth_proto::traffic::v1 as wire;

use crate::servicediscovery::view::admission::{Clients, Policy};

/// An entry of a routing table: a listener, target group or certificate, encoded once for all proxies.
#[derive(Debug, PartialEq)]
pub struct Entry {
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

    /// Returns a number that changes whenever [`Self::message`] does. A reconnect compares hundreds of versions for each
    /// entry that it sends, so this encodes nothing.
    pub(super) fn version(&self, proxy: &str, clients: &Clients) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.hash, self.handover.as_ref().map(|it| (&it.restored, &it.stopping))).hash(&mut hasher);
        match (&self.value, &self.policy) {
            (Value::Listener(_), Some(policy)) => {
                policy.admitted(clients).for_each(|address| (true, address).hash(&mut hasher));
                policy.barred(clients).for_each(|address| (false, address).hash(&mut hasher));
            }
            (Value::Group(_), _) => self.is_checked_elsewhere(proxy).hash(&mut hasher),
            _ => {}
        }
        hasher.finish()
    }

    /// Encodes the entry for one proxy. The proxy's own fields follow the shared body, and protobuf decoding merges the two.
    pub(super) fn message(&self, key: u64, proxy: &str, clients: &Clients) -> wire::Entry {
        let (kind, own_fields) = match &self.value {
            Value::Listener(_) => {
                let additions = self.policy.as_ref().and_then(|policy| policy.additions(clients));
                (wire::EntryKind::Listener, additions.map(|it| it.written()).unwrap_or_default())
            }
            Value::Group(_) => {
                let is_checked_elsewhere = self.is_checked_elsewhere(proxy);
                let own = wire::TargetGroup { is_checked_elsewhere, ..wire::TargetGroup::default() };
                (wire::EntryKind::TargetGroup, own.written())
            }
            Value::Certificate(_) => (wire::EntryKind::Certificate, Vec::new()),
        };
        wire::Entry {
            key,
            version: self.version(proxy, clients),
            kind: kind.into(),
            body: [self.body.as_slice(), &own_fields].concat(),
            handover: self.handover.clone(),
        }
    }
}
