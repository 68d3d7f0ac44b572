//! AWS Cloud Map: namespaces, their services (called [`CloudMapService`] here), and the instances of each service.
//!
//! Tasks are not stored as instances. They are derived from the ECS services that have a service registry, so a task
//! disappears from discovery in the same log entry that requests its stop. Only instances that a client registered
//! manually are stored.

// Imported from `core`, because the model does no I/O and needs only the address type.
use core::net::Ipv4Addr;
use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::discovery::v1 as pb;
use imbl::Vector;
use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::error::{ApiError, Exception};
use crate::core::id::{Generation, ServiceKey};
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;

pub mod connect_network;
pub mod limits;
pub mod name_update;

/// The Cloud Map namespaces, services and operations of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// The namespaces, by id.
    #[serde(default)]
    pub namespaces: NameMap<Arc<Namespace>>,
    /// The Cloud Map services, by id.
    #[serde(default)]
    pub names: NameMap<Arc<CloudMapService>>,
    /// The recent operations, oldest first.
    #[serde(default)]
    pub operations: Vector<Arc<Operation>>,
}

/// A Cloud Map namespace, within which service names are unique.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespace {
    /// The namespace's id: `ns-` followed by 16 letters and digits.
    pub id: String,
    /// The namespace's name, which is the suffix of its services' DNS names.
    pub name: String,
    /// Whether services are discovered only through the API, or also through DNS.
    pub kind: Kind,
    pub description: String,
    /// The `CreatorRequestId`, which identifies a retried create request.
    pub request_id: String,
    /// The SOA TTL: how long a resolver may cache that a name does not exist, in seconds.
    pub ttl_s: u32,
    pub created_at: Timestamp,
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// Incremented on every change.
    pub generation: Generation,
}

/// The type of a namespace, which determines how its services are discovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// Services are discovered only through the API.
    Http,
    /// Services are discovered through the API and through Berth's DNS resolvers.
    Private,
    /// A public namespace. It works like [`Kind::Private`], but external DNS servers may have other names in its zone.
    Public,
}

/// A Cloud Map service: a name that resolves to instances.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CloudMapService {
    /// The Cloud Map service's id: `srv-` followed by 16 letters and digits.
    pub id: String,
    /// The Cloud Map service's name, which is unique within the namespace.
    pub name: String,
    /// The id of the namespace.
    pub namespace: String,
    pub description: String,
    /// The `CreatorRequestId`, which identifies a retried create request.
    pub request_id: String,
    /// The DNS configuration. `None` if the service is discoverable only through the API.
    pub records: Option<Records>,
    /// Whether the service has a custom health check, through which clients report the health of manually registered
    /// instances.
    pub is_checked: bool,
    pub created_at: Timestamp,
    /// Custom attributes, set with `UpdateServiceAttributes`.
    #[serde(default)]
    pub attributes: BTreeMap<String, String>,
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// Incremented on every change, except changes to `instances`.
    pub generation: Generation,
    /// The manually registered instances, by id.
    #[serde(default)]
    pub instances: NameMap<Arc<Instance>>,
    /// When a manually registered instance was last added, removed or given different attributes.
    #[serde(default)]
    pub instances_at: Timestamp,
    /// The ECS service that created this Cloud Map service for Service Connect, if any. The two are deleted together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<ServiceKey>,
    /// The Service Connect virtual IP that the name resolves to on every host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<Ipv4Addr>,
}

/// The DNS configuration of a Cloud Map service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Records {
    /// Whether the routing policy is `WEIGHTED`, which returns one instance per query, instead of `MULTIVALUE`.
    pub is_weighted: bool,
    /// The TTL in seconds of each record type: `A`, `AAAA`, `SRV` or `CNAME`.
    pub ttls_s: BTreeMap<String, u32>,
}

/// An instance that a client registered manually with `RegisterInstance`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// The instance's attributes, including its address and port.
    pub attributes: BTreeMap<String, String>,
    /// The `CreatorRequestId` of the request that registered the instance.
    pub request_id: String,
    /// Whether a client has reported the instance as unhealthy.
    pub is_ill: bool,
}

/// The record of a completed change, which clients poll with `GetOperation`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    pub id: String,
    /// The operation type, such as `CREATE_NAMESPACE`.
    pub kind: String,
    /// When the operation was performed.
    pub at: Timestamp,
    /// The ids of the affected resources, by target type such as `NAMESPACE`.
    pub targets: BTreeMap<String, String>,
}

