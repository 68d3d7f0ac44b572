//! Validates requests that change hosted zones. Each function returns the zone's id and a command that is valid in the
//! current state.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::route53::v1 as pb;
use berth_state::command::Command;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, Route53Error};
use berth_types::core::tag::of_pairs;
use berth_types::ec2::{subnet, vpc};
use berth_types::route53::limits::{BATCH_CHARACTERS, CHANGES_PER_BATCH, VALUES_PER_SET};
use berth_types::route53::{self, Action, Edit, RecordSet, Vpc, Zone, record};

use crate::{Accepted, Admission, required_text};

pub mod read;
#[cfg(test)]
mod tests;

/// The highest TTL and weight of a record set. Source: Route 53 API, `ResourceRecordSet`.
const MAX_TTL_S: i64 = 2_147_483_647;
const MAX_WEIGHT: i64 = 255;

/// Validates a `CreateHostedZone` request.
pub fn create(
    request: &pb::CreateHostedZoneRequest,
    view: &Installation,
    admission: &mut Admission,
) -> Accepted<String> {
    let config = request.hosted_zone_config.clone().unwrap_or_default();
    let vpc = request.vpc.as_ref().map(|vpc| existing_vpc(Some(vpc), view)).transpose()?;
    if vpc.is_none() && config.private_zone() {
        return Err(ApiError::new(Route53Error::InvalidVpcId.into(), "A private hosted zone needs a VPC."));
    }
    if !request.delegation_set_id().is_empty() {
        return Err(ApiError::invalid("Reusable delegation sets are not supported."));
    }
    let name = record::name(request.name()).filter(|name| !name.contains('*'));
    let name = name.filter(|name| vpc.is_some() || name.contains('.')).ok_or_else(|| {
        let text =
            format!("{:?} is not a valid name for a hosted zone, such as example.com.", request.name());
        ApiError::new(Route53Error::InvalidDomainName.into(), text)
    })?;
    let zone = Zone {
        id: format!("Z{:020X}", admission.ids.number() >> 48),
        name,
        caller_reference: required_text("CallerReference", request.caller_reference.as_deref())?.to_owned(),
        comment: config.comment,
        vpcs: vpc.into_iter().collect(),
        tags: BTreeMap::new(),
    };
    accept(zone.id.clone(), route53::Command::Create(zone), view)
}

/// Validates an edit of a hosted zone by trying it on the current state, with no other checks.
pub fn edit(id: &str, edit: Edit, view: &Installation) -> Accepted<String> {
    let id = route53::short_id(id).to_owned();
    accept(id.clone(), route53::Command::Edit(id, edit), view)
}

/// Validates an `AssociateVPCWithHostedZone` request.
pub fn associate(request: &pb::AssociateVpcWithHostedZoneRequest, view: &Installation) -> Accepted<String> {
    edit(request.hosted_zone_id(), Edit::Associate(existing_vpc(request.vpc.as_ref(), view)?), view)
}

/// Validates a `DisassociateVPCFromHostedZone` request. The VPC may already have been deleted.
pub fn disassociate(
    request: &pb::DisassociateVpcFromHostedZoneRequest,
    view: &Installation,
) -> Accepted<String> {
    edit(request.hosted_zone_id(), Edit::Disassociate(named_vpc(request.vpc.as_ref(), view)), view)
}

/// Validates a `ChangeTagsForResource` request.
pub fn change_tags(request: &pb::ChangeTagsForResourceRequest, view: &Installation) -> Accepted<String> {
    read::check_type(request.resource_type())?;
    let put = of_pairs(request.add_tags.iter().map(|tag| (tag.key(), tag.value())))?;
    edit(request.resource_id(), Edit::Tags(put, request.remove_tag_keys.clone()), view)
}

