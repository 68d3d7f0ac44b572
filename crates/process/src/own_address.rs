//! Follows the host's IPv4 address when its provider changes it (docs/design/agents.md).
//!
//! It only asks the kernel for routes, which needs no privilege and sends nothing. An address that was never on an
//! interface may belong to a router that forwards to this host, and is never replaced.

use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::checked_json;

/// How often a server checks its address.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// An address that only a default route covers. Source: RFC 5737.
pub const ELSEWHERE: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);

/// The file in the data directory. `berth install` reads it too.
const FILE: &str = "own-address.json";
/// The most former addresses that are remembered. The oldest is forgotten first.
const FORMER_ADDRESSES: usize = 16;

/// A configured address, and the one that has taken its place.
#[derive(Debug)]
pub struct OwnAddress {
    configured: Ipv4Addr,
    /// `None` until the address has been seen on an interface.
    seen: Option<Seen>,
    file: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    Unchanged,
    /// [`OwnAddress::current`] has changed.
    Moved,
    /// The host has lost its address, and has no clear new one.
    Gone,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Seen {
    configured: Ipv4Addr,
    current: Ipv4Addr,
    /// The source address of the default route, while the host had `current`.
    outward: Option<Ipv4Addr>,
    /// The addresses that came before `current`. `berth install` writes the address of the day into the flags of a
    /// running server, so the next process may be configured with any of them.
    #[serde(default)]
    former: Vec<Ipv4Addr>,
}

/// Returns the source address of the route to `to`.
pub fn source_to(to: Ipv4Addr) -> Option<Ipv4Addr> {
    match route(Ipv4Addr::UNSPECIFIED, to).ok()? {
        IpAddr::V4(own) => Some(own).filter(|own| !own.is_unspecified()),
        IpAddr::V6(_) => None,
    }
}

/// Returns whether an interface has the address. Binding alone would succeed under `ip_nonlocal_bind`.
pub fn is_local(address: Ipv4Addr) -> bool {
    route(address, address).is_ok()
}

/// Returns the address in `IP:PORT`, unless it is a name or means something only on this host.
pub fn of_endpoint(endpoint: &str) -> Option<Ipv4Addr> {
    let SocketAddr::V4(endpoint) = endpoint.parse().ok()? else { return None };
    Some(*endpoint.ip()).filter(|ip| !ip.is_loopback() && !ip.is_unspecified())
}

// === impl OwnAddress ===

impl OwnAddress {
    /// Loads what is known about `configured`. If the host has never had that address, `data_dir` is ignored, so the
    /// operator's choice wins.
    pub fn open(configured: Ipv4Addr, data_dir: &Path) -> Self {
        let file = data_dir.join(FILE);
        let seen = std::fs::read(&file).ok().and_then(|bytes| checked_json::decode::<Seen>(&bytes).ok());
        Self { configured, seen: seen.filter(|seen| seen.has_had(configured)), file }
    }

    pub fn current(&self) -> Ipv4Addr {
        self.seen.as_ref().map_or(self.configured, |seen| seen.current)
    }

    /// Returns `endpoint`, with the current address in place of the configured one.
    pub fn translate(&self, endpoint: &str) -> String {
        match endpoint.parse::<SocketAddr>() {
            Ok(it) if it.ip() == self.configured => format!("{}:{}", self.current(), it.port()),
            _ => endpoint.to_owned(),
        }
    }

    /// Looks at the routes to `controllers`, which are `HOST:PORT`. It never waits for the disk.
    pub fn check(&mut self, controllers: &[String]) -> Finding {
        let peers = Vec::from_iter(controllers.iter().filter_map(|it| of_endpoint(it)));
        let before = self.seen.clone();
        let from = self.current();
        let finding = self.judge(&peers, &is_local, &source_to);
        if finding == Finding::Moved {
            tracing::info!(%from, to = %self.current(), "this host's address has changed");
        }
        if let Some(seen) = self.seen.clone().filter(|_| self.seen != before) {
            let file = self.file.clone();
            // If the write is lost, the next process draws the same conclusion from the earlier content.
            drop(std::thread::Builder::new().spawn(move || {
                if let Err(error) = store(&file, &seen) {
                    tracing::info!(%error, file = %file.display(), "cannot store this host's address");
                }
            }));
        }
        finding
    }

