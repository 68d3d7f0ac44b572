//! Holds the virtual IPs of load balancers on this host, each on the network interface of its subnet.
//!
//! Controllers assign each address to exactly one host. Two mechanisms keep an address on a single host when no
//! controller is reachable. First, the kernel removes an address that is not renewed within [`LIFETIME`], so a host
//! whose proxy has died stops responding for it. Second, when two hosts claim an address, [`Conflicts`] decides which
//! host keeps it. If an address's host fails while no controller is reachable, [`Takeover`] moves the address to
//! another host.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::sys::socket::{LinkAddr, SockaddrStorage};
use rtnetlink::{AddressMessageBuilder, Handle};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::limits;
use crate::traffic::Traffic;
use crate::traffic::assignment::Assignment;
use crate::virtual_ip::arp::{ArpSocket, MacAddress, Packet};
use crate::virtual_ip::conflict::{Conflicts, Reaction};
use crate::virtual_ip::ipv6::Ipv6Addresses;
use crate::virtual_ip::takeover::Takeover;

/// How long the kernel keeps a virtual IP that is not renewed. The proxy renews it every `RENEWAL_INTERVAL`.
const LIFETIME: Duration = Duration::from_secs(3);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// The renewal interval is shortened by a random time up to this limit, so that proxies do not act at the same moment.
const JITTER_MS: u64 = 200;

/// How long the kernel keeps a virtual IP while the proxy restarts.
const RESTART: Duration = Duration::from_secs(10);

/// How long a newly started proxy waits for a controller before it claims the virtual IPs in its cached routing table.
const STARTUP_DELAY: Duration = Duration::from_secs(3);

/// The number of initial renewals of a virtual IP that each send an ARP announcement. Later announcements are sent
/// every `ANNOUNCE_EVERY` renewals.
const INITIAL_ANNOUNCEMENTS: u32 = 3;
const ANNOUNCE_EVERY: u32 = 10;

/// The label that identifies Berth's virtual IPs in the output of `ip address`.
const LABEL: &str = "berth-lb";

/// The bits of `CAP_NET_ADMIN` and `CAP_NET_RAW` in the capability mask of `/proc/self/status`. Source:
/// capabilities(7), and the numbers in linux/capability.h.
const REQUIRED_CAPABILITIES: u64 = 1 << 12 | 1 << 13;

/// A network interface of this host.
#[derive(Debug)]
struct Link {
    name: String,
    mac: LinkAddr,
    /// The interface's IPv4 addresses, each with its netmask.
    networks: Vec<(Ipv4Addr, Ipv4Addr)>,
}

/// The state of the virtual IPs on this host.
struct Host {
    traffic: Traffic,
    kernel: Handle,
    arp: ArpSocket,
    held: BTreeMap<Ipv4Addr, HeldAddress>,
    ipv6: Ipv6Addresses,
    conflicts: Conflicts,
    takeover: Takeover,
    /// The virtual IPs that this proxy has taken over since it lost its controller session.
    taken: BTreeSet<Ipv4Addr>,
    wanted: watch::Receiver<Assignment>,
    last_warning: Option<Instant>,
}

/// A virtual IP that this host holds on one of its interfaces.
#[derive(Default)]
struct HeldAddress {
    /// Whether another host has sent an ARP probe for the address since its last renewal.
    is_probed: bool,
    /// Whether another host has claimed the address since its last renewal.
    is_contested: bool,
    link: u32,
    renewals: u32,
}

/// Whether this process has the capabilities that it needs to hold virtual IPs.
pub(crate) fn is_allowed() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let effective = effective.and_then(|text| u64::from_str_radix(text.trim(), 16).ok()).unwrap_or(0);
    effective & REQUIRED_CAPABILITIES == REQUIRED_CAPABILITIES
}

