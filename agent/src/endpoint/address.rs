//! The task endpoint's IP address, which is link-local, the same on every host, and assigned to a dedicated interface.
//!
//! Containers on a bridge reach it through their gateway, which is this host. Containers in the host's network reach it
//! directly. The endpoint does not listen on port 80, because containers could then not publish that port on all
//! addresses (see `super::redirect`). The interface is named after the instance, so that agents on the same host do not
//! remove each other's interface. Only one of them can have a given port.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use berth_process::net::{self, Listen as _, TcpListen};
use berth_types::servicediscovery::connect_network::RANGE;

use crate::program::run;

/// The address at which AWS SDKs expect the task endpoint.
pub(crate) const ADDRESS: Ipv4Addr = Ipv4Addr::new(169, 254, 170, 2);
/// The port at which AWS SDKs expect the task endpoint, on [`ADDRESS`].
pub(super) const STANDARD_PORT: u16 = 80;
/// The reserved port on which the endpoint listens, unless another agent on this host already uses it. Source: the ECS
/// agent.
pub(super) const PORT: u16 = 51_679;

/// The reserved port on which the DNS resolver for tasks listens, at the endpoint's address. Source: the ECS agent's
/// reserved ports.
pub(crate) const DNS_PORT: u16 = 51_680;

/// The interval between checks that the endpoint's interface still exists.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

const PREFIX: &str = "berth-";
/// The number of characters of the instance id in the interface name, which Linux limits to 15 characters.
const ID_CHARACTERS: usize = 8;

/// The network interface that holds the endpoint's address.
#[derive(Debug)]
pub(super) struct Interface {
    name: String,
}

/// Removes the endpoint interfaces of agents that have exited. An agent that is killed leaves its interface behind.
pub(super) async fn remove_leftovers() -> Result<(), String> {
    let listed = run("ip", &["-o", "link", "show", "type", "bridge"], "").await?;
    // A line looks like `7: berth-01234567: <BROADCAST…`.
    let names = listed.lines().filter_map(|line| line.split(": ").nth(1));
    for name in names.filter(|name| is_ours(name)) {
        ip(&["link", "delete", "dev", name]).await?;
    }
    Ok(())
}

/// Returns whether a running agent listens on the endpoint's address. The DNS port does not count, because the resolver
/// outlives its agent.
pub(crate) fn is_served() -> bool {
    listening_ports().any(|port| port != DNS_PORT)
}

/// Returns whether a DNS resolver listens on the endpoint's address.
pub(crate) fn has_dns_listener() -> bool {
    listening_ports().any(|port| port == DNS_PORT)
}

fn listening_ports() -> impl Iterator<Item = u16> {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    ports_of(&table).into_iter()
}

/// Parses the contents of `/proc/net/tcp`, and returns the listening ports on the endpoint's address.
fn ports_of(table: &str) -> Vec<u16> {
    // The kernel prints addresses in hexadecimal in native byte order, and the listening state as 0A.
    let address = format!("{:08X}:", u32::from_ne_bytes(ADDRESS.octets()));
    let port = |line: &str| {
        let mut columns = line.split_whitespace().skip(1);
        let (local, _remote, state) = (columns.next()?, columns.next(), columns.next());
        let port = local.strip_prefix(&address).filter(|_| state == Some("0A"))?;
        u16::from_str_radix(port, 16).ok()
    };
    table.lines().skip(1).filter_map(port).collect()
}

/// Returns whether `name` is the name of an endpoint interface.
fn is_ours(name: &str) -> bool {
    let is_id = |id: &str| id.len() == ID_CHARACTERS && id.bytes().all(|one| one.is_ascii_hexdigit());
    name.strip_prefix(PREFIX).is_some_and(is_id)
}