    fn judge(
        &mut self,
        peers: &[Ipv4Addr],
        is_local: &dyn Fn(Ipv4Addr) -> bool,
        source_to: &dyn Fn(Ipv4Addr) -> Option<Ipv4Addr>,
    ) -> Finding {
        let (configured, before) = (self.configured, self.current());
        let kept = [configured, before].into_iter().find(|address| is_local(*address));
        let Some(current) = kept.or_else(|| self.seen.as_ref()?.successor(peers, source_to)) else {
            return if self.seen.is_some() { Finding::Gone } else { Finding::Unchanged };
        };
        let outward = source_to(ELSEWHERE).or_else(|| self.seen.as_ref()?.outward);
        let mut former = self.seen.take().map(|seen| seen.former).unwrap_or_default();
        former.push(before);
        former.retain(|address| *address != current);
        former.drain(..former.len().saturating_sub(FORMER_ADDRESSES));
        self.seen = Some(Seen { configured, current, outward, former });
        if current == before { Finding::Unchanged } else { Finding::Moved }
    }
}

// === impl Seen ===

impl Seen {
    fn has_had(&self, address: Ipv4Addr) -> bool {
        address == self.configured || address == self.current || self.former.contains(&address)
    }

    /// Returns the source address that all routes to the other controllers have, if it is a new one of the same kind. When
    /// a private link is down, those routes fall back to another link, which must not get the cluster's traffic.
    fn successor(
        &self,
        peers: &[Ipv4Addr],
        source_to: &dyn Fn(Ipv4Addr) -> Option<Ipv4Addr>,
    ) -> Option<Ipv4Addr> {
        let others = peers.iter().filter(|peer| ![self.configured, self.current].contains(peer));
        let mut sources = others.filter_map(|peer| source_to(*peer));
        let new = sources.next().or_else(|| source_to(self.current))?;
        let is_clear = sources.all(|source| source == new) && Some(new) != self.outward;
        (is_clear && kind(new) == kind(self.current)).then_some(new)
    }
}

/// Tells private, shared (RFC 6598, which Tailscale uses), link-local, loopback and public addresses apart.
fn kind(address: Ipv4Addr) -> [bool; 4] {
    let is_shared = matches!(address.octets(), [100, 64..128, ..]);
    [address.is_private(), is_shared, address.is_link_local(), address.is_loopback()]
}

fn route(from: Ipv4Addr, to: Ipv4Addr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind((from, 0))?;
    socket.connect((to, 9))?;
    Ok(socket.local_addr()?.ip())
}

fn store(path: &Path, seen: &Seen) -> io::Result<()> {
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    let beside = path.with_extension("tmp");
    let mut file = std::fs::File::create(&beside)?;
    file.write_all(&checked_json::encode(seen)?)?;
    file.sync_all()?;
    std::fs::rename(beside, path)
}

#[cfg(test)]
mod tests {
    use super::Finding::{Gone, Moved, Unchanged};
    use super::*;