/// Keeps this host's virtual IPs in line with its assignment until `token` is cancelled.
pub(crate) async fn maintain(traffic: Traffic, token: CancellationToken) -> io::Result<()> {
    let mut wanted = traffic.addresses();
    // Most proxies never get a virtual IP, so wait for one before opening any socket.
    let can_hold = is_allowed();
    let is_needed = |all: &Assignment| !all.addresses.is_empty() || can_hold && !all.served.is_empty();
    let first = token.run_until_cancelled(wanted.wait_for(is_needed)).await;
    if first.is_none_or(|first| first.is_err()) {
        return Ok(());
    }
    let (connection, kernel, _unasked) = rtnetlink::new_connection()?;
    tokio::pin!(connection);
    let is_back_soon = traffic.sockets().are_stored();
    let mut host = Host {
        traffic,
        kernel,
        arp: ArpSocket::open()?,
        held: BTreeMap::new(),
        ipv6: Ipv6Addresses::default(),
        conflicts: Conflicts::default(),
        takeover: Takeover::default(),
        taken: BTreeSet::new(),
        wanted,
        last_warning: None,
    };
    tokio::select! {
        // Cancel-safe: the token stays cancelled.
        () = token.cancelled() => {}
        // Not cancel-safe, which is harmless: the addresses are set again below.
        () = host.run() => {}
        // Netlink requests complete only while this connection is polled.
        _ = &mut connection => return Err(io::Error::other("the netlink connection closed")),
    }
    let all = if is_back_soon { host.wanted.borrow().addresses.clone() } else { BTreeSet::new() };
    tokio::select! {
        // Not cancel-safe, which is harmless: the process is exiting.
        () = host.set_addresses(&all, RESTART) => Ok(()),
        // Not cancel-safe, which is harmless: the process is exiting.
        _ = connection => Ok(()),
    }
}

// === impl Host ===

impl Host {
    /// Adds, renews and removes virtual IPs to match the assignment, and handles ARP packets. Never returns.
    async fn run(&mut self) {
        let began = Instant::now();
        loop {
            let assignment = self.wanted.borrow_and_update().clone();
            self.conflicts.expire(self.revision());
            if self.traffic.has_session() {
                self.takeover = Takeover::default();
                self.taken.clear();
            } else {
                self.watch_holders(&assignment);
            }
            let all = &assignment.addresses | &self.taken;
            if self.traffic.has_session() || began.elapsed() >= STARTUP_DELAY {
                self.set_addresses(&all, LIFETIME).await;
            }
            let jitter = Duration::from_millis(self.traffic.entropy().below(JITTER_MS));
            let next = Instant::now() + RENEWAL_INTERVAL.saturating_sub(jitter);
            loop {
                tokio::select! {
                    // Cancel-safe: an unseen change is reported by the next call.
                    _ = self.wanted.changed() => break,
                    // Cancel-safe: the deadline is fixed, and the next iteration renews all addresses.
                    () = sleep_until(next) => break,
                    // Cancel-safe: `receive` reads a frame only when one is ready.
                    heard = self.arp.receive() => if let Ok((packet, link)) = heard
                        && self.receive(&packet, link) == Reaction::Yield
                    {
                        break;
                    },
                }
            }
        }
    }

    /// Runs one periodic check while there is no controller session. It takes over the virtual IPs that have no holder,
    /// and sends ARP probes for the others.
    fn watch_holders(&mut self, assignment: &Assignment) {
        let Ok(links) = links() else { return };
        self.taken.retain(|address| assignment.served.contains(address));
        let mut own = &assignment.addresses | &self.taken;
        own.retain(|address| !self.conflicts.is_lost(*address));
        let round = self.takeover.round(&(&assignment.served - &own), self.traffic.entropy());
        for address in round.take {
            warn!(%address, "no controller is available and no host answers for a virtual IP; taking it over");
            self.conflicts.forget(address);
            self.taken.insert(address);
        }
        // Also send ARP probes for this host's own virtual IPs, so that another host that holds one is detected as soon
        // as a network partition heals.
        for address in round.probe.union(&own) {
            if let Some(link) = links.iter().find(|link| link.reaches(*address))
                && let Err(error) = self.arp.probe(&link.mac, *address)
            {
                // A probe that was not sent must not count as unanswered.
                self.takeover.record_holder(*address);
                self.warn_throttled(&format!("cannot send an ARP probe for {address}: {error}"));
            }
        }
    }

