//! Selects the results of EC2 `Describe` operations: by id, by filters, and by page.

use std::borrow::Cow;
use std::collections::BTreeSet;

use berth_proto::ec2::v1 as pb;
use berth_types::core::error::{ApiError, Exception};

mod filter;
pub(super) mod vpc;

/// Collects a request's filters and paging fields, and optionally its ids, into a `Selection`.
macro_rules! page {
    ($request:ident) => {
        page!($request, &[])
    };
    ($request:ident, $ids:expr) => {
        $crate::services::aws::ec2::select::Selection {
            ids: $ids,
            filters: &$request.filters,
            max_results: $request.max_results,
            next_token: $request.next_token.as_deref(),
        }
    };
}
pub(super) use page;

/// The maximum number of values in a filter. Source: EC2 API, `Filter.Values`.
const VALUES: usize = 200;
/// The maximum length of one filter value.
const VALUE_BYTES: usize = 1_024;
const PAGE: i32 = 1_000;

/// The ids, filters and paging parameters of a `Describe` request.
#[derive(Default)]
pub(super) struct Selection<'a> {
    pub(super) ids: &'a [String],
    pub(super) filters: &'a [pb::Filter],
    pub(super) max_results: Option<i32>,
    pub(super) next_token: Option<&'a str>,
}

/// A resource message that `Describe` operations can filter and paginate.
pub(super) trait Filterable: Default {
    /// The exception for an unknown id, and the resource's name in the error message.
    const MISSING: (Exception, &'static str);

    fn id(&self) -> &str;

    /// Returns the item's sort key, which is also the pagination token.
    fn sort_key(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.id())
    }

    /// Returns the tags that tag filters match against.
    fn tags(&self) -> &[pb::Tag] {
        &[]
    }

    /// Returns the values that the named filter is compared with, or `None` if there is no such filter.
    fn values(&self, filter: &str) -> Option<Vec<&str>>;

    /// Returns the value that the named numeric filter is compared with, or `None` if there is no such filter.
    fn number(&self, _filter: &str) -> Option<i64> {
        None
    }

    /// Returns all values that the named numeric filter is compared with, or `None` if there is no such filter.
    fn numbers(&self, filter: &str) -> Option<Vec<i64>> {
        self.number(filter).map(|number| vec![number])
    }
}

/// Returns one sorted page of the items that match the request's ids and filters, and the token of the next page.
pub(super) fn select<T: Filterable>(
    mut all: Vec<T>,
    requested: &Selection<'_>,
) -> Result<(Vec<T>, Option<String>), ApiError> {
    let there: BTreeSet<&str> = all.iter().map(T::id).collect();
    if let Some(missing) = requested.ids.iter().find(|id| !there.contains(id.as_str())) {
        let (exception, what) = T::MISSING;
        return Err(ApiError::new(exception, format!("The {what} '{missing}' does not exist")));
    }
    for filter in requested.filters {
        check::<T>(filter)?;
    }
    let wanted: BTreeSet<&str> = requested.ids.iter().map(String::as_str).collect();
    all.retain(|one| wanted.is_empty() || wanted.contains(one.id()));
    filter::retain(&mut all, requested.filters)?;
    all.sort_by(|one, other| one.sort_key().cmp(&other.sort_key()));
    if let Some(last) = requested.next_token.filter(|token| !token.is_empty()) {
        all.retain(|one| &*one.sort_key() > last);
    }
    let most = requested.max_results.unwrap_or(PAGE);
    if !(1..=PAGE).contains(&most) {
        let text =
            format!("Value ( {most} ) for parameter maxResults is invalid. It must be between 1 and {PAGE}.");
        return Err(ApiError::invalid(text));
    }
    let most = usize::try_from(most).unwrap_or(usize::MAX);
    let is_more = all.len() > most;
    all.truncate(most);
    let next_token = all.last().filter(|_| is_more).map(|last| last.sort_key().into_owned());
    Ok((all, next_token))
}

/// Returns the security groups with these names, or all if `names` is empty. An unknown name is an error.
pub(super) fn named(
    groups: Vec<pb::SecurityGroup>,
    names: &[String],
) -> Result<Vec<pb::SecurityGroup>, ApiError> {
    let there: BTreeSet<&str> = groups.iter().map(pb::SecurityGroup::group_name).collect();
    if let Some(missing) = names.iter().find(|name| !there.contains(name.as_str())) {
        let text = format!("The security group '{missing}' does not exist");
        return Err(ApiError::new(Exception::GroupNotFound, text));
    }
    let wanted: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    let is_wanted = |group: &pb::SecurityGroup| wanted.is_empty() || wanted.contains(group.group_name());
    Ok(groups.into_iter().filter(is_wanted).collect())
}

