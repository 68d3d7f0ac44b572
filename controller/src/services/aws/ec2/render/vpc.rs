//! Renders zones, VPCs, subnets and network ACLs as API messages.

use std::collections::BTreeMap;

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::network::subnet_of;
use berth_state::ec2::view::vpc::{Catalog, default_id};
use berth_state::state::State;
use berth_types::ec2::vpc::{Acl, Cidr, Ipv6Association, Resource, Subnet, Vpc};
use berth_types::ec2::zone;
use berth_validation::ec2::vpc::acl::LAST_RULE;

use super::{arn, tags, text};

/// The number of addresses that AWS reserves in each subnet.
const RESERVED_ADDRESSES: u64 = 5;

pub(crate) fn zone(letter: char, catalog: &Catalog<'_>) -> pb::AvailabilityZone {
    let region = &catalog.view.scope().region;
    pb::AvailabilityZone {
        zone_name: Some(format!("{region}{letter}")),
        zone_id: Some(zone::id(letter, region)),
        state: text("available"),
        region_name: text(region),
        zone_type: text("availability-zone"),
        opt_in_status: text("opt-in-not-required"),
        group_name: text(region),
        group_long_name: catalog.zones.letters().zone(letter).map(str::to_owned),
        network_border_group: text(region),
    }
}

/// Returns the CIDR blocks of a VPC with their association ids. `range` is the CIDR block of the default VPC.
pub(crate) fn cidrs(vpc: &Vpc, view: &State, range: Cidr) -> Vec<(String, Cidr)> {
    if vpc.cidrs.is_empty() { vec![(default_id("vpc-cidr-assoc", view), range)] } else { vpc.cidrs.clone() }
}

pub(crate) fn vpc(vpc: &Resource<Vpc>, view: &State, range: Cidr) -> pb::Vpc {
    let cidrs = cidrs(&vpc.spec, view, range);
    pb::Vpc {
        vpc_id: text(&vpc.id),
        owner_id: text(&view.scope().account),
        state: text("available"),
        cidr_block: cidrs.first().map(|(_, cidr)| cidr.to_string()),
        instance_tenancy: text(&vpc.spec.tenancy),
        is_default: Some(vpc.spec.cidrs.is_empty()),
        tags: tags(&vpc.tags),
        cidr_block_association_set: cidrs
            .iter()
            .map(|(id, it)| cidr_association(id, *it, "associated"))
            .collect(),
        ipv6_cidr_block_association_set: vpc
            .spec
            .ipv6_cidrs
            .iter()
            .map(|it| ipv6_association(it, "associated", view))
            .collect(),
        dhcp_options_id: Some(default_id("dopt", view)),
    }
}

pub(crate) fn cidr_association(id: &str, cidr: Cidr, phase: &str) -> pb::VpcCidrBlockAssociation {
    let cidr_block = Some(cidr.to_string());
    pb::VpcCidrBlockAssociation { association_id: text(id), cidr_block, cidr_block_state: state(phase) }
}

pub(crate) fn ipv6_association(
    block: &Ipv6Association,
    phase: &str,
    view: &State,
) -> pb::VpcIpv6CidrBlockAssociation {
    pb::VpcIpv6CidrBlockAssociation {
        association_id: text(&block.id),
        ipv6_cidr_block: Some(block.cidr.to_string()),
        ipv6_cidr_block_state: state(phase),
        network_border_group: text(&view.scope().region),
        // Terraform recognises a generated block by this name.
        ipv6_pool: text("Amazon"),
    }
}

pub(crate) fn subnet_association(block: &Ipv6Association, phase: &str) -> pb::SubnetIpv6CidrBlockAssociation {
    pb::SubnetIpv6CidrBlockAssociation {
        association_id: text(&block.id),
        ipv6_cidr_block: Some(block.cidr.to_string()),
        ipv6_cidr_block_state: state(phase),
    }
}

pub(crate) fn state(state: &str) -> Option<pb::ResourceState> {
    Some(pb::ResourceState { state: text(state) })
}

pub(crate) fn subnets(all: &[Resource<Subnet>], catalog: &Catalog<'_>, range: Cidr) -> Vec<pb::Subnet> {
    let mut tasks: BTreeMap<String, u64> = BTreeMap::new();
    if all.iter().any(|subnet| subnet.spec.cidr.is_some()) {
        let running = catalog.view.tasks().filter(|task| !task.is_stopped());
        for subnet in running.filter_map(|task| subnet_of(catalog.view, task)) {
            *tasks.entry(subnet.id).or_default() += 1;
        }
    }
    all.iter().map(|it| subnet(it, catalog, range, tasks.get(&it.id).copied().unwrap_or(0))).collect()
}

