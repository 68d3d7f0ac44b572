//! The network of the `local` driver's machines. `network.sh` builds it.

use std::fmt;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::store::{failed, optional};
use super::{COMMAND_TIMEOUT, init};
use crate::child;
use crate::contract::{Code, Error};

/// The allowed values for the last byte of a machine's IPv4 address.
pub(super) const HOSTS: RangeInclusive<u8> = 10..=249;

/// An IPv4 network with the prefix length 24.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Subnet([u8; 3]);

/// Creates or repairs the machines' network, and lets machines reach `ports` on this computer's 127.0.0.1.
pub(super) async fn up(subnet: Subnet, owner: &Path, ports: &[u16], masquerade: bool) -> Result<(), Error> {
    let in_use = |by: String| Error::new(Code::Conflict, format!("the subnet {subnet} is in use by {by}"));
    let claim = subnet.claim();
    if !claim.is_symlink() {
        let mut routes = init::command("ip");
        routes.args(["-4", "route", "show", "root", &subnet.to_string()]);
        if let Some(route) = child::run_checked(&mut routes, &[], COMMAND_TIMEOUT).await?.lines().next() {
            return Err(in_use(format!("the route {}", route.trim())));
        }
    }
    // Creating a symbolic link is atomic, so exactly one state directory can claim the subnet.
    if let Err(error) = std::os::unix::fs::symlink(owner, &claim) {
        let other = std::fs::read_link(&claim).map_err(|_| failed("create", &claim)(error))?;
        if !is_same(&other, owner) {
            return Err(in_use(format!("the machines in {} (see {})", other.display(), claim.display())));
        }
    }
    script(subnet, &["up", &port_list(ports), &masquerade.to_string()]).await
}

/// Removes the network, if the state directory `owner` has claimed its subnet.
pub(super) async fn down(subnet: Subnet, owner: &Path) -> Result<(), Error> {
    let claim = subnet.claim();
    if subnet.belongs_to(owner) {
        script(subnet, &["down"]).await?;
        optional(std::fs::remove_file(&claim)).map_err(failed("remove", &claim))?;
    }
    Ok(())
}

/// Connects the network namespace of process `pid` to the subnet, through the interface `eth0`.
pub(super) async fn attach(subnet: Subnet, host: u8, pid: i32) -> Result<(), Error> {
    script(subnet, &["attach", &host.to_string(), &pid.to_string()]).await
}

/// Removes a machine's network link. The kernel would also remove the link, but only some time after the machine has
/// stopped.
pub(super) async fn detach(subnet: Subnet, owner: &Path, host: u8) -> Result<(), Error> {
    if !subnet.belongs_to(owner) {
        return Ok(());
    }
    script(subnet, &["detach", &host.to_string()]).await
}

/// The ports of the controllers that listen on loopback.
pub(super) fn loopback_ports(controllers: &[String]) -> Vec<u16> {
    let addresses = controllers.iter().filter_map(|address| address.rsplit_once(':'));
    let local = addresses.filter(|(host, _)| matches!(*host, "127.0.0.1" | "localhost"));
    local.filter_map(|(_, port)| port.parse().ok()).collect()
}

/// Formats ports as a comma-separated list for nftables.
pub(super) fn port_list(ports: &[u16]) -> String {
    ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",")
}

// === impl Subnet ===

impl Subnet {
    /// Returns the subnet 10.251.`number`.0/24.
    pub fn numbered(number: u8) -> Self {
        Self([10, 251, number])
    }

    /// This computer's address in the subnet.
    pub fn gateway(self) -> Ipv4Addr {
        self.address(1)
    }

    pub(super) fn address(self, host: u8) -> Ipv4Addr {
        let [a, b, c] = self.0;
        Ipv4Addr::new(a, b, c, host)
    }

    /// Returns the name used for the subnet's interface, network namespace and nftables table, and as the prefix of its
    /// cgroups.
    pub(super) fn name(self) -> String {
        let [a, b, c] = self.0;
        format!("berth-{a:02x}{b:02x}{c:02x}")
    }

    fn belongs_to(self, directory: &Path) -> bool {
        std::fs::read_link(self.claim()).is_ok_and(|owner| is_same(&owner, directory))
    }

    /// Returns the path of the symbolic link that marks the subnet as in use. It points to the state directory whose
    /// machines use the subnet.
    fn claim(self) -> PathBuf {
        Path::new("/run").join(self.name())
    }
}

impl TryFrom<String> for Subnet {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let address = text.strip_suffix("/24").and_then(|address| address.parse::<Ipv4Addr>().ok());
        match address.filter(Ipv4Addr::is_private).map(|address| address.octets()) {
            Some([a, b, c, 0]) => Ok(Self([a, b, c])),
            _ => Err("subnet must be a private IPv4 network of 256 addresses, such as 10.251.0.0/24"),
        }
    }
}

impl From<Subnet> for String {
    fn from(subnet: Subnet) -> Self {
        subnet.to_string()
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/24", self.address(0))
    }
}

/// Returns whether two paths refer to the same directory, after resolving symbolic links.
fn is_same(one: &Path, other: &Path) -> bool {
    one == other || one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

async fn script(subnet: Subnet, arguments: &[&str]) -> Result<(), Error> {
    let mut shell = init::command("sh");
    shell.args(["-c", include_str!("network.sh"), "network.sh"]).args(arguments);
    shell
        .env("NAME", subnet.name())
        .env("SUBNET", subnet.to_string())
        .env("GATEWAY", subnet.gateway().to_string());
    let output = child::run(&mut shell, &[], COMMAND_TIMEOUT).await?;
    if output.status.success() { Ok(()) } else { Err(output.failure(&format!("configuring {subnet}"))) }
}
