//! Route 53: hosted zones and their record sets. They belong to the deployment, not to a region.
//!
//! A command says what to change, not what the result is, so concurrent changes of one zone do not conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::route53::v1 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::error::{ApiError, Route53Error};
use crate::core::wire::Wire;

pub(crate) mod apply;
mod edit;
pub mod limits;
pub mod record;
pub mod validate;
pub mod view;

/// The feature level of Route 53 and of the private CA.
pub const LEVEL: u32 = 16;

/// All hosted zones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    zones: OrdMap<String, Arc<Zone>>,
    records: OrdMap<Key, RecordSet>,
    /// The sum of [`record::size`] over all record sets.
    bytes: usize,
}

/// A hosted zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// Without the prefix `/hostedzone/`.
    pub id: String,
    /// In lower case, without a trailing dot.
    pub name: String,
    /// Unique among all zones.
    pub caller_reference: String,
    /// As it was given.
    pub comment: Option<String>,
    /// A private zone has at least one, and a public zone has none.
    pub vpcs: BTreeSet<Vpc>,
    /// By key.
    pub tags: BTreeMap<String, String>,
}

/// A VPC that sees a private zone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Vpc {
    /// The name of its region.
    pub region: String,
    /// Its id.
    pub id: String,
}

/// A record set as the API returns it.
pub type RecordSet = Wire<pb::ResourceRecordSet>;

/// The zone's id, the name with its labels reversed, the type and the set identifier. Route 53 lists in this order.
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
    /// Deletes it, if it has only its NS and SOA records.
    Delete,
    /// Replaces its comment.
    Comment(Option<String>),
    /// Makes it visible in a VPC.
    Associate(Vpc),
    /// The opposite.
    Disassociate(Vpc),
    /// Removes the tags with the listed keys, and sets the others.
    Tags(BTreeMap<String, String>, Vec<String>),
    /// Changes record sets, all or none.
    Records(Vec<(Action, RecordSet)>),
}

/// What happens to a record set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// It must not exist.
    Create,
    /// It is created or replaced.
    Upsert,
    /// It must exist with the same values.
    Delete,
}

/// The name servers of every zone. They are under `.invalid`, because Berth serves no zone to the public.
pub fn name_servers() -> Vec<String> {
    (1..=4).map(|number| format!("ns-{number}.berth.invalid")).collect()
}

/// The id in `Z123` or `/hostedzone/Z123`.
pub fn short_id(id: &str) -> &str {
    id.rsplit('/').next().unwrap_or(id)
}

// === impl Tables ===

impl Tables {
    /// Whether there are no zones.
    pub fn is_empty(&self) -> bool {
        self.zones.is_empty()
    }

    /// Every zone, by id.
    pub fn zones(&self) -> impl Iterator<Item = &Zone> {
        self.zones.values().map(AsRef::as_ref)
    }

    /// The zone with this id, which may have its prefix.
    pub fn zone(&self, id: &str) -> Result<&Zone, ApiError> {
        let id = short_id(id);
        self.zones.get(id).map(AsRef::as_ref).ok_or_else(|| {
            ApiError::new(
                Route53Error::NoSuchHostedZone.into(),
                format!("No hosted zone found with ID: {id}"),
            )
        })
    }

    /// The record sets of a zone.
    pub fn records(&self, zone_id: &str) -> impl Iterator<Item = (&Key, &RecordSet)> {
        self.records_from((zone_id.to_owned(), String::new(), String::new(), String::new()))
    }

    /// The record sets of a key's zone, from that key on.
    pub fn records_from(&self, first: Key) -> impl Iterator<Item = (&Key, &RecordSet)> {
        let zone_id = first.0.clone();
        self.records.range(first..).take_while(move |(key, _)| key.0 == zone_id)
    }
}

// === impl Zone ===

impl Zone {
    /// Whether only its VPCs see it.
    pub fn is_private(&self) -> bool {
        !self.vpcs.is_empty()
    }

    /// Whether a name, in lower case and without a trailing dot, is in it.
    pub fn contains(&self, name: &str) -> bool {
        name.strip_suffix(&self.name).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    }
}