fn check<T: Filterable>(filter: &pb::Filter) -> Result<(), ApiError> {
    let name = filter.name();
    if !is_tag_filter(name) && T::default().values(name).is_none() && T::default().numbers(name).is_none() {
        return Err(ApiError::invalid(format!("The filter '{name}' is invalid")));
    }
    if filter.values.is_empty() {
        return Err(ApiError::invalid(format!("The filter '{name}' has no values")));
    }
    if filter.values.iter().any(|value| value.len() > VALUE_BYTES) {
        return Err(ApiError::invalid(format!(
            "The filter '{name}' has a value of more than {VALUE_BYTES} bytes"
        )));
    }
    if filter.values.len() > VALUES {
        return Err(ApiError::invalid(format!("The filter '{name}' has more than {VALUES} values")));
    }
    Ok(())
}

fn is_tag_filter(filter: &str) -> bool {
    filter == "tag-key" || filter.starts_with("tag:")
}

fn named_groups(permissions: &[pb::IpPermission]) -> Vec<&str> {
    permissions.iter().flat_map(|permission| &permission.groups).map(pb::GroupPair::group_id).collect()
}

pub(super) const fn text_of(truth: bool) -> &'static str {
    if truth { "true" } else { "false" }
}

impl Filterable for pb::AvailabilityZone {
    const MISSING: (Exception, &'static str) = (Exception::InvalidParameter, "availability zone");

    fn id(&self) -> &str {
        self.zone_name()
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        Some(vec![match filter {
            "zone-name" => self.zone_name(),
            "zone-id" => self.zone_id(),
            "state" => self.state(),
            "region-name" => self.region_name(),
            "zone-type" => self.zone_type(),
            "opt-in-status" => self.opt_in_status(),
            "group-name" => self.group_name(),
            "group-long-name" => self.group_long_name(),
            "network-border-group" => self.network_border_group(),
            _ => return None,
        }])
    }
}

impl Filterable for pb::SecurityGroup {
    const MISSING: (Exception, &'static str) = (Exception::GroupNotFound, "security group");

    fn id(&self) -> &str {
        self.group_id()
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        Some(vec![match filter {
            "group-id" => self.group_id(),
            "group-name" => self.group_name(),
            "description" => self.description(),
            "owner-id" => self.owner_id(),
            "vpc-id" => self.vpc_id(),
            "ip-permission.group-id" => return Some(named_groups(&self.ingress)),
            "egress.ip-permission.group-id" => return Some(named_groups(&self.egress)),
            _ => return None,
        }])
    }

    fn tags(&self) -> &[pb::Tag] {
        &self.tags
    }
}

impl Filterable for pb::SecurityGroupRule {
    const MISSING: (Exception, &'static str) = (Exception::RuleNotFound, "security group rule ID");

    fn id(&self) -> &str {
        self.rule_id()
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        Some(vec![match filter {
            "security-group-rule-id" => self.rule_id(),
            "group-id" => self.group_id(),
            _ => return None,
        }])
    }

    fn tags(&self) -> &[pb::Tag] {
        &self.tags
    }
}

/// Each EC2 reservation has exactly one instance.
impl Filterable for pb::Reservation {
    const MISSING: (Exception, &'static str) = (Exception::InstanceNotFound, "instance ID");

    fn id(&self) -> &str {
        self.instances.first().map_or("", pb::Instance::instance_id)
    }

    /// The sort key includes the reservation id, because several agents on one host share an instance id.
    fn sort_key(&self) -> Cow<'_, str> {
        Cow::Owned(format!("{} {}", self.id(), self.reservation_id()))
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        let value: fn(&pb::Instance) -> &str = match filter {
            "instance-id" => pb::Instance::instance_id,
            "instance-state-name" => |one| one.state.as_ref().map_or("", pb::InstanceState::name),
            "private-ip-address" => pb::Instance::private_ip_address,
            "private-dns-name" => pb::Instance::private_dns_name,
            "availability-zone" => {
                |one| one.placement.as_ref().map_or("", pb::InstancePlacement::availability_zone)
            }
            "architecture" => pb::Instance::architecture,
            "instance-type" => pb::Instance::instance_type,
            "image-id" => pb::Instance::image_id,
            "subnet-id" => pb::Instance::subnet_id,
            "vpc-id" => pb::Instance::vpc_id,
            _ => return None,
        };
        Some(self.instances.iter().map(value).collect())
    }

