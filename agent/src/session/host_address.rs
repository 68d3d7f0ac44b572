//! The address at which other hosts reach this host.
//!
//! It is chosen once and stored, so that it depends neither on the controller that a session uses nor on the routes of
//! the moment. `--address` replaces it, and so does a clear new address once the host has lost it. A loopback address
//! serves a cluster on one machine, and is never stored.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use berth_process::own_address::{self, ELSEWHERE, Finding, OwnAddress};
use berth_proto::agent::v1::host_fault::Kind;
use futures::future::join_all;
use parking_lot::Mutex;

use crate::health::Health;
use crate::{limits, secret_file};

/// The file in the data directory that holds the address as text.
const FILE: &str = "address";

/// This host's address.
#[derive(Debug)]
pub struct HostAddress {
    /// `None` on a simulated instance, which has no data directory.
    file: Option<PathBuf>,
    chosen: Mutex<Option<Ipv4Addr>>,
    /// What has become of `chosen`.
    followed: Mutex<Option<OwnAddress>>,
}

// === impl HostAddress ===

impl HostAddress {
    /// Takes the `configured` address, or else the one that is stored in `data_dir`.
    pub(crate) fn open(configured: Option<Ipv4Addr>, data_dir: Option<&Path>) -> Self {
        let file = data_dir.map(|dir| dir.join(FILE));
        let text = file.as_ref().and_then(|file| std::fs::read_to_string(file).ok());
        let stored = text.and_then(|text| text.trim().parse().ok()).filter(|address| is_reachable(*address));

        if let Some(configured) = configured
            && is_reachable(configured)
            && Some(configured) != stored
            && let Some(file) = &file
        {
            store(file, configured);
        }
        Self { file, chosen: Mutex::new(configured.or(stored)), followed: Mutex::default() }
    }

    /// Returns the address for a session with `controller`, which is one of `known`. Until an address is chosen, that
    /// is the source address of the route to a controller.
    pub(super) async fn propose(&self, controller: &str, known: &[String]) -> Option<Ipv4Addr> {
        if let Some(chosen) = self.chosen() {
            return Some(self.followed.lock().as_ref().map_or(chosen, OwnAddress::current));
        }

        let direct = source_to(controller).await;
        if direct.is_some_and(is_reachable) || self.file.is_none() {
            return direct;
        }
        let sources = join_all(known.iter().map(|other| source_to(other))).await;
        sources.into_iter().flatten().find(|source| is_reachable(*source)).or(direct)
    }

    /// Keeps the address with which a session was opened, unless one is chosen already.
    pub(super) async fn confirm(&self, address: Ipv4Addr) {
        if is_reachable(address) && self.chosen().is_none() {
            *self.chosen.lock() = Some(address);
            if let Some(file) = self.file.clone() {
                let write = tokio::task::spawn_blocking(move || store(&file, address));
                // After the timeout, the write goes on by itself.
                let _ = tokio::time::timeout(super::DISK_WAIT, write).await;
            }
        }
    }

    /// Chooses an address from the complete list of controllers, if the host has none yet. Returns whether it did, in
    /// which case the instance must register again.
    pub(super) async fn reconsider(&self, controllers: &[String]) -> bool {
        if self.file.is_none() || self.chosen().is_some() {
            return false;
        }

        let sources = join_all(controllers.iter().map(|controller| source_to(controller))).await;
        let Some(address) = choose(controllers, &sources, || own_address::source_to(ELSEWHERE)) else {
            return false;
        };
        self.confirm(address).await;
        true
    }

    fn chosen(&self) -> Option<Ipv4Addr> {
        *self.chosen.lock()
    }

    /// Returns whether the host has got a new address. If it has lost its own and has no clear new one, that is a fault.
    pub(super) fn follow(&self, controllers: &[String], health: &Health, name: &str) -> bool {
        let Some(dir) = self.file.as_deref().and_then(Path::parent) else { return false };
        let Some(chosen) = self.chosen().filter(|address| is_reachable(*address)) else { return false };

        let mut followed = self.followed.lock();
        let own = followed.get_or_insert_with(|| OwnAddress::open(chosen, dir));
        let finding = own.check(controllers);

        let fault = (finding == Finding::Gone).then(|| {
            let peers = controllers.iter().filter_map(|controller| own_address::of_endpoint(controller));
            let lost = format!("it has lost its address {}", own.current());
            match peers.chain([ELSEWHERE]).find_map(own_address::source_to) {
                Some(other) => format!(
                    "{lost}, and {other} is not clearly its new one. To fix it, restore the address, or run \
                     `berth host set-address {other}` on {name}"
                ),
                None => format!("{lost}. To fix it, restore the address"),
            }
        });
        health.set_fault(Kind::Address, fault);
        finding == Finding::Moved
    }

    /// Returns the current address of a controller, which differs if it is on this host and has moved with it.
    pub(super) fn translate(&self, controller: &str) -> String {
        self.followed.lock().as_ref().map_or_else(|| controller.to_owned(), |own| own.translate(controller))
    }

    /// Returns `proposed` if an interface has it, and otherwise the address from which the host reaches `controller`.
    pub(super) async fn actual(&self, proposed: Option<Ipv4Addr>, controller: &str) -> Option<Ipv4Addr> {
        if self.file.is_none() || proposed.is_some_and(own_address::is_local) {
            proposed
        } else {
            source_to(controller).await
        }
    }
}

fn store(file: &Path, address: Ipv4Addr) {
    match secret_file::write(file, format!("{address}\n").as_bytes()) {
        Ok(()) => tracing::info!(%address, "stored the address at which other hosts reach this host"),
        Err(error) => tracing::warn!(%error, file = %file.display(), "cannot store this host's address"),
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
    found.ok()?.ok()?.find_map(|address| match address {
        SocketAddr::V4(address) => own_address::source_to(*address.ip()),
        SocketAddr::V6(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: &str = "127.0.0.1:7400";
    const PRIVATE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
    const OTHER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

    #[tokio::test(start_paused = true)]
    async fn the_first_address_is_kept_until_the_operator_sets_another() {
        let dir = tempfile::tempdir().unwrap();
        let open = |configured| HostAddress::open(configured, Some(dir.path()));
        let first = open(None);
        first.confirm(PRIVATE).await;
        first.confirm(OTHER).await;
        assert_eq!(first.propose(LOCAL, &[]).await, Some(PRIVATE));
        assert_eq!(open(None).propose(LOCAL, &[]).await, Some(PRIVATE));
        assert_eq!(open(Some(OTHER)).propose(LOCAL, &[]).await, Some(OTHER));
        assert_eq!(open(None).propose(LOCAL, &[]).await, Some(OTHER));
    }

    #[tokio::test]
    async fn a_cluster_on_one_machine_uses_loopback_without_storing_it() {
        let dir = tempfile::tempdir().unwrap();
        let address = HostAddress::open(None, Some(dir.path()));
        let known = [LOCAL.to_owned()];
        assert_eq!(address.propose(LOCAL, &known).await, Some(Ipv4Addr::LOCALHOST));
        address.confirm(Ipv4Addr::LOCALHOST).await;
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
