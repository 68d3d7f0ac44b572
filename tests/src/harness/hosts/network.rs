//! The virtual network of a fleet's simulated hosts: a bridge, veth pairs and addresses, all set up with the `ip`
//! command.
//!
//! In the fleet with slot number `s`, host `n` has the address `10.250.s.(10 + n)` in the namespace `berth-s-hn`. The
//! switch is the bridge `br0` in `berth-s-sw`. The test process has the address `10.250.s.1` on the interface
//! `berth-s`.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::harness::command::run;

/// The virtual network of a fleet's simulated hosts. [`sweep`] removes it. Dropping it does not, because its namespaces
/// still have processes at that point.
#[derive(Debug)]
pub(super) struct Network {
    slot: u8,
}

/// Removes the network namespaces of the test fleet with this number, and the test process's interface to them.
pub(super) fn sweep(slot: u8) {
    // Delete the interface explicitly. It would disappear with the switch's namespace, but the kernel does that only
    // after a delay.
    let _ = run(&format!("ip link delete berth-{slot}"));
    let names = fs::read_dir("/run/netns").into_iter().flatten().flatten();
    for name in names.filter_map(|entry| entry.file_name().into_string().ok()) {
        if name.starts_with(&format!("berth-{slot}-")) {
            let _ = run(&format!("ip netns delete {name}"));
        }
    }
}

// === impl Network ===

impl Network {
    /// Creates the switch, and connects `hosts` hosts and the test process to it. With `apart`, traffic between hosts
    /// is routed.
    pub(super) fn create(slot: u8, hosts: u8, apart: bool) -> Result<Self> {
        let network = Self { slot };
        let switch = network.switch();
        run(&format!("ip netns add {switch}"))?;
        run(&format!("ip -n {switch} link add br0 type bridge"))?;
        run(&format!("ip -n {switch} link set br0 up"))?;
        let own = format!("berth-{slot}");
        run(&format!("ip link add {own} type veth peer name p0 netns {switch}"))?;
        run(&format!("ip -n {switch} link set p0 master br0 up"))?;
        run(&format!("ip address add {}/24 dev {own}", network.gateway()))?;
        run(&format!("ip link set {own} up"))?;
        if apart {
            network.add_router()?;
        }
        for number in 1..=hosts {
            network.add_host(number, apart)?;
        }
        Ok(network)
    }

    pub(super) fn address(&self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 250, self.slot, 10 + host)
    }

    /// Returns the path of a host's named network namespace.
    pub(super) fn namespace(&self, host: u8) -> PathBuf {
        Path::new("/run/netns").join(self.host(host))
    }

    /// Detaches a host's port from the bridge. The port then forwards nothing, but the host's end of the link stays up.
    pub(super) fn unplug(&self, host: u8) -> Result<()> {
        run(&format!("ip -n {} link set p{host} nomaster", self.switch())).map(drop)
    }

    pub(super) fn plug_in(&self, host: u8) -> Result<()> {
        run(&format!("ip -n {} link set p{host} master br0", self.switch())).map(drop)
    }

    fn add_host(&self, number: u8, apart: bool) -> Result<()> {
        let (name, switch, address) = (self.host(number), self.switch(), self.address(number));
        run(&format!("ip netns add {name}"))?;
        run(&format!("ip -n {switch} link add p{number} type veth peer name eth0 netns {name}"))?;
        run(&format!("ip -n {switch} link set p{number} master br0 up"))?;
        run(&format!("ip -n {name} link set lo up"))?;
        let prefix = if apart { 32 } else { 24 };
        run(&format!("ip -n {name} address add {address}/{prefix} dev eth0"))?;
        run(&format!("ip -n {name} link set eth0 up"))?;
        let gateway = if apart { self.router() } else { self.gateway() };
        run(&format!("ip -n {name} route add default via {gateway} dev eth0 onlink")).map(drop)
    }

    /// Makes the switch route packets between hosts, without sending ICMP redirects that would let them bypass it.
    fn add_router(&self) -> Result<()> {
        let switch = self.switch();
        run(&format!("ip -n {switch} address add {}/24 dev br0", self.router()))?;
        for setting in ["ip_forward=1", "conf.all.send_redirects=0", "conf.br0.send_redirects=0"] {
            run(&format!("ip netns exec {switch} sysctl -qw net.ipv4.{setting}"))?;
        }
        Ok(())
    }

    fn router(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 250, self.slot, 254)
    }

    fn gateway(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 250, self.slot, 1)
    }

    fn host(&self, number: u8) -> String {
        format!("berth-{}-h{number}", self.slot)
    }

    pub(super) fn switch(&self) -> String {
        format!("berth-{}-sw", self.slot)
    }
}