/// A change to the Cloud Map tables, and the operation that records it for clients.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Command {
    pub change: Change,
    /// The operation to record. `None` for API calls that return no operation id.
    pub operation: Option<Operation>,
}

/// The change that a [`Command`] makes to the Cloud Map tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// Creates a namespace, or updates it and increments its generation.
    PutNamespace(Box<Namespace>),
    /// Deletes a namespace that has no services.
    DeleteNamespace(String),
    /// Creates a Cloud Map service, or updates it and increments its generation. Its instances are preserved.
    PutName(Box<CloudMapService>),
    /// Deletes a Cloud Map service. It must have no instances, unless an ECS service owns it.
    DeleteName(String),
    /// Registers an instance, or replaces it.
    PutInstance {
        /// The id of the Cloud Map service.
        name: String,
        /// The instance id.
        id: String,
        instance: Instance,
    },
    /// Deregisters an instance.
    DeleteInstance {
        /// The id of the Cloud Map service.
        name: String,
        /// The instance id.
        id: String,
    },
}

// === impl Tables ===

impl Tables {
    /// Whether there are no namespaces and no recorded operations.
    pub fn is_empty(&self) -> bool {
        self.namespaces.is_empty() && self.operations.is_empty()
    }

    /// Returns all namespaces, sorted by id.
    pub fn namespaces(&self) -> impl Iterator<Item = &Namespace> {
        self.namespaces.values().map(AsRef::as_ref)
    }

    pub fn namespace(&self, id: &str) -> Option<&Namespace> {
        self.namespaces.get(id).map(AsRef::as_ref)
    }

    /// Returns all Cloud Map services, sorted by id.
    pub fn services(&self) -> impl Iterator<Item = &CloudMapService> {
        self.names.values().map(AsRef::as_ref)
    }

    /// Returns the Cloud Map services in the namespace with this id.
    pub fn services_in<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a CloudMapService> {
        self.services().filter(move |name| name.namespace == namespace)
    }

    /// Returns the Cloud Map service with this id.
    pub fn name(&self, id: &str) -> Option<&CloudMapService> {
        self.names.get(id).map(AsRef::as_ref)
    }

    /// Looks up a Cloud Map service by ARN, as given in an ECS service's `serviceRegistries`.
    pub fn registry(&self, arn: &str, scope: &Scope) -> Option<&CloudMapService> {
        let found = self.name(arn.rsplit('/').next()?)?;
        (found.arn(scope) == arn).then_some(found)
    }

    /// Returns a copy of the tables with this Cloud Map service added.
    pub fn with_service(&self, cloud_map_service: CloudMapService) -> Self {
        let mut tables = self.clone();
        tables.names.insert(cloud_map_service.id.clone(), Arc::new(cloud_map_service));
        tables
    }

    /// Returns the recorded operations, newest first.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.operations.iter().rev().map(AsRef::as_ref)
    }
}

// === impl Namespace ===

impl Namespace {
    pub fn arn(&self, scope: &Scope) -> String {
        scope.discovery(format_args!("namespace/{}", self.id))
    }
}

// === impl Kind ===

impl Kind {
    /// Returns the namespace type's name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "HTTP",
            Self::Private => "DNS_PRIVATE",
            Self::Public => "DNS_PUBLIC",
        }
    }

    /// Whether namespaces of this type are served through DNS.
    pub const fn has_records(self) -> bool {
        match self {
            Self::Private | Self::Public => true,
            Self::Http => false,
        }
    }
}

// === impl CloudMapService ===

impl CloudMapService {
    pub fn arn(&self, scope: &Scope) -> String {
        scope.discovery(format_args!("service/{}", self.id))
    }

    /// Returns the service's `DnsConfig` for API responses, or `None` if it has no DNS records.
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

/// Returns a copy of a Cloud Map service with its generation incremented, for a `PutName` command. Instances are
/// omitted, because `apply` preserves the stored ones.
pub fn next_generation(cloud_map_service: &CloudMapService) -> CloudMapService {
    CloudMapService {
        generation: cloud_map_service.generation + 1,
        instances: NameMap::new(),
        ..cloud_map_service.clone()
    }
}

/// Returns the error for deleting a namespace that still has services.
pub fn namespace_in_use() -> ApiError {
    let text = "Namespace has associated services; delete the services before deleting the namespace";
    ApiError::new(Exception::DiscoveryInUse, text)
}

/// Returns the error for deleting a Cloud Map service that still has instances.
pub fn service_in_use() -> ApiError {
    let text = "Service contains registered instances; delete the instances before deleting the service";
    ApiError::new(Exception::DiscoveryInUse, text)
}
