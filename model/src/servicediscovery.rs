//! Names of services, as AWS Cloud Map has them: namespaces, the names in them, and who is found under each.
//!
//! Tasks are found without being written down: they follow from services that name a registry, so one that is to stop is gone in the entry that
//! says so. Only what a client registered by hand is stored.

// The type of an address, which is in `core` because it does no IO.
use core::net::Ipv4Addr;
use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::discovery::v1 as pb;
use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::error::{ApiError, Exception};
use crate::core::id::{Generation, ServiceKey};
use crate::core::time::Timestamp;

pub(crate) mod apply;
pub mod limits;
pub mod validate;
pub mod view;

/// Everything of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// By id.
    #[serde(default)]
    pub(crate) namespaces: OrdMap<String, Arc<Namespace>>,
    /// By id.
    #[serde(default)]
    pub(crate) names: OrdMap<String, Arc<Name>>,
    /// What was done, the newest last.
    #[serde(default)]
    pub(crate) operations: Vector<Arc<Operation>>,
}

/// Where names are unique.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespace {
    /// `ns-` and 16 letters and digits.
    pub id: String,
    /// What names end with.
    pub name: String,
    /// Who is asked for them.
    pub kind: Kind,
    /// For people.
    pub description: String,
    /// By which a repeated request is known.
    pub request_id: String,
    /// How long a resolver may remember that there is no such name, in seconds.
    pub ttl_s: u32,
    /// When it was made.
    pub created_at: Timestamp,
    /// What people mark it with.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// Counts up with every change.
    pub generation: Generation,
}

/// Who is asked for the names of a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// The API alone.
    Http,
    /// Resolvers of the cluster as well.
    Private,
    /// As [`Kind::Private`]. Somebody else may know other names of the same zone.
    Public,
}

/// What Cloud Map calls a service: a name that leads to instances.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Name {
    /// `srv-` and 16 letters and digits.
    pub id: String,
    /// Unique in its namespace.
    pub name: String,
    /// The id of that.
    pub namespace: String,
    /// For people.
    pub description: String,
    /// By which a repeated request is known.
    pub request_id: String,
    /// What resolvers say; nothing for one that only the API knows.
    pub records: Option<Records>,
    /// Whether somebody tells how those are that were registered by hand.
    pub is_checked: bool,
    /// When it was made.
    pub created_at: Timestamp,
    /// What clients keep with it.
    #[serde(default)]
    pub attributes: BTreeMap<String, String>,
    /// What people mark it with.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// Counts up with every change but those of its instances.
    pub generation: Generation,
    /// Those that were registered by hand, by id.
    #[serde(default)]
    pub instances: OrdMap<String, Arc<Instance>>,
    /// When one of those came or went.
    #[serde(default)]
    pub instances_at: Timestamp,
    /// The service of which a port is reached by it, over proxies. It goes with that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<ServiceKey>,
    /// What stands for it on every host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<Ipv4Addr>,
}

/// What resolvers say of a name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Records {
    /// One instance at a time, instead of several.
    pub is_weighted: bool,
    /// `A`, `AAAA`, `SRV` or `CNAME`, and how many seconds each may be remembered.
    pub ttls_s: BTreeMap<String, u32>,
}

/// Somebody who was registered by hand.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// Where it is, and what else was said of it.
    pub attributes: BTreeMap<String, String>,
    /// By which a repeated request is known.
    pub request_id: String,
    /// What somebody said of its health.
    pub is_ill: bool,
}

/// Something that was done. Clients ask whether it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// What they ask with.
    pub id: String,
    /// Such as `CREATE_NAMESPACE`.
    pub kind: String,
    /// When it was.
    pub at: Timestamp,
    /// Such as `NAMESPACE`, and the id of that.
    pub targets: BTreeMap<String, String>,
}

/// A change of the tables, and what clients hear of it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// What changes.
    pub change: Change,
    /// None for what clients need not ask about.
    pub operation: Option<Operation>,
}

