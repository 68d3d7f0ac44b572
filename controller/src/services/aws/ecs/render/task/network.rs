//! Renders a task's IP address as API messages. ECS shows it as an attachment of the task, and on every container.

use berth_proto::ecs::v1 as pb;
use berth_types::ec2::network::{self, AwsvpcConfig, Ipv6Source, Source};
use berth_types::ecs::task::{Task, TaskStatus};

/// The attachment type of a task's network interface. Source: ECS API, `Attachment.type`.
const KIND: &str = "ElasticNetworkInterface";
/// A Berth-specific attachment detail: why the task's address is from the task network and not from its subnet.
const OUTSIDE_SUBNET: &str = "addressOutsideSubnetReason";
/// A Berth-specific attachment detail: why a task in a dual-stack subnet has no IPv6 address.
const NO_IPV6: &str = "noIpv6AddressReason";

/// Returns the task's network interface as an attachment, if it has one.
pub(super) fn attachments(task: &Task) -> Vec<pb::Attachment> {
    task.network.as_ref().map(|network| attachment(task, network)).into_iter().collect()
}

/// Returns the task's network interface as shown on its containers. Empty until the task has an IP address.
pub(super) fn interfaces(task: &Task) -> Vec<pb::NetworkInterface> {
    let address = task.observed.address.filter(|_| task.network.is_some());
    let interface = |address: std::net::Ipv4Addr| pb::NetworkInterface {
        attachment_id: Some(network::attachment_id(task.id)),
        private_ipv4_address: Some(address.to_string()),
        ipv6_address: task.ipv6_address().map(|address| address.to_string()),
    };
    address.map(interface).into_iter().collect()
}

fn attachment(task: &Task, awsvpc_config: &AwsvpcConfig) -> pb::Attachment {
    let address = task.observed.address;
    let status = match (task.observed.last_status, address) {
        (TaskStatus::Stopped, _) => "DELETED",
        (TaskStatus::Deprovisioning, _) => "DETACHING",
        (_, Some(_)) => "ATTACHED",
        // The agent has not reported on the task yet.
        (_, None) if task.observed.report_version == 0 => "PRECREATED",
        (_, None) => "ATTACHING",
    };
    let interface = task.scheduling.interface.as_deref();
    let subnet = interface.map(|interface| &interface.subnet_id).or_else(|| awsvpc_config.subnets.first());
    let mut details = vec![("subnetId", subnet.cloned().unwrap_or_default())];
    let reason = interface.and_then(|interface| match &interface.source {
        Source::Instance(reason) => Some(reason.clone()),
        Source::Subnet(given) => address
            .filter(|address| address != given)
            .map(|_| format!("The address {given} is in use on its host.")),
    });
    details.extend(reason.map(|reason| (OUTSIDE_SUBNET, reason)));
    if let Some(address) = address {
        let hardware = network::format_mac_address(network::mac_address_for(address));
        details.extend([
            ("networkInterfaceId", network::interface_id(task.id)),
            ("macAddress", hardware),
            ("privateDnsName", network::host_name(address)),
            ("privateIPv4Address", address.to_string()),
        ]);
    }
    details.extend(task.ipv6_address().map(|address| ("ipv6Address", address.to_string())));
    if let Some(Ipv6Source::Unavailable(reason)) = interface.and_then(|interface| interface.ipv6.as_ref()) {
        details.push((NO_IPV6, reason.clone()));
    }
    let pair =
        |(name, value): (&str, String)| pb::KeyValuePair { name: Some(name.to_owned()), value: Some(value) };
    pb::Attachment {
        id: Some(network::attachment_id(task.id)),
        r#type: Some(KIND.to_owned()),
        status: Some(status.to_owned()),
        details: details.into_iter().map(pair).collect(),
    }
}
