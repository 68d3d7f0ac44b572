//! Renders EC2 resources as API messages. Zones use their EC2 names, such as `us-east-1a`.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::network::subnet_of;
use berth_state::ec2::view::subnet::zone_name;
use berth_state::ec2::view::vpc::{Catalog, default_vpc_id, vpc_of_subnets};
use berth_state::ecs::view::fargate;
use berth_state::state::State;
use berth_types::autoscaling::Machine;
use berth_types::autoscaling::machine::Phase;
use berth_types::ec2::network::{format_mac_address, host_name, interface_id, mac_address_for};
use berth_types::ec2::subnet;
use berth_types::ecs::attribute::CPU_ARCHITECTURE;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::task::Task;

pub(super) mod group;
pub(super) mod route;
pub(super) mod vpc;

/// Returns the network interfaces of all tasks that have an IP address and have not stopped.
pub(super) fn network_interfaces(catalog: &Catalog<'_>) -> Vec<pb::NetworkInterface> {
    let tasks = catalog.view.tasks().filter(|task| !task.is_stopped());
    tasks.filter_map(|task| network_interface(catalog, task)).collect()
}

/// Returns the id and name of a security group that a task or an endpoint refers to. For an unknown group, `given` is
/// used as both the id and the name.
pub(super) fn group_identifier(given: &str, view: &State) -> pb::GroupIdentifier {
    match view.group_or_default(given) {
        Some(group) => pb::GroupIdentifier { group_id: text(&group.id), group_name: text(&group.name) },
        None => pb::GroupIdentifier { group_id: text(given), group_name: text(given) },
    }
}

fn network_interface(catalog: &Catalog<'_>, task: &Task) -> Option<pb::NetworkInterface> {
    let (view, membership, address) = (catalog.view, task.network.as_ref()?, task.observed.address?);
    let subnet = subnet_of(view, task);
    let zone = view.instance(task.instance).map(|instance| catalog.zones.name_of(instance.zone()));
    Some(pb::NetworkInterface {
        network_interface_id: Some(interface_id(task.id)),
        subnet_id: subnet.as_ref().map(|subnet| &subnet.id).or_else(|| membership.subnets.first()).cloned(),
        vpc_id: Some(subnet.map_or_else(|| default_vpc_id(view), |subnet| subnet.vpc_id)),
        availability_zone: zone,
        description: Some(view.scope().task(&task.cluster, task.id)),
        owner_id: Some(view.scope().account.clone()),
        status: Some("in-use".to_owned()),
        interface_type: Some("interface".to_owned()),
        mac_address: Some(format_mac_address(mac_address_for(address))),
        private_ip_address: Some(address.to_string()),
        private_dns_name: Some(host_name(address)),
        groups: membership.security_groups.iter().map(|given| group_identifier(given, view)).collect(),
        private_ip_addresses: vec![pb::PrivateIpAddress {
            private_ip_address: Some(address.to_string()),
            private_dns_name: Some(host_name(address)),
            primary: Some(true),
        }],
        ipv6_addresses: Vec::from_iter(
            task.ipv6_address()
                .map(|it| pb::NetworkInterfaceIpv6Address { ipv6_address: Some(it.to_string()) }),
        ),
        // A Fargate task's public IP equals its private IP: outside clients that can reach the task use the same
        // address.
        association: fargate::is_fargate_task(task).then(|| pb::Association {
            public_ip: Some(address.to_string()),
            public_dns_name: Some(host_name(address)),
            ip_owner_id: Some(view.scope().account.clone()),
        }),
    })
}

/// Returns the machines of Auto Scaling groups and all other hosts as EC2 instances, one per reservation.
pub(super) fn reservations(catalog: &Catalog<'_>) -> Vec<pb::Reservation> {
    let view = catalog.view;
    let reservation = |id: &str, instance: pb::Instance| pb::Reservation {
        reservation_id: Some(format!("r-{id}")),
        owner_id: Some(view.scope().account.clone()),
        instances: vec![instance],
    };
    let launched: BTreeSet<&str> = view.asg().machines().map(|machine| machine.id.as_str()).collect();
    let hosts = view.instances().filter(|instance| {
        instance.status != InstanceStatus::Inactive && !launched.contains(instance.spec.ec2_instance_id())
    });
    let hosts = hosts.map(|host| reservation(&host.id.to_string(), instance(host, catalog)));
    let machines = view.asg().machines();
    hosts
        .chain(machines.map(|one| reservation(one.id.trim_start_matches("i-"), machine(one, catalog))))
        .collect()
}