/// See [`Command`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// Makes a namespace, or replaces it by its next generation.
    PutNamespace(Box<Namespace>),
    /// Takes out a namespace without names.
    DeleteNamespace(String),
    /// Makes a name, or replaces it by its next generation. Its instances stay.
    PutName(Box<Name>),
    /// Takes out a name without instances.
    DeleteName(String),
    /// Registers an instance, or replaces it.
    PutInstance {
        /// The id of its name.
        name: String,
        /// Its own.
        id: String,
        /// The instance.
        instance: Instance,
    },
    /// Takes out an instance.
    DeleteInstance {
        /// The id of its name.
        name: String,
        /// Its own.
        id: String,
    },
}

// === impl Tables ===

impl Tables {
    /// Whether there is nothing that anybody could ask for.
    pub fn is_empty(&self) -> bool {
        self.namespaces.is_empty() && self.operations.is_empty()
    }

    /// Every namespace, by id.
    pub fn namespaces(&self) -> impl Iterator<Item = &Namespace> {
        self.namespaces.values().map(AsRef::as_ref)
    }

    /// A namespace by its id.
    pub fn namespace(&self, id: &str) -> Option<&Namespace> {
        self.namespaces.get(id).map(AsRef::as_ref)
    }

    /// Every name, by id.
    pub fn names(&self) -> impl Iterator<Item = &Name> {
        self.names.values().map(AsRef::as_ref)
    }

    /// The names of a namespace.
    pub fn names_in<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Name> {
        self.names().filter(move |name| name.namespace == namespace)
    }

    /// A name by its id.
    pub fn name(&self, id: &str) -> Option<&Name> {
        self.names.get(id).map(AsRef::as_ref)
    }

    /// A name by the ARN that services have in their registries.
    pub fn registry(&self, arn: &str, scope: &Scope) -> Option<&Name> {
        let found = self.name(arn.rsplit('/').next()?)?;
        (found.arn(scope) == arn).then_some(found)
    }

    /// The same with one name more.
    pub(crate) fn with(&self, name: Name) -> Self {
        let names = self.names.update(name.id.clone(), Arc::new(name));
        Self { names, ..self.clone() }
    }

    /// What was done, the newest first.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.operations.iter().rev().map(AsRef::as_ref)
    }
}

// === impl Namespace ===

impl Namespace {
    /// Its ARN.
    pub fn arn(&self, scope: &Scope) -> String {
        scope.discovery(format_args!("namespace/{}", self.id))
    }
}

// === impl Kind ===

impl Kind {
    /// As the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "HTTP",
            Self::Private => "DNS_PRIVATE",
            Self::Public => "DNS_PUBLIC",
        }
    }

    /// Whether resolvers know its names.
    pub const fn has_records(self) -> bool {
        match self {
            Self::Private | Self::Public => true,
            Self::Http => false,
        }
    }
}

// === impl Name ===

impl Name {
    /// Its ARN.
    pub fn arn(&self, scope: &Scope) -> String {
        scope.discovery(format_args!("service/{}", self.id))
    }

    /// As it is shown, in a namespace of this kind.
    pub fn dns_config(&self) -> Option<pb::DnsConfig> {
        let records = self.records.as_ref()?;
        let record = |(kind, ttl_s): (&String, &u32)| pb::DnsRecord {
            r#type: Some(kind.clone()),
            ttl: Some(i64::from(*ttl_s)),
        };
        Some(pb::DnsConfig {
            namespace_id: Some(self.namespace.clone()),
            routing_policy: Some(if records.is_weighted { "WEIGHTED" } else { "MULTIVALUE" }.to_owned()),
            dns_records: records.ttls_s.iter().map(record).collect(),
        })
    }
}

/// The next generation of a name, as it is. Its instances are where they are.
pub(crate) fn next_of(name: &Name) -> Name {
    Name { generation: name.generation + 1, instances: imbl::OrdMap::new(), ..name.clone() }
}

/// The refusal to delete a namespace that has names.
pub(crate) fn namespace_in_use() -> ApiError {
    let text = "Namespace has associated services; delete the services before deleting the namespace";
    ApiError::new(Exception::DiscoveryInUse, text)
}

/// The refusal to delete a name that has instances.
pub(crate) fn name_in_use() -> ApiError {
    let text = "Service contains registered instances; delete the instances before deleting the service";
    ApiError::new(Exception::DiscoveryInUse, text)
}