    /// Adds or renews the `wanted` virtual IPs for `lifetime`, and removes all others that this proxy holds.
    async fn set_addresses(&mut self, wanted: &BTreeSet<Ipv4Addr>, lifetime: Duration) {
        let links = match links() {
            Ok(links) => links,
            Err(error) => return self.warn_throttled(&format!("cannot list network interfaces: {error}")),
        };
        let wanted: BTreeSet<Ipv4Addr> =
            wanted.iter().copied().filter(|address| !self.conflicts.is_lost(*address)).collect();
        let released: Vec<_> = self.held.extract_if(.., |address, _| !wanted.contains(address)).collect();
        for (address, held) in released {
            let removed = self.remove(held.link, address).await;
            info!(%address, "no longer holding a virtual IP");
            if let Err(error) = removed {
                self.warn_throttled(&format!("cannot remove {address}: {error}"));
            }
        }
        let mut ipv6 = BTreeMap::new();
        for address in wanted {
            let Some(link) = links.iter().find(|link| link.reaches(address)) else {
                self.warn_throttled(&format!("no network interface is in the subnet of {address}"));
                continue;
            };
            if let Err(error) = self.add(link, address, lifetime).await {
                self.warn_throttled(&format!("cannot add {address} to {}: {error}", link.name));
                continue;
            }
            let held = self.held.entry(address).or_default();
            held.link = link.index();
            let is_contested = std::mem::take(&mut held.is_contested);
            let times = &mut held.renewals;
            if *times == 0 {
                info!(%address, link = link.name, "acquired a virtual IP");
            }
            *times += 1;
            let is_due =
                std::mem::take(&mut held.is_probed) || is_announced(*times, self.revision().is_some());
            if is_due {
                self.announce(link, address);
            }
            ipv6.extend(self.wanted.borrow().ipv6.get(&address).map(|own| (*own, is_due || is_contested)));
        }
        if let Err(reason) = self.ipv6.set(&self.kernel, &ipv6, lifetime).await {
            self.warn_throttled(&reason);
        }
    }

    /// Returns the state revision of this proxy's virtual IP assignment, or `None` without a controller session.
    fn revision(&self) -> Option<u64> {
        self.traffic.has_session().then(|| self.wanted.borrow().revision)
    }

    /// Reacts to an ARP packet that arrived on the interface with this index.
    fn receive(&mut self, packet: &Packet, index: usize) -> Reaction {
        let Packet { is_request, sender, source, target, .. } = *packet;
        let is_neighbour = |address| shared_link(address, sender, index).is_some();
        if self.takeover.is_watched(source) && is_neighbour(source) {
            self.takeover.record_holder(source);
        }
        if is_request && self.takeover.is_watched(target) && is_neighbour(target) {
            self.takeover.record_request(target, sender);
        }
        if source.is_unspecified()
            && let Some(held) = self.held.get_mut(&target)
        {
            held.is_probed = held.is_probed || is_neighbour(target);
        }
        // A reply to an ARP probe never makes this host give up an address. The reply may come from proxy ARP, or from
        // a host whose proxy has just died.
        if target.is_unspecified() { Reaction::Ignore } else { self.resolve_conflict(packet, index) }
    }

    /// Reacts to an ARP packet in which another host claims to hold the packet's source address.
    fn resolve_conflict(&mut self, claim: &Packet, index: usize) -> Reaction {
        let address = claim.source;
        // A proxy that starts from its cached routing table leaves a virtual IP to the host that has taken it over.
        let is_cached = !self.traffic.has_session() && self.wanted.borrow().addresses.contains(&address);
        if !is_cached && !self.held.contains_key(&address) && !self.conflicts.is_lost(address) {
            return Reaction::Ignore;
        }
        let Some(link) = &shared_link(address, claim.sender, index) else { return Reaction::Ignore };
        let reaction = self.conflicts.react(address, self.revision(), claim.revision);
        match reaction {
            Reaction::Yield => warn!(%address, "another host has taken over a virtual IP; releasing it"),
            Reaction::Defend => {
                self.warn_throttled(&format!("another host also claims {address}"));
                self.announce(link, address);
                // The next renewal then advertises the IPv6 address too.
                self.held.entry(address).and_modify(|held| held.is_contested = true);
            }
            Reaction::Ignore => {}
        }
        reaction
    }

    fn announce(&self, link: &Link, address: Ipv4Addr) {
        if let Err(error) = self.arp.announce(&link.mac, address, self.revision().unwrap_or(0)) {
            tracing::debug!(%address, %error, "cannot send an ARP announcement");
        }
    }

