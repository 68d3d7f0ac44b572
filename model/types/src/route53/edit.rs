//! Computes the Route 53 tables that result from a command. Validation and `apply` share this code, so a request that
//! loses a race gets the same error from `apply` as validation would have given.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_proto::route53::v1 as pb;

use super::limits::{RECORD_BYTES, RECORD_SETS, SETS_PER_NAME, VPCS_PER_ZONE, ZONES};
use super::{Action, Command, Edit, Key, RecordSet, Tables, Vpc, Zone, name_servers, record};
use crate::core::error::{ApiError, Route53Error};
use crate::core::tag::{self, TAGS_PER_RESOURCE};
use crate::core::wire::Wire;

// === impl Tables ===

impl Tables {
    /// Returns a copy of the tables with the command applied.
    pub fn applied(&self, command: &Command) -> Result<Self, ApiError> {
        let mut next = self.clone();
        match command {
            Command::Create(zone) => next.create(zone)?,
            Command::Edit(id, edit) => next.edit(self.zone(id)?.clone(), edit)?,
        }
        if next.records.len() > RECORD_SETS || next.bytes > RECORD_BYTES {
            let text =
                format!("All zones together can have {RECORD_SETS} record sets of {RECORD_BYTES} bytes.");
            return Err(error(Route53Error::LimitsExceeded, text));
        }
        Ok(next)
    }

    fn create(&mut self, zone: &Zone) -> Result<(), ApiError> {
        if self.zones().any(|known| known.caller_reference == zone.caller_reference || known.id == zone.id) {
            let text = "A hosted zone has already been created with the specified caller reference.";
            return Err(error(Route53Error::HostedZoneAlreadyExists, text));
        }
        if self.zones.len() >= ZONES {
            return Err(error(
                Route53Error::TooManyHostedZones,
                format!("The limit is {ZONES} hosted zones."),
            ));
        }
        zone.vpcs.iter().try_for_each(|vpc| self.check_unique(zone, vpc))?;
        let servers: Vec<String> = name_servers().iter().map(|server| format!("{server}.")).collect();
        let soa = format!("{} hostmaster.berth.invalid. 1 7200 900 1209600 86400", servers[0]);
        for (kind, ttl_s, values) in [("NS", 172_800, servers), ("SOA", 900, vec![soa])] {
            let values = values.into_iter().map(|value| pb::ResourceRecord { value: Some(value) });
            let set = Wire::new(pb::ResourceRecordSet {
                name: Some(record::api_name(&zone.name)),
                r#type: Some(kind.to_owned()),
                ttl: Some(ttl_s),
                resource_records: values.collect(),
                ..pb::ResourceRecordSet::default()
            });
            self.set(record::key(&zone.id, &set), Some(set));
        }
        self.zones.insert(zone.id.clone(), Arc::new(zone.clone()));
        Ok(())
    }

    fn edit(&mut self, mut zone: Zone, edit: &Edit) -> Result<(), ApiError> {
        match edit {
            Edit::Delete => return self.delete(&zone),
            Edit::Records(changes) => return self.change_records(&zone, changes),
            Edit::Comment(comment) => zone.comment.clone_from(comment),
            Edit::Tags(put, remove) => {
                zone.tags = tag::update(&zone.tags, put.clone(), remove, |_| {
                    ApiError::invalid(format!("A hosted zone can have at most {TAGS_PER_RESOURCE} tags."))
                })?;
            }
            Edit::Associate(vpc) => {
                if !zone.is_private() {
                    let text = "A VPC cannot be associated with a public hosted zone.";
                    return Err(error(Route53Error::PublicZoneVpcAssociation, text));
                }
                if zone.vpcs.len() >= VPCS_PER_ZONE {
                    let text = format!("A hosted zone can have at most {VPCS_PER_ZONE} VPCs.");
                    return Err(error(Route53Error::LimitsExceeded, text));
                }
                self.check_unique(&zone, vpc)?;
                zone.vpcs.insert(vpc.clone());
            }
            Edit::Disassociate(vpc) => {
                if !zone.vpcs.remove(vpc) {
                    let text =
                        format!("The VPC {} is not associated with the hosted zone {}.", vpc.id, zone.id);
                    return Err(error(Route53Error::VpcAssociationNotFound, text));
                }
                if zone.vpcs.is_empty() {
                    let text = "The last VPC of a private hosted zone cannot be disassociated.";
                    return Err(error(Route53Error::LastVpcAssociation, text));
                }
            }
        }
        self.zones.insert(zone.id.clone(), Arc::new(zone));
        Ok(())
    }

