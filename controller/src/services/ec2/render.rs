//! What there is, as messages of EC2. A region is one VPC, and each availability zone is a subnet of it.

use std::collections::{BTreeMap, BTreeSet};

use berth_model::autoscaling::machine::Phase;
use berth_model::autoscaling::{Drivers, Machine};
use berth_model::ec2::network::{Block, hardware_address, hardware_text, host_name, interface_id};
use berth_model::ec2::security_group::{Peer, Rule, SecurityGroup};
use berth_model::ec2::subnet;
use berth_model::ec2::validate::permission::{self, Direction};
use berth_model::ec2::view::zone;
use berth_model::ecs::attribute::CPU_ARCHITECTURE;
use berth_model::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_model::ecs::task::Task;
use berth_model::ecs::view::fargate;
use berth_model::state::State;
use berth_proto::agent::v1::SecurityGroupRule;
use berth_proto::ec2::v1 as pb;

const AVAILABLE: &str = "available";
/// A group that nobody made, and that restricts nothing. EC2 has one in every VPC, and tools look for it.
const DEFAULT_GROUP: &str = "default";

pub(super) fn zones(view: &State, drivers: &Drivers) -> Vec<pb::AvailabilityZone> {
    let zone = |name: &str| pb::AvailabilityZone {
        zone_name: Some(name.to_owned()),
        zone_id: Some(name.to_owned()),
        state: Some(AVAILABLE.to_owned()),
        region_name: Some(view.scope().region.clone()),
        zone_type: Some("availability-zone".to_owned()),
        opt_in_status: Some("opt-in-not-required".to_owned()),
    };
    zone::names(view, drivers).iter().map(String::as_str).map(zone).collect()
}

pub(super) fn vpc(view: &State, range: Block) -> pb::Vpc {
    pb::Vpc {
        vpc_id: Some(vpc_id(view)),
        owner_id: Some(view.scope().account.clone()),
        state: Some(AVAILABLE.to_owned()),
        cidr_block: Some(range.to_string()),
        instance_tenancy: Some("default".to_owned()),
        is_default: Some(true),
        tags: named(&view.scope().region),
    }
}

pub(super) fn subnets(view: &State, drivers: &Drivers, range: Block) -> Vec<pb::Subnet> {
    let scope = view.scope();
    let subnet = |zone: &str| {
        let id = subnet::id("subnet", zone);
        pb::Subnet {
            subnet_arn: Some(format!(
                "arn:{}:ec2:{}:{}:subnet/{id}",
                scope.partition, scope.region, scope.account
            )),
            subnet_id: Some(id),
            vpc_id: Some(vpc_id(view)),
            owner_id: Some(scope.account.clone()),
            state: Some(AVAILABLE.to_owned()),
            availability_zone: Some(zone.to_owned()),
            availability_zone_id: Some(zone.to_owned()),
            // Instances have blocks of it, wherever they are.
            cidr_block: Some(range.to_string()),
            default_for_az: Some(true),
            map_public_ip_on_launch: Some(false),
            tags: named(zone),
        }
    };
    zone::names(view, drivers).iter().map(String::as_str).map(subnet).collect()
}

pub(super) fn security_groups(view: &State) -> Vec<pb::SecurityGroup> {
    let group = |group: &SecurityGroup| pb::SecurityGroup {
        group_id: Some(group.id.clone()),
        group_name: Some(group.name.clone()),
        description: Some(group.description.clone()),
        owner_id: Some(view.scope().account.clone()),
        vpc_id: Some(vpc_id(view)),
        ingress: permissions(&group.ingress, view),
        egress: permissions(&group.egress, view),
        tags: tags(&group.tags),
        arn: Some(group_arn(view, &group.id)),
    };
    let mut groups: Vec<_> = view.security_groups().map(group).collect();
    if view.security_group(DEFAULT_GROUP).is_none() {
        groups.push(group(&SecurityGroup {
            id: subnet::id("sg", DEFAULT_GROUP),
            name: DEFAULT_GROUP.to_owned(),
            description: "Restricts nothing".to_owned(),
            ingress: vec![Rule::everything()],
            egress: vec![Rule::everything()],
            generation: 0,
            tags: BTreeMap::new(),
        }));
    }
    groups
}