    async fn add(&self, link: &Link, address: Ipv4Addr, lifetime: Duration) -> Result<(), rtnetlink::Error> {
        let seconds = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX);
        let message = AddressMessageBuilder::<Ipv4Addr>::new()
            .ifindex(link.index())
            .address(address, 32)
            .label(LABEL)
            .lifetimes(seconds, seconds);
        self.kernel.address().replace(message.build()).execute().await
    }

    async fn remove(&self, link: u32, address: Ipv4Addr) -> Result<(), rtnetlink::Error> {
        let message = AddressMessageBuilder::<Ipv4Addr>::new().ifindex(link).address(address, 32);
        match self.kernel.address().del(message.build()).execute().await {
            // The address's lifetime has expired, so the kernel has already removed it.
            Err(rtnetlink::Error::NetlinkError(error))
                if error.to_io().kind() == io::ErrorKind::AddrNotAvailable =>
            {
                Ok(())
            }
            result => result,
        }
    }

    /// Logs a warning about a virtual IP, at most once a minute.
    fn warn_throttled(&mut self, text: &str) {
        if self.last_warning.is_none_or(|at| at.elapsed() >= limits::WARNING_INTERVAL) {
            warn!(reason = text, "a virtual IP may be unreachable");
            self.last_warning = Some(Instant::now());
        }
    }
}

// === impl Link ===

impl Link {
    fn index(&self) -> u32 {
        u32::try_from(self.mac.ifindex()).unwrap_or(0)
    }

    /// Whether `address` is in one of this interface's subnets.
    fn reaches(&self, address: Ipv4Addr) -> bool {
        let is_in = |(own, mask): &(Ipv4Addr, Ipv4Addr)| {
            *mask != Ipv4Addr::BROADCAST && (*own & *mask) == (address & *mask)
        };
        self.networks.iter().any(is_in)
    }
}

/// Returns the interface with this index, provided that it is in the address's subnet and the ARP sender is another
/// host. A container on a local bridge must not be able to move a virtual IP.
fn shared_link(address: Ipv4Addr, sender: MacAddress, index: usize) -> Option<Link> {
    let links = links().ok()?;
    let is_own = links.iter().any(|link| link.mac.addr() == Some(sender));
    links.into_iter().find(|link| !is_own && link.mac.ifindex() == index && link.reaches(address))
}

/// Returns this host's interfaces that have an Ethernet address.
fn links() -> io::Result<Vec<Link>> {
    let all: Vec<_> = getifaddrs()?.collect();
    let ipv4 = |given: &Option<SockaddrStorage>| Some(given.as_ref()?.as_sockaddr_in()?.ip());
    let mac =
        |one: &InterfaceAddress| Some((one.interface_name.clone(), *one.address.as_ref()?.as_link_addr()?));
    let with_neighbours = all.iter().filter_map(mac).filter(|(_, link)| link.halen() == 6);
    let link = |(name, mac): (String, LinkAddr)| {
        let own = all.iter().filter(|one| one.interface_name == name);
        let networks = own.filter_map(|one| ipv4(&one.address).zip(ipv4(&one.netmask))).collect();
        Link { name, mac, networks }
    };
    Ok(with_neighbours.map(link).collect())
}

/// Whether this renewal of a virtual IP sends an ARP announcement. A proxy without a controller session stops
/// announcing after the first few. During a partition it might not notice that another proxy has taken over the
/// address, and would draw clients away from that proxy.
fn is_announced(confirmations: u32, has_session: bool) -> bool {
    // Announce at each of the early renewals, because the address's previous holder may keep announcing it for a few
    // seconds, until that proxy loses its controller session.
    let is_due = confirmations < ANNOUNCE_EVERY || confirmations.is_multiple_of(ANNOUNCE_EVERY);
    confirmations <= INITIAL_ANNOUNCEMENTS || has_session && is_due
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_proxy_with_a_session_repeats_its_announcement() {
        let announced =
            |has_session| (1..=20).filter(|count| is_announced(*count, has_session)).collect::<Vec<_>>();
        assert_eq!(announced(true), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 20]);
        assert_eq!(announced(false), [1, 2, 3]);
    }

    #[test]
    fn an_address_belongs_to_the_link_of_its_network() {
        let mac = links().expect("the interfaces can be listed").into_iter().map(|link| link.mac).next();
        // Skip the test on a machine without an Ethernet interface.
        let Some(mac) = mac else { return };
        let networks = vec![
            (Ipv4Addr::new(10, 1, 0, 1), Ipv4Addr::new(255, 255, 0, 0)),
            (Ipv4Addr::new(10, 2, 0, 9), Ipv4Addr::BROADCAST),
        ];
        let link = Link { name: "eth0".to_owned(), mac, networks };
        let rows = [([10, 1, 7, 7], true), ([10, 2, 0, 9], false), ([10, 3, 0, 1], false)];
        for (address, expected) in rows {
            assert_eq!(link.reaches(address.into()), expected, "{address:?}");
        }
    }
}