pub(crate) fn subnet(
    subnet: &Resource<Subnet>,
    catalog: &Catalog<'_>,
    range: Cidr,
    tasks: u64,
) -> pb::Subnet {
    let (spec, view) = (&subnet.spec, catalog.view);
    // A default subnet reports the default VPC's whole CIDR block, because hosts get parts of that block regardless of
    // their zone.
    let cidr = spec.cidr.unwrap_or(range);
    let free = cidr.len().saturating_sub(RESERVED_ADDRESSES + tasks);
    let zone_id = catalog.zones.letter_of(&spec.zone).map(|letter| zone::id(letter, &view.scope().region));
    pb::Subnet {
        subnet_id: text(&subnet.id),
        subnet_arn: Some(arn("subnet", &subnet.id, view)),
        vpc_id: text(&spec.vpc_id),
        owner_id: text(&view.scope().account),
        state: text("available"),
        availability_zone: text(&spec.zone),
        availability_zone_id: zone_id,
        cidr_block: Some(cidr.to_string()),
        default_for_az: Some(spec.cidr.is_none()),
        map_public_ip_on_launch: Some(spec.map_public_ip),
        tags: tags(&subnet.tags),
        available_ip_address_count: Some(i32::try_from(free).unwrap_or(i32::MAX)),
        assign_ipv6_address_on_creation: Some(spec.ipv6.assigns_addresses),
        ipv6_cidr_block_association_set: spec
            .ipv6
            .block
            .iter()
            .map(|it| subnet_association(it, "associated"))
            .collect(),
        enable_dns64: Some(spec.ipv6.dns64),
        ipv6_native: Some(false),
        private_dns_name_options_on_launch: Some(pb::PrivateDnsNameOptionsOnLaunch {
            hostname_type: text(&spec.hostname_type),
            enable_resource_name_dns_a_record: Some(spec.dns_a_record),
            enable_resource_name_dns_aaaa_record: Some(spec.ipv6.dns_aaaa_record),
        }),
    }
}

pub(crate) fn acls(all: &[Resource<Acl>], catalog: &Catalog<'_>) -> Vec<pb::NetworkAcl> {
    let mut associations: BTreeMap<String, Vec<pb::NetworkAclAssociation>> = BTreeMap::new();
    for Resource { id, spec, .. } in catalog.all::<Subnet>() {
        associations.entry(spec.acl.target.clone()).or_default().push(pb::NetworkAclAssociation {
            network_acl_association_id: Some(spec.acl.id),
            network_acl_id: Some(spec.acl.target),
            subnet_id: Some(id),
        });
    }
    let entry = |is_egress: bool, number: i32, is_ipv6: bool| pb::NetworkAclEntry {
        rule_number: Some(number),
        egress: Some(is_egress),
        protocol: text("-1"),
        rule_action: text(if number >= LAST_RULE { "deny" } else { "allow" }),
        cidr_block: text("0.0.0.0/0").filter(|_| !is_ipv6),
        ipv6_cidr_block: text("::/0").filter(|_| is_ipv6),
    };
    let acl = |acl: &Resource<Acl>| {
        let given = acl.spec.entries.iter().map(|it| entry(it.is_egress, it.number, it.is_ipv6));
        let has_ipv6 =
            catalog.view.vpcs().get::<Vpc>(&acl.spec.vpc_id).is_some_and(|vpc| !vpc.ipv6_cidrs.is_empty());
        let last_ipv6 = [false, true]
            .into_iter()
            .filter(|_| has_ipv6)
            .map(|is_egress| entry(is_egress, LAST_RULE + 1, true));
        pb::NetworkAcl {
            network_acl_id: text(&acl.id),
            vpc_id: text(&acl.spec.vpc_id),
            owner_id: text(&catalog.view.scope().account),
            is_default: Some(
                catalog.get::<Vpc>(&acl.spec.vpc_id).is_ok_and(|vpc| vpc.spec.default_acl == acl.id),
            ),
            entries: given
                .chain([false, true].map(|is_egress| entry(is_egress, LAST_RULE, false)))
                .chain(last_ipv6)
                .collect(),
            associations: associations.remove(&acl.id).unwrap_or_default(),
            tags: tags(&acl.tags),
        }
    };
    all.iter().map(acl).collect()
}

/// Returns the single DHCP options set that all VPCs share.
pub(crate) fn dhcp_options(view: &State) -> pb::DhcpOptions {
    let values = vec![pb::AttributeValue { value: text("AmazonProvidedDNS") }];
    pb::DhcpOptions {
        dhcp_options_id: Some(default_id("dopt", view)),
        owner_id: text(&view.scope().account),
        dhcp_configurations: vec![pb::DhcpConfiguration { key: text("domain-name-servers"), values }],
    }
}
