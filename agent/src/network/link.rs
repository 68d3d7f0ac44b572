//! The names of Berth's network links, and the veth pair of a task.

use std::net::{Ipv4Addr, Ipv6Addr};

use berth_types::ec2::network::mac_address_for;

/// The VXLAN link to hosts in other subnets.
pub(super) const OVERLAY: &str = "berth-vx";
/// The WireGuard link, which carries all task traffic to other hosts when encryption is enabled.
pub(super) const TUNNEL: &str = "berth-wg";
/// The MAC address of the host's end of every task's veth pair. Tasks have a static neighbour entry for it, so they
/// never need ARP.
pub(super) const HOST_MAC: [u8; 6] = [0xee; 6];

const PREFIX: &str = "berth";
/// The number of characters of the task id in a link name. With the prefix, this reaches Linux's limit of 15.
const ID_CHARACTERS: usize = 10;

/// The veth pair of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TaskLink {
    /// The name of the host's end of the veth pair.
    pub(super) name: String,
    pub(super) address: Ipv4Addr,
    pub(super) ipv6: Option<Ipv6Addr>,
    /// A process in the task's network namespace.
    pub(super) pid: u32,
}

/// Returns the name of the host's end of a task's veth pair.
pub(super) fn name(task_id: &str) -> String {
    format!("{PREFIX}{}", task_id.get(..ID_CHARACTERS).unwrap_or(task_id))
}

/// Returns whether a link is a task's veth, the overlay or the WireGuard link. No other part of Berth uses such names.
pub(super) fn is_ours(name: &str) -> bool {
    let is_task = |id: &str| id.len() == ID_CHARACTERS && id.bytes().all(|one| one.is_ascii_hexdigit());
    [OVERLAY, TUNNEL].contains(&name) || name.strip_prefix(PREFIX).is_some_and(is_task)
}

// === impl TaskLink ===

impl TaskLink {
    pub(super) fn new(task_id: &str, address: Ipv4Addr, pid: u32) -> Self {
        Self { name: name(task_id), address, ipv6: None, pid }
    }

    /// Returns whether the process that holds the task's network namespace still exists.
    pub(super) fn has_namespace(&self) -> bool {
        std::path::Path::new(&format!("/proc/{}/ns/net", self.pid)).exists()
    }

    /// Returns the MAC address of the task's end of the veth pair.
    pub(super) fn mac_address(&self) -> [u8; 6] {
        mac_address_for(self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_name_fits_the_length_limit_and_is_recognised() {
        let name = name("0123456789abcdef0123456789abcdef");
        assert_eq!((name.as_str(), name.len()), ("berth0123456789", 15));
        assert!(is_ours(&name) && is_ours(OVERLAY) && is_ours(TUNNEL));
        for others in ["eth0", "berth", "berth-0", "berth-01234567", "berthxyz4567890", "docker0"] {
            assert!(!is_ours(others), "{others}");
        }
    }
}
