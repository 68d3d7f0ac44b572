//! Serves the requests that read hosted zones, and converts zones and changes to API messages.

use berth_proto::route53::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, Route53Error};
use berth_types::core::time::Timestamp;
use berth_types::route53::{Vpc, Zone, name_servers, record, short_id};

/// The maximum page sizes. Source: Route 53 API, `MaxItems`.
const ZONES_PER_PAGE: usize = 100;
const RECORDS_PER_PAGE: usize = 300;

/// Converts a hosted zone to its API message.
pub fn zone(zone: &Zone, view: &Installation) -> pb::HostedZone {
    pb::HostedZone {
        id: Some(format!("/hostedzone/{}", zone.id)),
        name: Some(record::api_name(&zone.name)),
        caller_reference: Some(zone.caller_reference.clone()),
        config: Some(pb::HostedZoneConfig {
            comment: zone.comment.clone(),
            private_zone: Some(zone.is_private()),
        }),
        resource_record_set_count: i64::try_from(view.route53().records(&zone.id).count()).ok(),
    }
}

/// Returns the response to `GetHostedZone`.
pub fn get(id: &str, view: &Installation) -> Result<pb::GetHostedZoneResponse, ApiError> {
    let found = view.route53().zone(id)?;
    let vpc = |vpc: &Vpc| pb::Vpc { vpc_region: Some(vpc.region.clone()), vpc_id: Some(vpc.id.clone()) };
    Ok(pb::GetHostedZoneResponse {
        hosted_zone: Some(zone(found, view)),
        delegation_set: (!found.is_private()).then(|| pb::DelegationSet { name_servers: name_servers() }),
        vpcs: found.vpcs.iter().map(vpc).collect(),
    })
}

/// Returns the `ChangeInfo` of a change committed at `at`. Changes are not stored: the change id encodes the time.
pub fn change(at: Timestamp, comment: Option<String>) -> pb::ChangeInfo {
    pb::ChangeInfo {
        id: Some(format!("/change/C{:013X}", at.unix_ms())),
        status: Some("INSYNC".to_owned()),
        submitted_at: Some(at.to_message()),
        comment,
    }
}

/// Returns the `ChangeInfo` for a `GetChange` request.
pub fn get_change(id: &str, now: Timestamp) -> Result<pb::ChangeInfo, ApiError> {
    /// How far in the future the time in a change id may be, since another controller's clock may be ahead.
    const SKEW_MS: i64 = 3_600_000;
    let digits = short_id(id).strip_prefix('C').filter(|digits| digits.len() == 13);
    let unix_ms = digits.and_then(|digits| i64::from_str_radix(digits, 16).ok());
    let unix_ms =
        unix_ms.filter(|unix_ms| (0..now.unix_ms() + SKEW_MS).contains(unix_ms)).ok_or_else(|| {
            ApiError::new(Route53Error::NoSuchChange.into(), format!("No change found with ID: {id}"))
        })?;
    Ok(change(Timestamp::from_unix_ms(unix_ms), None))
}

/// Returns the response to `ListHostedZones`.
pub fn list(
    request: &pb::ListHostedZonesRequest,
    view: &Installation,
) -> Result<pb::ListHostedZonesResponse, ApiError> {
    if !["", "PrivateHostedZone"].contains(&request.hosted_zone_type()) {
        return Err(ApiError::invalid("HostedZoneType must be PrivateHostedZone."));
    }
    let wanted = view.route53().zones().filter(|zone| {
        zone.id.as_str() >= short_id(request.marker())
            && (request.hosted_zone_type().is_empty() || zone.is_private())
            && request.delegation_set_id().is_empty()
    });
    let page = Page::of(wanted, request.max_items(), ZONES_PER_PAGE)?;
    Ok(pb::ListHostedZonesResponse {
        hosted_zones: page.items.iter().map(|one| zone(one, view)).collect(),
        marker: request.marker.clone(),
        is_truncated: Some(page.next.is_some()),
        next_marker: page.next.map(|next| next.id.clone()),
        max_items: Some(page.size),
    })
}

/// Returns the response to `ListHostedZonesByName`.
pub fn list_by_name(
    request: &pb::ListHostedZonesByNameRequest,
    view: &Installation,
) -> Result<pb::ListHostedZonesByNameResponse, ApiError> {
    let first = (start(request.dns_name()), short_id(request.hosted_zone_id()));
    let keyed = view.route53().zones().map(|zone| ((record::reversed(&zone.name), zone.id.as_str()), zone));
    let mut wanted: Vec<_> = keyed.filter(|(key, _)| *key >= first).collect();
    wanted.sort_by(|one, other| one.0.cmp(&other.0));
    let page = Page::of(wanted.into_iter().map(|(_, zone)| zone), request.max_items(), ZONES_PER_PAGE)?;
    Ok(pb::ListHostedZonesByNameResponse {
        hosted_zones: page.items.iter().map(|one| zone(one, view)).collect(),
        dns_name: request.dns_name.clone(),
        hosted_zone_id: request.hosted_zone_id.clone(),
        is_truncated: Some(page.next.is_some()),
        next_dns_name: page.next.map(|next| record::api_name(&next.name)),
        next_hosted_zone_id: page.next.map(|next| next.id.clone()),
        max_items: Some(page.size),
    })
}