/// Listens on `known`, the port of the agent's previous run, so that running containers still reach the endpoint. Falls
/// back to [`PORT`]. If another agent on this host uses [`PORT`], falls back to any free port.
pub(super) fn listen(known: Option<u16>) -> io::Result<(TcpListen, u16)> {
    let candidates = known.into_iter().filter(|port| *port != STANDARD_PORT).chain([PORT]);
    for port in candidates {
        match net::bind(SocketAddr::from((ADDRESS, port))) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            bound => return Ok((bound?, port)),
        }
    }
    let listen = net::bind(SocketAddr::from((ADDRESS, 0)))?;
    let port = listen.local_addr()?.port();
    Ok((listen, port))
}

// === impl Interface ===

impl Interface {
    /// Creates the interface, or reuses the one from an earlier run. It is a bridge without ports, the only interface
    /// type that every host with a container runtime supports.
    pub(super) async fn add(instance_id: &str) -> Result<Self, String> {
        let short = instance_id.get(..ID_CHARACTERS).unwrap_or(instance_id);
        let name = format!("{PREFIX}{short}");
        if ip(&["link", "show", "dev", &name]).await.is_err() {
            ip(&["link", "add", "name", &name, "type", "bridge"]).await?;
        }
        let interface = Self { name };
        match interface.set_up().await {
            Ok(()) => Ok(interface),
            Err(error) => {
                interface.remove().await;
                Err(error)
            }
        }
    }

    /// Recreates the interface and its address whenever they are removed. Never returns.
    pub(super) async fn maintain(&self) {
        let mut ticks = tokio::time::interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let shown = run("ip", &["-o", "address", "show", "dev", &self.name], "").await;
            if shown.as_ref().is_ok_and(|shown| shown.contains(&ADDRESS.to_string())) {
                continue;
            }
            if shown.is_err() {
                // Ignore the error: if the interface cannot be created, `set_up` fails and that is logged.
                let _ = ip(&["link", "add", "name", &self.name, "type", "bridge"]).await;
            }
            match self.set_up().await {
                Ok(()) => {
                    tracing::info!("restored the task endpoint's address, which was removed externally")
                }
                Err(error) => tracing::info!(error, "cannot restore the task endpoint's address"),
            }
        }
    }

    async fn set_up(&self) -> Result<(), String> {
        let address = format!("{ADDRESS}/32");
        ip(&["address", "replace", &address, "dev", &self.name]).await?;
        ip(&["link", "set", "dev", &self.name, "up"]).await?;
        // Route the virtual IPs of service names to this host too, where the proxy accepts their traffic.
        ip(&["route", "replace", "local", &RANGE.to_string(), "dev", &self.name, "src", &ADDRESS.to_string()])
            .await
    }

    /// Deletes the interface, and with it the endpoint's address.
    pub(super) async fn remove(self) {
        if let Err(error) = ip(&["link", "delete", "dev", &self.name]).await {
            tracing::info!(interface = self.name, error, "cannot remove an interface");
        }
    }
}

async fn ip(arguments: &[&str]) -> Result<(), String> {
    run("ip", arguments, "").await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_endian = "little")]
    #[test]
    fn listening_ports_are_parsed_from_proc_net_tcp() {
        let table = |local: &str, state: &str| {
            format!(
                "  sl  local_address rem_address   st\n   0: {local} 00000000:0000 {state} 00000000:00000000\n"
            )
        };
        assert_eq!(ports_of(&table("02AAFEA9:C9DF", "0A")), [PORT]);
        assert_eq!(ports_of(&table("02AAFEA9:C9E0", "0A")), [DNS_PORT]);
        assert!(ports_of(&table("02AAFEA9:C9DF", "01")).is_empty(), "a connection");
        assert!(ports_of(&table("0100007F:C9DF", "0A")).is_empty(), "another address");
    }

    #[test]
    fn endpoint_interfaces_are_recognised_by_name() {
        assert!(is_ours("berth-01234567"));
        for others in ["berth-vx", "berth0123456789", "docker0", "berth-0123456", "br-0123456789ab"] {
            assert!(!is_ours(others), "{others}");
        }
    }
}