    fn tags(&self) -> &[pb::Tag] {
        self.instances.first().map(|instance| &*instance.tags).unwrap_or_default()
    }
}

impl Filterable for pb::TagDescription {
    const MISSING: (Exception, &'static str) = (Exception::TaggedNotFound, "ID");

    fn id(&self) -> &str {
        self.resource_id()
    }

    fn sort_key(&self) -> Cow<'_, str> {
        Cow::Owned(format!("{} {}", self.resource_id(), self.key()))
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        Some(vec![match filter {
            "resource-id" => self.resource_id(),
            "resource-type" => self.resource_type(),
            "key" => self.key(),
            "value" => self.value(),
            _ => return None,
        }])
    }
}

impl Filterable for pb::NetworkInterface {
    const MISSING: (Exception, &'static str) = (Exception::InterfaceNotFound, "network interface ID");

    fn id(&self) -> &str {
        self.network_interface_id()
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        Some(vec![match filter {
            "network-interface-id" => self.network_interface_id(),
            "subnet-id" => self.subnet_id(),
            "vpc-id" => self.vpc_id(),
            "availability-zone" => self.availability_zone(),
            "description" => self.description(),
            // The attached instance always has the same owner as the interface.
            "owner-id" | "attachment.instance-owner-id" => self.owner_id(),
            "status" => self.status(),
            "mac-address" => self.mac_address(),
            "private-ip-address" | "addresses.private-ip-address" => self.private_ip_address(),
            "ipv6-addresses.ipv6-address" => {
                return Some(self.ipv6_addresses.iter().map(|it| it.ipv6_address()).collect());
            }
            "private-dns-name" => self.private_dns_name(),
            "group-id" => return Some(self.groups.iter().map(pb::GroupIdentifier::group_id).collect()),
            "group-name" => return Some(self.groups.iter().map(pb::GroupIdentifier::group_name).collect()),
            _ => return None,
        }])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zone(name: &str) -> pb::AvailabilityZone {
        pb::AvailabilityZone { zone_name: Some(name.to_owned()), ..Default::default() }
    }

    fn filter(name: &str, values: &[&str]) -> pb::Filter {
        pb::Filter { name: Some(name.to_owned()), values: values.iter().map(|it| (*it).to_owned()).collect() }
    }

    #[test]
    fn pagination_returns_every_item_in_order() {
        let all = || ["c", "a", "b"].map(zone).to_vec();
        let (mut seen, mut token) = (Vec::new(), None);
        loop {
            let requested =
                Selection { max_results: Some(2), next_token: token.as_deref(), ..Selection::default() };
            let (page, next) = select(all(), &requested).expect("the page request is valid");
            seen.extend(page.into_iter().filter_map(|zone| zone.zone_name));
            token = next;
            if token.is_none() {
                break;
            }
        }
        assert_eq!(seen, ["a", "b", "c"]);
    }

    #[test]
    fn unknown_ids_and_invalid_filters_are_rejected() {
        let ask = |ids: &[&str], filters: &[pb::Filter]| {
            let ids: Vec<String> = ids.iter().map(|id| (*id).to_owned()).collect();
            let found =
                select(vec![zone("a"), zone("b")], &Selection { ids: &ids, filters, ..Selection::default() });
            found.map(|(zones, _)| zones.len()).map_err(|rejection| rejection.message)
        };
        assert_eq!(ask(&["a"], &[]), Ok(1));
        assert_eq!(ask(&["a"], &[filter("zone-name", &["b"])]), Ok(0));
        assert_eq!(ask(&[], &[filter("tag:Name", &["x"])]), Ok(0));
        assert_eq!(ask(&["c"], &[]), Err("The availability zone 'c' does not exist".to_owned()));
        assert_eq!(ask(&[], &[filter("colour", &["x"])]), Err("The filter 'colour' is invalid".to_owned()));
        assert_eq!(
            ask(&[], &[filter("zone-name", &[])]),
            Err("The filter 'zone-name' has no values".to_owned())
        );
    }
}