/// Returns the response to `ListHostedZonesByVPC`.
pub fn list_by_vpc(
    request: &pb::ListHostedZonesByVpcRequest,
    view: &Installation,
) -> Result<pb::ListHostedZonesByVpcResponse, ApiError> {
    let vpc = Vpc { region: request.vpc_region().to_owned(), id: request.vpc_id().to_owned() };
    let wanted =
        view.route53().zones().filter(|it| it.id.as_str() >= request.next_token() && it.vpcs.contains(&vpc));
    let page = Page::of(wanted, request.max_items(), ZONES_PER_PAGE)?;
    let summary = |zone: &&Zone| pb::HostedZoneSummary {
        hosted_zone_id: Some(zone.id.clone()),
        name: Some(record::api_name(&zone.name)),
        owner: Some(pb::HostedZoneOwner { owning_account: Some(view.scope().account.clone()) }),
    };
    Ok(pb::ListHostedZonesByVpcResponse {
        hosted_zone_summaries: page.items.iter().map(summary).collect(),
        next_token: page.next.map(|next| next.id.clone()),
        max_items: Some(page.size),
    })
}

/// Returns the response to `ListResourceRecordSets`.
pub fn list_records(
    request: &pb::ListResourceRecordSetsRequest,
    view: &Installation,
) -> Result<pb::ListResourceRecordSetsResponse, ApiError> {
    let zone = view.route53().zone(request.hosted_zone_id())?;
    let (name, kind) = (request.start_record_name(), request.start_record_type());
    if name.is_empty() && !kind.is_empty() {
        return Err(ApiError::invalid("StartRecordType needs StartRecordName."));
    }
    let first = (zone.id.clone(), start(name), kind.to_owned(), request.start_record_identifier().to_owned());
    let sets = view.route53().records_from(first).map(|(_, set)| set);
    let page = Page::of(sets, request.max_items(), RECORDS_PER_PAGE)?;
    Ok(pb::ListResourceRecordSetsResponse {
        resource_record_sets: page.items.iter().map(|set| set.to_owned_message()).collect(),
        is_truncated: Some(page.next.is_some()),
        next_record_name: page.next.and_then(|next| next.name.clone()),
        next_record_type: page.next.and_then(|next| next.r#type.clone()),
        next_record_identifier: page.next.and_then(|next| next.set_identifier.clone()),
        max_items: Some(page.size),
    })
}

/// Returns the tags of a hosted zone.
pub fn tags(kind: &str, id: &str, view: &Installation) -> Result<pb::ResourceTagSet, ApiError> {
    check_type(kind)?;
    let zone = view.route53().zone(id)?;
    let tag =
        |(key, value): (&String, &String)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) };
    Ok(pb::ResourceTagSet {
        resource_type: Some(kind.to_owned()),
        resource_id: Some(zone.id.clone()),
        tags: zone.tags.iter().map(tag).collect(),
    })
}

pub(super) fn check_type(kind: &str) -> Result<(), ApiError> {
    match kind {
        "hostedzone" => Ok(()),
        "healthcheck" => {
            Err(ApiError::new(Route53Error::NoSuchHealthCheck.into(), "Health checks are not supported."))
        }
        other => Err(ApiError::invalid(format!("ResourceType must be hostedzone: {other:?}."))),
    }
}

fn start(name: &str) -> String {
    if name.is_empty() { String::new() } else { record::reversed(name) }
}

/// One page of a list. Route 53 uses the first item of the next page as its marker, and encodes page sizes as strings.
struct Page<'a, T> {
    items: Vec<&'a T>,
    next: Option<&'a T>,
    size: String,
}

// === impl Page ===

impl<'a, T> Page<'a, T> {
    fn of(mut all: impl Iterator<Item = &'a T>, given: &str, most: usize) -> Result<Self, ApiError> {
        let size = if given.is_empty() { Some(most) } else { given.parse().ok().filter(|size| *size > 0) };
        let size = size.ok_or_else(|| ApiError::invalid("MaxItems must be a positive number."))?.min(most);
        let items = all.by_ref().take(size).collect();
        Ok(Self { items, next: all.next(), size: size.to_string() })
    }
}