fn machine(machine: &Machine, catalog: &Catalog<'_>) -> pb::Instance {
    let (spec, view) = (&machine.spec, catalog.view);
    let host = berth_state::autoscaling::view::host(view, machine).map(|host| instance(host, catalog));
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
    let zone = catalog.zones.name_of(&spec.zone);
    let of_group = view.asg().group(&machine.group).map_or("", |group| group.spec.vpc_zone_identifier());
    let subnets = || of_group.split(',').map(str::trim).filter_map(|id| Some((id, zone_name(view, id)?)));
    let own = subnets().find(|(_, name)| catalog.zones.name_of(name) == zone).or_else(|| subnets().next());
    let subnet_id = own.map_or_else(|| subnet::id("subnet", &spec.zone), |(id, _)| id.to_owned());
    pb::Instance {
        instance_id: Some(machine.id.clone()),
        instance_type: Some(spec.instance_type.clone()),
        image_id: Some(spec.image_id.clone()),
        state: Some(pb::InstanceState { code: Some(code), name: Some(state.to_owned()) }),
        private_ip_address: host.private_ip_address.or_else(|| machine.address.clone()),
        private_dns_name: Some(machine.id.clone()),
        launch_time: Some(machine.created_at.to_message()),
        placement: Some(pb::InstancePlacement {
            availability_zone: Some(zone),
            tenancy: Some("default".to_owned()),
        }),
        architecture: host.architecture,
        vpc_id: Some(vpc_of_subnets(view, [subnet_id.as_str()])),
        subnet_id: Some(subnet_id),
        tags: tags(&all),
    }
}

fn instance(instance: &ContainerInstance, catalog: &Catalog<'_>) -> pb::Instance {
    // If the agent reported no EC2 instance id, use the container instance id, as ECS responses do.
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
            availability_zone: Some(catalog.zones.name_of(zone)),
            tenancy: Some("default".to_owned()),
        }),
        architecture: instance.attribute(CPU_ARCHITECTURE).map(str::to_owned),
        subnet_id: (!zone.is_empty()).then(|| subnet::id("subnet", zone)),
        vpc_id: Some(default_vpc_id(catalog.view)),
        tags: instance.spec.tags.iter().map(tag).collect(),
        instance_type: instance.attribute("ecs.instance-type").map(str::to_owned),
        image_id: instance.attribute("ecs.ami-id").map(str::to_owned),
    }
}

/// Returns the tags of all EC2 resources, for `DescribeTags`.
pub(super) fn tag_descriptions(catalog: &Catalog<'_>) -> Vec<pb::TagDescription> {
    let view = catalog.view;
    let of_vpcs = catalog.resources().map(|it| (it.spec.resource_type(), it.id.clone(), tags(&it.tags)));
    let of_rules = view.security_groups().flat_map(|group| {
        let tagged = group.rules().filter(|(_, rule)| !rule.tags.is_empty());
        tagged.map(|(direction, rule)| {
            ("security-group-rule", group.rule_id(direction, rule), tags(&rule.tags))
        })
    });
    let templates = view.launch_templates().iter();
    let of_templates = templates.map(|one| ("launch-template", one.id.clone(), tags(&one.tags)));
    let of_groups =
        view.security_groups().map(|group| ("security-group", group.id.clone(), tags(&group.tags)));
    let instances = reservations(catalog).into_iter().flat_map(|reservation| reservation.instances);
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
    let all = of_vpcs.chain(of_groups).chain(of_rules).chain(of_templates).chain(of_instances);
    all.flat_map(describe).collect()
}

/// Converts tags to EC2 messages.
pub(super) fn tags(tags: &BTreeMap<String, String>) -> Vec<pb::Tag> {
    tags.iter().map(|(key, value)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) }).collect()
}

pub(super) fn arn(kind: &str, id: &str, view: &State) -> String {
    let scope = view.scope();
    format!("arn:{}:ec2:{}:{}:{kind}/{id}", scope.partition, scope.region, scope.account)
}

pub(super) fn text(text: &str) -> Option<String> {
    Some(text.to_owned())
}