    /// Checks that the VPC is not already associated with another zone of the same name.
    fn check_unique(&self, zone: &Zone, vpc: &Vpc) -> Result<(), ApiError> {
        let other = self.zones().find(|it| it.id != zone.id && it.name == zone.name && it.vpcs.contains(vpc));
        other.map_or(Ok(()), |other| {
            let text =
                format!("The VPC {} is associated with {}, which has the same name.", vpc.id, other.id);
            Err(error(Route53Error::ConflictingDomainExists, text))
        })
    }

    fn delete(&mut self, zone: &Zone) -> Result<(), ApiError> {
        let keys: Vec<Key> = self.records(&zone.id).map(|(key, _)| key.clone()).take(3).collect();
        if keys.len() > 2 {
            let text = "The hosted zone contains record sets other than its NS and SOA records.";
            return Err(error(Route53Error::HostedZoneNotEmpty, text));
        }
        keys.into_iter().for_each(|key| self.set(key, None));
        self.zones.remove(&zone.id);
        Ok(())
    }

    fn change_records(&mut self, zone: &Zone, changes: &[(Action, RecordSet)]) -> Result<(), ApiError> {
        let apex = record::reversed(&zone.name);
        let mut names = BTreeSet::from([apex.clone()]);
        for (action, set) in changes {
            let key = record::key(&zone.id, set);
            let mistake = match (action, self.records.get(&key)) {
                (Action::Create, Some(_)) => Some(("create", "it already exists")),
                (Action::Delete, None) => Some(("delete", "it was not found")),
                (Action::Delete, Some(known)) if !record::is_same(known, set) => {
                    Some(("delete", "the values provided do not match the current values"))
                }
                (Action::Create | Action::Upsert | Action::Delete, _) => None,
            };
            if let Some((verb, reason)) = mistake {
                let (name, kind) = (set.name(), set.r#type());
                let text = format!(
                    "Tried to {verb} resource record set [name='{name}', type='{kind}'] but {reason}"
                );
                return Err(error(Route53Error::InvalidChangeBatch, text));
            }
            names.insert(key.1.clone());
            self.set(key, (*action != Action::Delete).then(|| set.clone()));
        }
        for name in names {
            let from = self.records_from((zone.id.clone(), name.clone(), String::new(), String::new()));
            let sets: Vec<&RecordSet> =
                from.take_while(|(key, _)| key.1 == name).map(|(_, set)| set).collect();
            if let Some(reason) = conflict(&sets, name == apex) {
                let name = sets.first().map_or(zone.name.as_str(), |set| set.name());
                return Err(error(Route53Error::InvalidChangeBatch, format!("At {name} {reason}.")));
            }
        }
        Ok(())
    }

    fn set(&mut self, key: Key, set: Option<RecordSet>) {
        self.bytes += set.as_deref().map_or(0, record::size);
        let before = match set {
            Some(set) => self.records.insert(key, set),
            None => self.records.remove(&key),
        };
        self.bytes = self.bytes.saturating_sub(before.as_deref().map_or(0, record::size));
    }
}

/// Returns the reason why the record sets of one name conflict, if they do. `sets` must be sorted by type.
fn conflict(sets: &[&RecordSet], is_apex: bool) -> Option<String> {
    let has = |kind: &str| sets.iter().any(|set| set.r#type() == kind);
    if has("CNAME") && sets.iter().any(|set| set.r#type() != "CNAME") {
        return Some(
            "a CNAME record is not permitted beside other records, or at the apex of a zone".to_owned(),
        );
    }
    if has("SOA") != is_apex || (is_apex && !has("NS")) {
        return Some(
            "a zone must have an NS and an SOA record at its apex, and no other SOA record".to_owned(),
        );
    }
    let policy = |set: &RecordSet| (set.weight.is_some(), set.multi_value_answer());
    sets.chunk_by(|one, other| one.r#type == other.r#type).find_map(|alike| {
        if alike.len() > SETS_PER_NAME {
            return Some(format!("there can be at most {SETS_PER_NAME} record sets of one type"));
        }
        let is_mixed = alike.iter().any(|set| policy(set) != policy(alike[0]));
        is_mixed.then(|| "record sets of one type must have the same routing policy".to_owned())
    })
}

fn error(code: Route53Error, message: impl Into<String>) -> ApiError {
    ApiError::new(code.into(), message)
}