    const OLD: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
    const NEW: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 9);
    const OTHER_LINK: Ipv4Addr = Ipv4Addr::new(192, 168, 0, 1);
    const PUBLIC: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);
    const PEER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

    /// Each step has the host's addresses, of one /24 each. The first has the default route.
    fn after(peers: &[Ipv4Addr], steps: &[&[Ipv4Addr]]) -> (Finding, Ipv4Addr) {
        let mut own = OwnAddress { configured: OLD, seen: None, file: PathBuf::new() };
        let mut finding = Unchanged;
        for has in steps {
            let source = |to: Ipv4Addr| {
                has.iter().find(|it| it.octets()[..3] == to.octets()[..3]).or_else(|| has.first()).copied()
            };
            finding = own.judge(peers, &|address| has.contains(&address), &source);
        }
        (finding, own.current())
    }

    #[test]
    fn one_clear_new_address_is_followed_until_the_configured_one_returns() {
        for peers in [&[OLD, PEER][..], &[OLD], &[]] {
            assert_eq!(after(peers, &[&[OLD], &[], &[NEW]]), (Moved, NEW));
            assert_eq!(after(peers, &[&[PUBLIC, OLD], &[PUBLIC], &[PUBLIC, NEW]]), (Moved, NEW));
            assert_eq!(after(peers, &[&[OLD], &[NEW], &[NEW]]), (Unchanged, NEW));
            assert_eq!(after(peers, &[&[OLD], &[NEW], &[NEW, OLD]]), (Moved, OLD));
        }
    }

    #[test]
    fn no_other_address_is_followed() {
        assert_eq!(after(&[PEER], &[&[OTHER_LINK], &[NEW]]), (Unchanged, OLD), "a router has it");
        assert_eq!(after(&[PEER], &[&[OLD], &[NEW, OLD]]), (Unchanged, OLD), "it is still there");
        assert_eq!(after(&[PEER], &[&[OTHER_LINK, OLD], &[OTHER_LINK]]), (Gone, OLD), "its link is down");
        assert_eq!(after(&[PEER], &[&[OLD], &[PUBLIC]]), (Gone, OLD), "another kind");
        let peers = [PEER, Ipv4Addr::new(192, 168, 0, 2)];
        assert_eq!(after(&peers, &[&[OLD], &[NEW, OTHER_LINK]]), (Gone, OLD), "two new ones");
    }

    #[test]
    fn a_stored_address_replaces_only_the_one_that_it_followed() {
        let dir = tempfile::tempdir().unwrap();
        // As 0.6.0 wrote it.
        std::fs::write(dir.path().join(FILE), r#"{"configured":"10.0.0.1","current":"10.0.0.9"}"#).unwrap();
        let own = OwnAddress::open(OLD, dir.path());
        assert_eq!(
            ["10.0.0.1:7400", "10.0.0.11:7400"].map(|it| own.translate(it)),
            ["10.0.0.9:7400", "10.0.0.11:7400"]
        );
        assert_eq!(OwnAddress::open(PUBLIC, dir.path()).current(), PUBLIC);
    }

    /// After each of four moves, the flags may get the current address, and the server may restart.
    #[test]
    fn every_new_address_is_followed_whenever_the_flags_are_updated() {
        let dir = tempfile::tempdir().unwrap();
        let move_to = |own: &mut OwnAddress, address: Ipv4Addr| {
            own.judge(&[PEER], &|other| other == address, &|_| Some(address));
            assert_eq!(own.current(), address);
            std::fs::write(&own.file, checked_json::encode(&own.seen).unwrap()).unwrap();
        };
        for choices in 0..1_u32 << 8 {
            let mut configured = OLD;
            let mut own = OwnAddress { configured, seen: None, file: dir.path().join(FILE) };
            move_to(&mut own, OLD);
            for step in 0..4 {
                let address = Ipv4Addr::new(10, 0, 0, 20 + step);
                move_to(&mut own, address);
                if choices >> (2 * step) & 1 == 1 {
                    configured = address;
                }
                if choices >> (2 * step) & 2 == 2 {
                    own = OwnAddress::open(configured, dir.path());
                }
            }
        }
    }

    #[test]
    fn the_former_addresses_are_bounded() {
        let mut own = OwnAddress { configured: OLD, seen: None, file: PathBuf::new() };
        for address in (1..100).map(|number| Ipv4Addr::new(10, 0, 0, number)) {
            own.judge(&[], &|other| other == address, &|_| Some(address));
        }
        assert_eq!(own.seen.unwrap().former.len(), FORMER_ADDRESSES);
    }
}
