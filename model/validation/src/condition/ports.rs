//! The warnings about public ports that are closed on hosts whose other ports answer.

use std::collections::{BTreeMap, BTreeSet};

use berth_state::ingress::view::ports;
use berth_state::state::State;
use berth_state::volume::view::writers::PROJECT_TAG;
use berth_types::condition::Kind;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::service::Service;
use berth_types::elbv2::group_weights;
use berth_types::ingress::SKIP_PUBLIC_CHECKS;

use super::Judge;
use super::hosts::{resource, short_id};

/// The most hosts that one cure has commands for. It then goes on with the next ones.
const HOSTS_PER_CURE: usize = 5;

impl Judge<'_> {
    /// Adds one condition for each port and cluster, because the same firewall rule is usually on all hosts.
    pub(super) fn side_ports(&mut self, region: &State) {
        let mut closed: BTreeMap<_, Vec<&ContainerInstance>> = BTreeMap::new();
        for port in ports::closed(region, &|_| true).into_iter().filter(|port| port.is_side_port) {
            closed.entry((&port.host.cluster, port.port)).or_default().push(port.host);
        }
        for ((cluster, port), mut hosts) in closed {
            hosts.sort_by_key(|host| host.host_name());
            let names = Vec::from_iter(hosts.iter().map(|host| host.host_name())).join(", ");
            let cause = format!(
                "public port {port}{} does not answer other hosts on {names}, so its clients may fail there. Other \
                 ports answer, and no host is withdrawn for it",
                owners(region, port)
            );
            let commands =
                Vec::from_iter(hosts.iter().take(HOSTS_PER_CURE).map(|host| skip_command(host, port)));
            let cure = Kind::PortClosed.cure().replace("COMMANDS", &commands.join(" and "));
            self.warn(Kind::PortClosed, region, &format!("{cluster}/{port}"), resource(hosts[0]), &cause)
                .cured_by(&cure)
                .with("NUMBER", &port.to_string());
        }
    }
}

/// The command keeps the ports that the host's attribute has already.
fn skip_command(host: &ContainerInstance, port: u16) -> String {
    let ports = BTreeSet::from_iter(ports::skipped(host).into_iter().chain([port]));
    let ports = Vec::from_iter(ports.iter().map(u16::to_string)).join("/");
    format!("`berth instance attribute put {} {SKIP_PUBLIC_CHECKS}={ports}`", short_id(host))
}

/// Names the projects behind a port, or else its services or load balancers.
fn owners(region: &State, port: u16) -> String {
    let mut owners = BTreeSet::new();
    for (balancer, listener) in ports::listeners(region).filter(|(_, listener)| listener.port == port) {
        let groups = BTreeSet::from_iter(listener.actions().flat_map(group_weights).map(|(arn, _)| arn));
        let is_target = |service: &Service| {
            service.spec.load_balancers.iter().any(|target| groups.contains(target.target_group_arn()))
        };
        let services = Vec::from_iter(region.services().filter(|service| is_target(service)));
        owners.extend(services.iter().map(|service| owner(service)));
        owners.extend(services.is_empty().then(|| format!("load balancer {}", balancer.name)));
    }
    if owners.is_empty() { String::new() } else { format!(" of {}", Vec::from_iter(owners).join(" and ")) }
}

fn owner(service: &Service) -> String {
    match service.spec.tags.iter().find(|tag| tag.key() == PROJECT_TAG) {
        Some(tag) => format!("project {}", tag.value()),
        None => format!("service {}", service.key.name),
    }
}