/// Those of the tasks that have an address.
pub(super) fn network_interfaces(view: &State) -> Vec<pb::NetworkInterface> {
    view.tasks().filter(|task| !task.is_stopped()).filter_map(|task| network_interface(view, task)).collect()
}

fn network_interface(view: &State, task: &Task) -> Option<pb::NetworkInterface> {
    let (membership, address) = (task.network.as_ref()?, task.observed.address?);
    let group = |given: &String| {
        let made = view.security_group(given);
        pb::GroupIdentifier {
            group_id: Some(made.map_or(given, |group| &group.id).clone()),
            group_name: Some(made.map_or(given, |group| &group.name).clone()),
        }
    };
    let zone = view.instance(task.instance).map(|instance| instance.zone().to_owned());
    Some(pb::NetworkInterface {
        network_interface_id: Some(interface_id(task.id)),
        subnet_id: membership.subnets.first().cloned(),
        vpc_id: Some(vpc_id(view)),
        availability_zone: zone,
        description: Some(view.scope().task(&task.cluster, task.id)),
        owner_id: Some(view.scope().account.clone()),
        status: Some("in-use".to_owned()),
        interface_type: Some("interface".to_owned()),
        mac_address: Some(hardware_text(hardware_address(address))),
        private_ip_address: Some(address.to_string()),
        private_dns_name: Some(host_name(address)),
        groups: membership.security_groups.iter().map(group).collect(),
        private_ip_addresses: vec![pb::PrivateIpAddress {
            private_ip_address: Some(address.to_string()),
            private_dns_name: Some(host_name(address)),
            primary: Some(true),
        }],
        // Who is not a task of the deployment reaches one at the same address, if he reaches it.
        association: fargate::is_one(task).then(|| pb::Association {
            public_ip: Some(address.to_string()),
            public_dns_name: Some(host_name(address)),
            ip_owner_id: Some(view.scope().account.clone()),
        }),
    })
}

/// Rules of the same protocol and ports are one permission.
fn permissions(rules: &[Rule], view: &State) -> Vec<pb::IpPermission> {
    let mut permissions: Vec<pb::IpPermission> = Vec::new();
    for rule in rules {
        let alone = pb::IpPermission {
            protocol: Some(rule.protocol.as_str().to_owned()),
            from_port: rule.ports.map(|(from, _)| from.into()),
            to_port: rule.ports.map(|(_, to)| to.into()),
            ..pb::IpPermission::default()
        };
        let of = |one: &pb::IpPermission| (one.protocol.clone(), one.from_port, one.to_port);
        let at = permissions.iter().position(|one| of(one) == of(&alone)).unwrap_or_else(|| {
            permissions.push(alone);
            permissions.len() - 1
        });
        let description = Some(rule.description.clone()).filter(|text| !text.is_empty());
        match &rule.peer {
            Peer::Addresses(block) => {
                let range = pb::IpRange { cidr_ip: Some(block.to_string()), description };
                permissions[at].ip_ranges.push(range);
            }
            Peer::Ipv6(block) => {
                let range = pb::Ipv6Range { cidr_ipv6: Some(block.to_string()), description };
                permissions[at].ipv6_ranges.push(range);
            }
            Peer::Group(id) => permissions[at].groups.push(pb::GroupPair {
                group_id: Some(id.clone()),
                user_id: Some(view.scope().account.clone()),
                description,
            }),
        }
    }
    permissions
}

/// The rules of a group, each by itself.
pub(super) fn rules(group: &SecurityGroup, view: &State) -> Vec<pb::SecurityGroupRule> {
    permission::rules_of(group).map(|(direction, rule)| self::rule(group, direction, &rule, view)).collect()
}

