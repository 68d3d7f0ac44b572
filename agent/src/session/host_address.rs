//! The address at which other hosts reach this host.
//!
//! It is chosen once and stored, so that it depends neither on the controller that a session uses nor on the routes of
//! the moment. Only `--address` replaces it. A loopback address serves a cluster on one machine, and is never stored.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use futures::future::join_all;
use parking_lot::Mutex;

use crate::{limits, secret_file};

/// The file in the data directory that holds the address as text.
const FILE: &str = "address";
/// An address that only a default route covers. Source: RFC 5737. Nothing is sent to it.
const ELSEWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1)), 9);

/// This host's address.
#[derive(Debug)]
pub struct HostAddress {
    /// `None` on a simulated instance, which has no data directory.
    file: Option<PathBuf>,
    /// Whether the operator set the address. It may then belong to a router that forwards to this host.
    is_configured: bool,
    chosen: Mutex<Option<Ipv4Addr>>,
}

// === impl HostAddress ===

impl HostAddress {
    /// Takes the `configured` address, or else the one that is stored in `data_dir`.
    pub(crate) fn open(configured: Option<Ipv4Addr>, data_dir: Option<&Path>) -> Self {
        let file = data_dir.map(|dir| dir.join(FILE));
        let text = file.as_ref().and_then(|file| std::fs::read_to_string(file).ok());
        let stored = text.and_then(|text| text.trim().parse().ok()).filter(|it| is_reachable(*it));
        let chosen = Mutex::new(configured.or(stored));
        let address = Self { file, is_configured: configured.is_some(), chosen };
        if let Some(configured) = configured.filter(|it| is_reachable(*it) && Some(*it) != stored) {
            address.store(configured);
        }
        address
    }

    /// Returns the address for a session with `controller`, which is one of `known`. Until an address is chosen, that
    /// is the source address of the route to a controller.
    pub(super) async fn propose(&self, controller: &str, known: &[String]) -> Option<Ipv4Addr> {
        if let Some(chosen) = self.chosen() {
            self.warn_if_gone(chosen, controller).await;
            return Some(chosen);
        }
        let direct = source_to(controller).await;
        if direct.is_some_and(is_reachable) || self.file.is_none() {
            return direct;
        }
        let sources = join_all(known.iter().map(|other| source_to(other))).await;
        sources.into_iter().flatten().find(|source| is_reachable(*source)).or(direct)
    }

    /// Keeps the address with which a session was opened, unless one is chosen already.
    pub(super) fn confirm(&self, address: Ipv4Addr) {
        if is_reachable(address) && self.chosen().is_none() {
            *self.chosen.lock() = Some(address);
            self.store(address);
        }
    }

    /// Chooses an address from the complete list of controllers, if the host has none yet. Returns whether it did, in
    /// which case the instance must register again.
    pub(super) async fn reconsider(&self, controllers: &[String]) -> bool {
        if self.file.is_none() || self.chosen().is_some() {
            return false;
        }
        let sources = join_all(controllers.iter().map(|controller| source_to(controller))).await;
        let Some(address) = choose(controllers, &sources, || source_of_route(ELSEWHERE)) else {
            return false;
        };
        self.confirm(address);
        true
    }

    fn chosen(&self) -> Option<Ipv4Addr> {
        *self.chosen.lock()
    }

    fn store(&self, address: Ipv4Addr) {
        let Some(file) = &self.file else { return };
        match secret_file::write(file, format!("{address}\n").as_bytes()) {
            Ok(()) => tracing::info!(%address, "stored the address at which other hosts reach this host"),
            Err(error) => tracing::warn!(%error, file = %file.display(), "cannot store this host's address"),
        }
    }

    /// Warns if the host has lost the address and has another, as after a new DHCP lease. A host that has no address at
    /// all is only being reconfigured.
    async fn warn_if_gone(&self, address: Ipv4Addr, controller: &str) {
        if self.is_configured || self.file.is_none() || UdpSocket::bind((address, 0)).is_ok() {
            return;
        }
        if let Some(current) = source_to(controller).await.filter(|current| is_reachable(*current)) {
            tracing::warn!(
                %address,
                %current,
                "this host's address is on none of its interfaces; restore it, or start the agent with --address"
            );
        }
    }
}