/// Validates a `ChangeResourceRecordSets` request.
pub fn change_records(
    request: &pb::ChangeResourceRecordSetsRequest,
    view: &Installation,
) -> Accepted<String> {
    let zone = view.route53().zone(request.hosted_zone_id())?;
    let changes = request.change_batch.as_ref().map(|batch| batch.changes.as_slice()).unwrap_or_default();
    let sets = changes.iter().filter_map(|change| change.resource_record_set.as_ref());
    let characters: usize = sets.flat_map(|set| &set.resource_records).map(|one| one.value().len()).sum();
    if !(1..=CHANGES_PER_BATCH).contains(&changes.len()) || characters > BATCH_CHARACTERS {
        return Err(invalid_batch(format!(
            "A batch must have 1 to {CHANGES_PER_BATCH} changes, with at most {BATCH_CHARACTERS} characters of values."
        )));
    }
    let change = |change: &pb::Change| {
        let action = match change.action() {
            "CREATE" => Action::Create,
            "UPSERT" => Action::Upsert,
            "DELETE" => Action::Delete,
            other => {
                return Err(ApiError::invalid(format!(
                    "Action must be CREATE, UPSERT or DELETE: {other:?}."
                )));
            }
        };
        let set = change.resource_record_set.clone().unwrap_or_default();
        let what = format!("Record set [name={:?}, type={:?}]", set.name(), set.r#type());
        Ok((action, record_set(set, zone).map_err(|reason| invalid_batch(format!("{what}: {reason}.")))?))
    };
    edit(&zone.id, Edit::Records(changes.iter().map(change).collect::<Result<_, _>>()?), view)
}

fn accept(id: String, command: route53::Command, view: &Installation) -> Accepted<String> {
    view.route53().applied(&command)?;
    Ok((id, Command::Route53(Box::new(command))))
}

fn invalid_batch(message: String) -> ApiError {
    ApiError::new(Route53Error::InvalidChangeBatch.into(), message)
}

fn named_vpc(given: Option<&pb::Vpc>, view: &Installation) -> Vpc {
    let region = given.map(pb::Vpc::vpc_region).filter(|region| !region.is_empty());
    let id = given.map(pb::Vpc::vpc_id).unwrap_or_default().to_owned();
    Vpc { region: region.map_or_else(|| view.scope().region.clone(), str::to_owned), id }
}

fn existing_vpc(given: Option<&pb::Vpc>, view: &Installation) -> Result<Vpc, ApiError> {
    let named = named_vpc(given, view);
    let region = view.every_region().find(|region| region.scope().region == named.region);
    let is_created = region.is_some_and(|region| region.vpcs().get::<vpc::Vpc>(&named.id).is_some());
    if is_created || named.id == subnet::id("vpc", &named.region) {
        return Ok(named);
    }
    let text = format!("The VPC {:?} does not exist in region {:?}.", named.id, named.region);
    Err(ApiError::new(Route53Error::InvalidVpcId.into(), text))
}

/// Validates a record set and converts it to its stored form.
fn record_set(mut set: pb::ResourceRecordSet, zone: &Zone) -> Result<RecordSet, String> {
    let name = record::name(set.name()).ok_or("the name is not valid")?;
    if !zone.contains(&name) {
        return Err(format!("the name is not permitted in zone {}", zone.name));
    }
    set.name = Some(record::api_name(&name));
    if record::type_number(set.r#type()).is_none() {
        return Err(format!("the type must be one of {}", record::TYPES.map(|(kind, _)| kind).join(", ")));
    }
    set.multi_value_answer = set.multi_value_answer.filter(|is_set| *is_set);
    check_routing(&set)?;
    if set.alias_target.is_none() {
        check_values(&set)?;
    } else if set.ttl.is_some() || !set.resource_records.is_empty() {
        return Err("an alias has no TTL and no ResourceRecords".to_owned());
    }
    if let Some(alias) = &mut set.alias_target {
        let target = record::name(alias.dns_name()).filter(|target| *target != name);
        alias.dns_name =
            Some(record::api_name(&target.ok_or("the alias target must be another valid name")?));
        let zone_id = route53::short_id(alias.hosted_zone_id()).to_owned();
        if zone_id.is_empty() || !zone_id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err("the alias target needs a valid HostedZoneId".to_owned());
        }
        alias.hosted_zone_id = Some(zone_id);
        alias.evaluate_target_health.get_or_insert(false);
    }
    Ok(RecordSet::new(set))
}

fn check_routing(set: &pb::ResourceRecordSet) -> Result<(), String> {
    let unsupported = [
        (set.region.is_some(), "latency routing"),
        (set.failover.is_some(), "failover routing"),
        (set.geo_location.is_some() || set.geo_proximity_location.is_some(), "routing by location"),
        (set.cidr_routing_config.is_some(), "IP-based routing"),
        (set.health_check_id.is_some(), "a health check"),
        (set.traffic_policy_instance_id.is_some(), "a traffic policy"),
    ];
    if let Some((_, what)) = unsupported.iter().find(|(is_given, _)| *is_given) {
        return Err(format!("{what} is not supported; use simple, weighted or multivalue routing"));
    }
    let policies = usize::from(set.weight.is_some()) + usize::from(set.multi_value_answer());
    if policies != usize::from(!set.set_identifier().is_empty())
        || set.set_identifier().contains(char::is_control)
    {
        return Err("a valid SetIdentifier goes with exactly one of Weight and MultiValueAnswer".to_owned());
    }
    if !(0..=MAX_WEIGHT).contains(&set.weight()) {
        return Err(format!("Weight must be between 0 and {MAX_WEIGHT}"));
    }
    let is_pointer = set.alias_target.is_some() || set.r#type() == "CNAME";
    if set.multi_value_answer() && is_pointer {
        return Err("an alias or a CNAME record cannot be a multivalue answer".to_owned());
    }
    if ["NS", "SOA"].contains(&set.r#type()) && (is_pointer || policies > 0) {
        return Err("NS and SOA records cannot be aliases or have a routing policy".to_owned());
    }
    Ok(())
}

fn check_values(set: &pb::ResourceRecordSet) -> Result<(), String> {
    if !set.ttl.is_some_and(|ttl_s| (0..=MAX_TTL_S).contains(&ttl_s)) {
        return Err(format!("it needs an AliasTarget, or a TTL between 0 and {MAX_TTL_S}"));
    }
    let most = if ["CNAME", "SOA"].contains(&set.r#type()) { 1 } else { VALUES_PER_SET };
    let values: BTreeSet<&str> = set.resource_records.iter().map(pb::ResourceRecord::value).collect();
    if !(1..=most).contains(&values.len()) || values.len() != set.resource_records.len() {
        return Err(format!("it needs 1 to {most} values without duplicates"));
    }
    let is_wrong = |value: &&str| {
        value.contains(char::is_control) || record::encode_rdata(set.r#type(), value).is_none()
    };
    values.into_iter().find(is_wrong).map_or(Ok(()), |value| {
        let is_text = ["TXT", "SPF"].contains(&set.r#type());
        let hint = if is_text { "; use quoted strings of at most 255 bytes each" } else { "" };
        Err(format!("{value:?} is not a valid value{hint}"))
    })
}
