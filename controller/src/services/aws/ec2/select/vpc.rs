//! The filters of VPCs and their resources.

use std::borrow::Cow;

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::zone::Zones;
use berth_types::core::error::{Ec2Error, Exception};
use berth_types::ec2::vpc::{self, Kind};

use super::{Filterable, text_of};

/// Returns a copy of `filters` in which zone filters match both a zone's own name and its EC2 name.
pub(crate) fn with_zone_names(filters: &[pb::Filter], zones: &Zones) -> Vec<pb::Filter> {
    let mut filters = filters.to_vec();
    for filter in &mut filters {
        if matches!(filter.name(), "availability-zone" | "availabilityZone" | "zone-name") {
            let actual = filter.values.iter().filter_map(|zone| zones.letters().zone(zones.letter_of(zone)?));
            let others: Vec<String> =
                actual.flat_map(|zone| [zone.to_owned(), zones.name_of(zone)]).collect();
            filter.values.extend(others);
        }
    }
    filters
}

/// Returns the non-empty values of one field over all `items`.
fn each<'a, T>(items: &'a [T], value: fn(&'a T) -> &'a str) -> Vec<&'a str> {
    items.iter().map(value).filter(|value| !value.is_empty()).collect()
}

/// Implements [`Filterable`] for a message with tags. The macro takes the single-valued filters first, then a `;`, then the
/// multi-valued filters.
macro_rules! listed {
    (
        $message:ident, $kind:ident, $id:ident,
        |$it:ident| { $($one:pat => $value:expr,)* $(; $($many:pat => $values:expr,)+)? }
        $(, $more:item)?
    ) => {
        impl Filterable for pb::$message {
            const MISSING: (Exception, &'static str) = (vpc::$kind::MISSING, vpc::$kind::TYPE);

            fn id(&self) -> &str {
                self.$id()
            }

            fn tags(&self) -> &[pb::Tag] {
                &self.tags
            }

            fn values(&self, filter: &str) -> Option<Vec<&str>> {
                let $it = self;
                match filter {
                    $($one => Some(vec![$value]),)*
                    $($($many => Some($values),)+)?
                    _ => None,
                }
            }

            $($more)?
        }
    };
}

listed!(Vpc, Vpc, vpc_id, |it| {
    "vpc-id" => it.vpc_id(),
    "owner-id" => it.owner_id(),
    "state" => it.state(),
    "cidr" | "cidr-block" | "cidrBlock" => it.cidr_block(),
    "is-default" | "isDefault" => text_of(it.is_default()),
    "dhcp-options-id" => it.dhcp_options_id(),
    "cidr-block-association.state" => "associated",
    ;
    "cidr-block-association.cidr-block" => each(&it.cidr_block_association_set, |it| it.cidr_block()),
    "cidr-block-association.association-id" => each(&it.cidr_block_association_set, |it| it.association_id()),
    "ipv6-cidr-block-association.association-id" => each(&it.ipv6_cidr_block_association_set, |it| it.association_id()),
    "ipv6-cidr-block-association.ipv6-cidr-block" => each(&it.ipv6_cidr_block_association_set, |it| it.ipv6_cidr_block()),
    "ipv6-cidr-block-association.state" => each(&it.ipv6_cidr_block_association_set, |_| "associated"),
    "ipv6-cidr-block-association.ipv6-pool" => each(&it.ipv6_cidr_block_association_set, |it| it.ipv6_pool()),
});

listed!(Subnet, Subnet, subnet_id, |it| {
    "subnet-id" => it.subnet_id(),
    "subnet-arn" => it.subnet_arn(),
    "vpc-id" => it.vpc_id(),
    "owner-id" => it.owner_id(),
    "state" => it.state(),
    "availability-zone" | "availabilityZone" => it.availability_zone(),
    "availability-zone-id" | "availabilityZoneId" => it.availability_zone_id(),
    "cidr-block" | "cidr" | "cidrBlock" => it.cidr_block(),
    "default-for-az" | "defaultForAz" => text_of(it.default_for_az()),
    "map-public-ip-on-launch" => text_of(it.map_public_ip_on_launch()),
    "ipv6-native" => text_of(it.ipv6_native()),
    "enable-dns64" => text_of(it.enable_dns64()),
    ;
    "ipv6-cidr-block-association.association-id" => each(&it.ipv6_cidr_block_association_set, |it| it.association_id()),
    "ipv6-cidr-block-association.ipv6-cidr-block" => each(&it.ipv6_cidr_block_association_set, |it| it.ipv6_cidr_block()),
    "ipv6-cidr-block-association.state" => each(&it.ipv6_cidr_block_association_set, |_| "associated"),
});

listed!(RouteTable, RouteTable, route_table_id, |it| {
    "route-table-id" => it.route_table_id(),
    "vpc-id" => it.vpc_id(),
    "owner-id" => it.owner_id(),
    ;
    "association.main" => each(&it.associations, |it| text_of(it.is_main())),
    "association.route-table-id" => each(&it.associations, |it| it.route_table_id()),
    "association.route-table-association-id" => each(&it.associations, |it| it.association_id()),
    "association.subnet-id" => each(&it.associations, |it| it.subnet_id()),
    "association.gateway-id" => Vec::new(),
    "route.destination-cidr-block" => each(&it.routes, |it| it.destination()),
    "route.destination-ipv6-cidr-block" => each(&it.routes, |it| it.destination_ipv6_cidr_block()),
    "route.destination-prefix-list-id" => each(&it.routes, |it| it.destination_prefix_list_id()),
    "route.gateway-id" => each(&it.routes, |it| it.gateway_id()),
    "route.nat-gateway-id" => each(&it.routes, |it| it.nat_gateway_id()),
    "route.egress-only-internet-gateway-id" => each(&it.routes, |it| it.egress_only_internet_gateway_id()),
    "route.origin" => each(&it.routes, |it| it.origin()),
    "route.state" => each(&it.routes, |it| it.state()),
});

listed!(InternetGateway, InternetGateway, internet_gateway_id, |it| {
    "internet-gateway-id" => it.internet_gateway_id(),
    "owner-id" => it.owner_id(),
    ;
    "attachment.vpc-id" => each(&it.attachments, |it| it.vpc_id()),
    "attachment.state" => each(&it.attachments, |it| it.state()),
});

listed!(EgressOnlyInternetGateway, EgressOnlyGateway, egress_only_internet_gateway_id, |it| {
    "egress-only-internet-gateway-id" => it.egress_only_internet_gateway_id(),
    ;
    "attachment.vpc-id" => each(&it.attachments, |it| it.vpc_id()),
});

listed!(NatGateway, NatGateway, nat_gateway_id, |it| {
    "nat-gateway-id" => it.nat_gateway_id(),
    "vpc-id" => it.vpc_id(),
    "subnet-id" => it.subnet_id(),
    "state" => it.state(),
});

listed!(Address, Address, allocation_id, |it| {
    "allocation-id" => it.allocation_id(),
    "association-id" => it.association_id(),
    "public-ip" => it.public_ip(),
    "private-ip-address" => it.private_ip_address(),
    "domain" => it.domain(),
    "network-border-group" => it.network_border_group(),
    ;
    "instance-id" | "network-interface-id" => Vec::new(),
});

listed!(VpcEndpoint, Endpoint, vpc_endpoint_id, |it| {
    "vpc-endpoint-id" => it.vpc_endpoint_id(),
    "vpc-endpoint-type" => it.vpc_endpoint_type(),
    "vpc-endpoint-state" => it.state(),
    "vpc-id" => it.vpc_id(),
    "service-name" => it.service_name(),
    "service-region" => it.service_region(),
    "ip-address-type" => it.ip_address_type(),
});

listed!(NetworkAcl, Acl, network_acl_id, |it| {
    "network-acl-id" => it.network_acl_id(),
    "vpc-id" => it.vpc_id(),
    "owner-id" => it.owner_id(),
    "default" => text_of(it.is_default()),
    ;
    "association.association-id" => each(&it.associations, |it| it.network_acl_association_id()),
    "association.network-acl-id" => each(&it.associations, |it| it.network_acl_id()),
    "association.subnet-id" => each(&it.associations, |it| it.subnet_id()),
    "entry.egress" => each(&it.entries, |it| text_of(it.egress())),
    "entry.cidr" => each(&it.entries, |it| it.cidr_block()),
    "entry.ipv6-cidr" => each(&it.entries, |it| it.ipv6_cidr_block()),
    "entry.protocol" => each(&it.entries, |it| it.protocol()),
    "entry.rule-action" => each(&it.entries, |it| it.rule_action()),
}, fn numbers(&self, filter: &str) -> Option<Vec<i64>> {
    (filter == "entry.rule-number").then(|| self.entries.iter().map(|it| it.rule_number().into()).collect())
});

impl Filterable for pb::DhcpOptions {
    const MISSING: (Exception, &'static str) =
        (Exception::Ec2(Ec2Error::DhcpOptionsNotFound), "DHCP options ID");

    fn id(&self) -> &str {
        self.dhcp_options_id()
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        let settings = &self.dhcp_configurations;
        Some(match filter {
            "dhcp-options-id" => vec![self.id()],
            "owner-id" => vec![self.owner_id()],
            "key" => each(settings, |it| it.key()),
            "value" => settings.iter().flat_map(|setting| each(&setting.values, |it| it.value())).collect(),
            _ => return None,
        })
    }
}

/// Berth has no VPN gateways, so the list is always empty.
impl Filterable for pb::VpnGateway {
    const MISSING: (Exception, &'static str) =
        (Exception::Ec2(Ec2Error::VpnGatewayNotFound), "vpnGateway ID");

    fn id(&self) -> &str {
        self.vpn_gateway_id()
    }

    fn values(&self, _filter: &str) -> Option<Vec<&str>> {
        Some(Vec::new())
    }
}

impl Filterable for pb::ServiceDetail {
    const MISSING: (Exception, &'static str) = (Exception::Ec2(Ec2Error::InvalidServiceName), "service");

    fn id(&self) -> &str {
        self.service_name()
    }

    fn sort_key(&self) -> Cow<'_, str> {
        Cow::Owned(format!("{} {}", self.id(), self.service_id()))
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        Some(match filter {
            "service-name" => vec![self.id()],
            "service-region" => vec![self.service_region()],
            "owner" => vec![self.owner()],
            "service-type" => each(&self.service_type, |it| it.service_type()),
            "supported-ip-address-types" => each(&self.supported_ip_address_types, String::as_str),
            _ => return None,
        })
    }
}

impl Filterable for pb::PrefixList {
    const MISSING: (Exception, &'static str) =
        (Exception::Ec2(Ec2Error::PrefixListNotFound), "prefix list ID");

    fn id(&self) -> &str {
        self.prefix_list_id()
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        Some(vec![match filter {
            "prefix-list-id" => self.id(),
            "prefix-list-name" => self.prefix_list_name(),
            _ => return None,
        }])
    }
}