/// Chooses an address, given the source address of the route to each controller.
///
/// Debian maps a host's own name to a loopback address. A controller that is known by such a name is meant to be
/// reached from other hosts, so the source address of the default route is used.
fn choose(
    controllers: &[String],
    sources: &[Option<Ipv4Addr>],
    by_default_route: impl FnOnce() -> Option<Ipv4Addr>,
) -> Option<Ipv4Addr> {
    if let Some(source) = sources.iter().flatten().find(|source| is_reachable(**source)) {
        return Some(*source);
    }
    let is_named = |name: &str| name.parse::<SocketAddr>().is_err() && !name.contains("localhost:");
    let has_own_name =
        controllers.iter().zip(sources).any(|(name, source)| source.is_some() && is_named(name));
    if has_own_name { by_default_route().filter(|source| is_reachable(*source)) } else { None }
}

/// Returns whether another host could reach this one at the address.
fn is_reachable(address: Ipv4Addr) -> bool {
    berth_types::ec2::network::is_unicast(address) && !address.is_loopback()
}

/// Returns this host's source address on the route to a controller.
async fn source_to(controller: &str) -> Option<Ipv4Addr> {
    let found =
        tokio::time::timeout(limits::SERVER_LOOKUP_TIMEOUT, tokio::net::lookup_host(controller)).await;
    source_of_route(found.ok()?.ok()?.find(SocketAddr::is_ipv4)?)
}

/// Asks the kernel for the source address of a route. No packet is sent, and nothing blocks.
fn source_of_route(to: SocketAddr) -> Option<Ipv4Addr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(to).ok()?;
    match socket.local_addr().ok()?.ip() {
        IpAddr::V4(own) => Some(own),
        IpAddr::V6(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: &str = "127.0.0.1:7400";
    const PRIVATE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
    const OTHER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

    #[tokio::test]
    async fn the_first_address_is_kept_until_the_operator_sets_another() {
        let dir = tempfile::tempdir().unwrap();
        let open = |configured| HostAddress::open(configured, Some(dir.path()));
        let first = open(None);
        first.confirm(PRIVATE);
        first.confirm(OTHER);
        assert_eq!(first.propose(LOCAL, &[]).await, Some(PRIVATE));
        assert_eq!(open(None).propose(LOCAL, &[]).await, Some(PRIVATE));
        assert_eq!(open(Some(OTHER)).propose(LOCAL, &[]).await, Some(OTHER));
        assert_eq!(open(None).propose(LOCAL, &[]).await, Some(OTHER));
    }

    #[tokio::test]
    async fn a_cluster_on_one_machine_uses_loopback_without_storing_it() {
        let dir = tempfile::tempdir().unwrap();
        let (address, known) = (HostAddress::open(None, Some(dir.path())), [LOCAL.to_owned()]);
        assert_eq!(address.propose(LOCAL, &known).await, Some(Ipv4Addr::LOCALHOST));
        address.confirm(Ipv4Addr::LOCALHOST);
        assert!(!address.reconsider(&known).await);
        assert!(address.chosen().is_none() && !dir.path().join(FILE).exists());
    }

    #[test]
    fn an_invalid_stored_address_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        for text in ["", "host", "127.0.1.1", "0.0.0.0"] {
            std::fs::write(dir.path().join(FILE), text).unwrap();
            assert_eq!(HostAddress::open(None, Some(dir.path())).chosen(), None, "{text}");
        }
    }

    #[test]
    fn a_host_name_that_resolves_to_loopback_does_not_give_a_loopback_address() {
        let local = Some(Ipv4Addr::LOCALHOST);
        let rows = [
            (["h1:7400", "h2:7400"], [local, Some(PRIVATE)], Some(PRIVATE)),
            (["h1:7400", LOCAL], [local, local], Some(OTHER)),
            (["localhost:7400", LOCAL], [local, local], None),
            (["unknown:7400", LOCAL], [None, local], None),
        ];
        for (names, sources, expected) in rows {
            assert_eq!(choose(&names.map(str::to_owned), &sources, || Some(OTHER)), expected, "{names:?}");
        }
    }
}