/// One rule of a group.
pub(super) fn rule(
    group: &SecurityGroup,
    direction: Direction,
    rule: &SecurityGroupRule,
    view: &State,
) -> pb::SecurityGroupRule {
    let account = Some(view.scope().account.clone());
    let port = |port: u32| i32::try_from(port).ok().filter(|_| rule.to_port != 0);
    let given = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    pb::SecurityGroupRule {
        rule_id: Some(permission::rule_id(group, direction, rule)),
        group_id: Some(group.id.clone()),
        group_owner_id: account.clone(),
        is_egress: Some(direction == Direction::Egress),
        protocol: Some(rule.protocol.clone()),
        // As EC2 has it where there are no ports.
        from_port: port(rule.from_port).or(Some(-1)),
        to_port: port(rule.to_port).or(Some(-1)),
        cidr_ipv4: given(&rule.cidr).filter(|cidr| !cidr.contains(':')),
        cidr_ipv6: given(&rule.cidr).filter(|cidr| cidr.contains(':')),
        referenced_group: given(&rule.group_id)
            .map(|id| pb::ReferencedGroup { group_id: Some(id), user_id: account }),
        description: given(&rule.description),
    }
}

/// The way of everything that tasks send: to each other directly, and to the rest of the world with the address of their host.
pub(super) fn route_table(view: &State, range: Block) -> pb::RouteTable {
    let region = &view.scope().region;
    let id = subnet::id("rtb", region);
    let route = |destination: String, gateway_id: Option<&str>, nat_gateway_id: Option<String>| pb::Route {
        destination: Some(destination),
        gateway_id: gateway_id.map(str::to_owned),
        nat_gateway_id,
        state: Some("active".to_owned()),
        origin: Some(if gateway_id.is_some() { "CreateRouteTable" } else { "CreateRoute" }.to_owned()),
    };
    pb::RouteTable {
        route_table_id: Some(id.clone()),
        vpc_id: Some(vpc_id(view)),
        owner_id: Some(view.scope().account.clone()),
        routes: vec![
            route(range.to_string(), Some("local"), None),
            route("0.0.0.0/0".to_owned(), None, Some(subnet::id("nat", region))),
        ],
        associations: vec![pb::RouteTableAssociation {
            association_id: Some(subnet::id("rtbassoc", region)),
            route_table_id: Some(id),
            is_main: Some(true),
        }],
    }
}

/// The machines of groups and the other hosts, each a reservation of its own.
pub(super) fn reservations(view: &State) -> Vec<pb::Reservation> {
    let reservation = |id: &str, instance: pb::Instance| pb::Reservation {
        reservation_id: Some(format!("r-{id}")),
        owner_id: Some(view.scope().account.clone()),
        instances: vec![instance],
    };
    let launched: BTreeSet<&str> = view.asg().machines().map(|machine| machine.id.as_str()).collect();
    let hosts = view.instances().filter(|instance| {
        instance.status != InstanceStatus::Inactive && !launched.contains(instance.spec.ec2_instance_id())
    });
    let hosts = hosts.map(|host| reservation(&host.id.to_string(), instance(host, view)));
    let machines = view.asg().machines();
    hosts
        .chain(machines.map(|one| reservation(one.id.trim_start_matches("i-"), machine(one, view))))
        .collect()
}

fn machine(machine: &Machine, view: &State) -> pb::Instance {
    let spec = &machine.spec;
    let host = berth_model::autoscaling::view::host(view, machine).map(|host| instance(host, view));
    let host = host.unwrap_or_default();
    let (code, state) = match machine.phase {
        Phase::Planned | Phase::Creating => (0, "pending"),
        Phase::Running | Phase::Joined | Phase::Draining => (16, "running"),
        Phase::Deleting => (32, "shutting-down"),
    };
    let mut all = spec.tags.clone();
    all.insert("aws:autoscaling:groupName".to_owned(), machine.group.clone());
    if let Some((id, version)) = &spec.template {
        all.insert("aws:ec2launchtemplate:id".to_owned(), id.clone());
        all.insert("aws:ec2launchtemplate:version".to_owned(), version.to_string());
    }
    pb::Instance {
        instance_id: Some(machine.id.clone()),
        instance_type: Some(spec.instance_type.clone()),
        image_id: Some(spec.image_id.clone()),
        state: Some(pb::InstanceState { code: Some(code), name: Some(state.to_owned()) }),
        private_ip_address: host.private_ip_address.or_else(|| machine.address.clone()),
        private_dns_name: Some(machine.id.clone()),
        launch_time: Some(machine.created_at.to_message()),
        placement: Some(pb::InstancePlacement {
            availability_zone: Some(spec.zone.clone()),
            tenancy: Some("default".to_owned()),
        }),
        architecture: host.architecture,
        subnet_id: Some(subnet::id("subnet", &spec.zone)),
        vpc_id: Some(vpc_id(view)),
        tags: tags(&all),
    }
}

