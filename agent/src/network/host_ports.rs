//! Holds the host ports of `awsvpc` tasks. The packet filter translates them.
//!
//! A translation would silently take the traffic of a server on the host. So each port is bound first, which also keeps
//! later servers and Docker's dynamic ports away from it.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;

use berth_proto::AwsName as _;
use berth_proto::ecs::v1::TransportProtocol;
use berth_types::ecs::host_port::{self, HostPort};

use super::link;
use crate::manifest::DesiredTask;

#[derive(Default)]
pub(super) struct HostPorts(BTreeMap<(TransportProtocol, u16), Claim>);

struct Claim {
    task_id: String,
    port: HostPort,
    /// `None` if another program bound the port while the agent was down.
    socket: Option<OwnedFd>,
}

// === impl HostPorts ===

impl HostPorts {
    /// Gives a task its ports. It takes them over from an earlier task, whose container has stopped, because the task
    /// would not have been admitted otherwise.
    pub(super) fn claim(&mut self, task: &DesiredTask) -> Result<(), String> {
        for port in wanted(task) {
            let key = (port.protocol, port.host);
            let held = self.0.remove(&key).and_then(|earlier| earlier.socket);
            let socket = held.map_or_else(|| bind(port), Ok).map_err(|error| {
                format!("cannot publish host port {}/{}: {error}", port.host, port.protocol.aws_name())
            })?;
            self.0.insert(key, Claim { task_id: task.id.clone(), port, socket: Some(socket) });
        }
        Ok(())
    }

    /// Gives an adopted task the ports that it had. A stopping task yields to its replacement.
    pub(super) fn restore(&mut self, task: &DesiredTask) {
        for port in wanted(task) {
            let new = || Claim { task_id: task.id.clone(), port, socket: bind(port).ok() };
            let claim = self.0.entry((port.protocol, port.host)).or_insert_with(new);
            if !task.stopped {
                claim.task_id.clone_from(&task.id);
                claim.port = port;
            }
        }
    }

    pub(super) fn release(&mut self, task_id: &str) {
        self.0.retain(|_, claim| claim.task_id != task_id);
    }

    pub(super) fn of(&self, task_id: &str) -> Vec<HostPort> {
        self.0.values().filter(|claim| claim.task_id == task_id).map(|claim| claim.port).collect()
    }

    /// Lets connections to 127.0.0.1 be translated to the tasks' links. The filter keeps tasks from using this to reach
    /// the host's loopback addresses.
    pub(super) fn route_loopback(&self) {
        let mut tasks: Vec<&str> = self.0.values().map(|claim| claim.task_id.as_str()).collect();
        tasks.dedup();
        for id in tasks {
            // A starting task has no link yet. This runs again when it gets one.
            let _ = std::fs::write(format!("/proc/sys/net/ipv4/conf/{}/route_localnet", link::name(id)), "1");
        }
    }
}

fn wanted(task: &DesiredTask) -> impl Iterator<Item = HostPort> + '_ {
    task.definition.message.container_definitions.iter().flat_map(host_port::of)
}

fn bind(port: HostPort) -> std::io::Result<OwnedFd> {
    let address = (Ipv4Addr::UNSPECIFIED, port.host);
    if port.protocol == TransportProtocol::Udp {
        UdpSocket::bind(address).map(OwnedFd::from)
    } else {
        TcpListener::bind(address).map(OwnedFd::from)
    }
}
