//! Route 53: hosted zones and their record sets. They belong to the installation, not to a region.
//!
//! A command describes a change instead of the resulting zone, so concurrent changes to one zone do not conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::route53::v1 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::error::{ApiError, Route53Error};
use crate::core::name_map::NameMap;
use crate::core::wire::Wire;

mod edit;
pub mod limits;
pub mod record;

/// The feature level of Route 53 and of the private CA.
pub const LEVEL: u32 = 16;

/// All hosted zones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    pub zones: NameMap<Arc<Zone>>,
    pub records: OrdMap<Key, RecordSet>,
    /// The sum of [`record::size`] over all record sets.
    bytes: usize,
}

/// A hosted zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// The zone id, without the prefix `/hostedzone/`.
    pub id: String,
    /// The domain name, in lower case and without a trailing dot.
    pub name: String,
    /// The caller's reference for the create request, which is unique among all hosted zones.
    pub caller_reference: String,
    pub comment: Option<String>,
    /// The associated VPCs. A private zone has at least one, and a public zone has none.
    pub vpcs: BTreeSet<Vpc>,
    pub tags: BTreeMap<String, String>,
}

/// A VPC that is associated with a private hosted zone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Vpc {
    pub region: String,
    pub id: String,
}

/// A record set as the API returns it.
pub type RecordSet = Wire<pb::ResourceRecordSet>;

/// The key of a record set: the zone's id, the name with its labels reversed, the type and the set identifier. Route 53
/// lists record sets in this order.
pub type Key = (String, String, String, String);

/// A change of hosted zones.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a zone with its NS and SOA records.
    Create(Zone),
    /// Changes the zone with this id.
    Edit(String, Edit),
}

/// A change of one zone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Edit {
    /// Deletes the zone, if it has only its NS and SOA records.
    Delete,
    /// Replaces the zone's comment.
    Comment(Option<String>),
    /// Associates the zone with a VPC, in which its names then resolve.
    Associate(Vpc),
    /// Removes the zone's association with a VPC.
    Disassociate(Vpc),
    /// Sets the tags in the map, and removes the tags whose keys are in the list.
    Tags(BTreeMap<String, String>, Vec<String>),
    /// Applies a batch of record set changes atomically.
    Records(Vec<(Action, RecordSet)>),
}

/// The action of one change in a batch of record set changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Creates the record set, which must not exist yet.
    Create,
    /// Creates or replaces the record set.
    Upsert,
    /// Deletes the record set, which must exist with the same values.
    Delete,
}

/// Returns the name servers that every zone reports. They are under `.invalid`, because Berth does not serve zones
/// publicly.
pub fn name_servers() -> Vec<String> {
    (1..=4).map(|number| format!("ns-{number}.berth.invalid")).collect()
}

/// Returns the bare zone id, given `Z123` or `/hostedzone/Z123`.
pub fn short_id(id: &str) -> &str {
    id.rsplit('/').next().unwrap_or(id)
}

// === impl Tables ===

impl Tables {
    /// Whether there are no zones.
    pub fn is_empty(&self) -> bool {
        self.zones.is_empty()
    }

    /// Returns all hosted zones, sorted by id.
    pub fn zones(&self) -> impl Iterator<Item = &Zone> {
        self.zones.values().map(AsRef::as_ref)
    }

    /// Returns the zone with this id, which may have the prefix `/hostedzone/`.
    pub fn zone(&self, id: &str) -> Result<&Zone, ApiError> {
        let id = short_id(id);
        self.zones.get(id).map(AsRef::as_ref).ok_or_else(|| {
            ApiError::new(
                Route53Error::NoSuchHostedZone.into(),
                format!("No hosted zone found with ID: {id}"),
            )
        })
    }

    /// Returns the record sets of a zone, sorted by key.
    pub fn records(&self, zone_id: &str) -> impl Iterator<Item = (&Key, &RecordSet)> {
        self.records_from((zone_id.to_owned(), String::new(), String::new(), String::new()))
    }

    /// Returns the record sets of one hosted zone, starting at the key `first`, which also identifies the zone.
    pub fn records_from(&self, first: Key) -> impl Iterator<Item = (&Key, &RecordSet)> {
        let zone_id = first.0.clone();
        self.records.range(first..).take_while(move |(key, _)| key.0 == zone_id)
    }

    /// Whether both tables share the same data. This is a constant-time pointer comparison, so it may return false for
    /// an equal copy.
    pub fn is_identical(&self, other: &Self) -> bool {
        (self.is_empty() && other.is_empty())
            || (self.zones.ptr_eq(&other.zones) && self.records.ptr_eq(&other.records))
    }
}

// === impl Zone ===

impl Zone {
    /// Whether the zone is private, that is, visible only in its associated VPCs.
    pub fn is_private(&self) -> bool {
        !self.vpcs.is_empty()
    }

    /// Whether `name` is the zone's apex or a name below it. `name` must be in lower case, without a trailing dot.
    pub fn contains(&self, name: &str) -> bool {
        name.strip_suffix(&self.name).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    }
}