fn instance(instance: &ContainerInstance, view: &State) -> pb::Instance {
    // One whose agent told no name has its own id in ECS's answers, too.
    let name = instance.spec.ec2_instance_id.clone().unwrap_or_else(|| instance.id.to_string());
    let zone = instance.zone();
    let (code, state) = if instance.connected { (16, "running") } else { (80, "stopped") };
    let tag = |tag: &berth_proto::ecs::v1::Tag| pb::Tag { key: tag.key.clone(), value: tag.value.clone() };
    pb::Instance {
        state: Some(pb::InstanceState { code: Some(code), name: Some(state.to_owned()) }),
        private_ip_address: instance.network.map(|place| place.address.to_string()),
        private_dns_name: Some(name.clone()),
        instance_id: Some(name),
        launch_time: Some(instance.registered_at.to_message()),
        placement: Some(pb::InstancePlacement {
            availability_zone: Some(zone.to_owned()),
            tenancy: Some("default".to_owned()),
        }),
        architecture: instance.attribute(CPU_ARCHITECTURE).map(str::to_owned),
        subnet_id: (!zone.is_empty()).then(|| subnet::id("subnet", zone)),
        vpc_id: Some(vpc_id(view)),
        tags: instance.spec.tags.iter().map(tag).collect(),
        instance_type: instance.attribute("ecs.instance-type").map(str::to_owned),
        image_id: instance.attribute("ecs.ami-id").map(str::to_owned),
    }
}

/// Every tag that EC2 tells.
pub(super) fn tag_descriptions(view: &State, drivers: &Drivers) -> Vec<pb::TagDescription> {
    let vpc = ("vpc", vpc_id(view), named(&view.scope().region));
    let zones = zone::names(view, drivers).into_iter();
    let subnets = zones.map(|zone| ("subnet", subnet::id("subnet", &zone), named(&zone)));
    let templates = view.launch_templates().iter();
    let of_templates = templates.map(|one| ("launch-template", one.id.clone(), tags(&one.tags)));
    let of_groups =
        view.security_groups().map(|group| ("security-group", group.id.clone(), tags(&group.tags)));
    let instances = reservations(view).into_iter().flat_map(|reservation| reservation.instances);
    let of_instances = instances.map(|one| ("instance", one.instance_id().to_owned(), one.tags));
    let describe = |(kind, id, tags): (&str, String, Vec<pb::Tag>)| {
        let describe = |tag: pb::Tag| pb::TagDescription {
            resource_id: Some(id.clone()),
            resource_type: Some(kind.to_owned()),
            key: tag.key,
            value: tag.value,
        };
        tags.into_iter().map(describe).collect::<Vec<_>>()
    };
    let all = std::iter::once(vpc).chain(subnets).chain(of_groups).chain(of_templates).chain(of_instances);
    all.flat_map(describe).collect()
}

/// What people see as a name in EC2, and tools look for.
fn named(name: &str) -> Vec<pb::Tag> {
    vec![pb::Tag { key: Some("Name".to_owned()), value: Some(name.to_owned()) }]
}

/// Tags as EC2 answers.
pub(super) fn tags(tags: &BTreeMap<String, String>) -> Vec<pb::Tag> {
    tags.iter().map(|(key, value)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) }).collect()
}

/// ARN of a security group.
pub(super) fn group_arn(view: &State, id: &str) -> String {
    let scope = view.scope();
    format!("arn:{}:ec2:{}:{}:security-group/{id}", scope.partition, scope.region, scope.account)
}

fn vpc_id(view: &State) -> String {
    subnet::id("vpc", &view.scope().region)
}
