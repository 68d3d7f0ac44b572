//! WireGuard tunnels that encrypt task traffic between hosts. Uses the kernel's WireGuard if available, and otherwise a
//! `wireguard-go` process. Both are configured with `wg`.
//!
//! The host's private key is stored in a file that only the agent can read, and is passed to `wg` on standard input. It
//! never appears on a command line, in a log or in a message.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::{Ipv6Addr, SocketAddrV4};
use std::path::Path;

use berth_types::ec2::network::{Block, PublicKey};

use super::link::TUNNEL;
use crate::program::run;
use crate::secret_file;

/// The WireGuard UDP port. It is next to Berth's other ports and below the ephemeral range. WireGuard's usual port,
/// 51820, is left free for the operator's own tunnels.
pub(crate) const PORT: u16 = 7_412;
/// The bytes that a tunnel adds to a packet: the IPv4, UDP and WireGuard headers and the authentication tag. Source:
/// WireGuard's whitepaper, 5.4.6.
pub(super) const OVERHEAD_BYTES: u32 = 20 + 8 + 16 + 16;
/// The interval at which a host behind NAT refreshes the router's mapping. Source: wg(8).
pub(super) const KEEPALIVE_S: u16 = 25;

const KEY_FILE: &str = "wireguard.key";
/// The TUN device that `wireguard-go` needs. See [`start`].
const TUN: &str = "/dev/net/tun";

/// This host's WireGuard key pair. Never print it, because it contains the private key.
pub(super) struct Identity {
    private_key: String,
    pub(super) public_key: PublicKey,
}

/// The WireGuard configuration of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Tunnels {
    /// The host's own public key.
    pub(super) own: PublicKey,
    /// The UDP port that the host listens on.
    pub(super) port: u16,
    pub(super) peers: BTreeSet<TunnelPeer>,
}

/// A WireGuard peer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TunnelPeer {
    pub(super) public_key: PublicKey,
    /// The peer's endpoint. `None` leaves it to WireGuard, which learns it from the peer's packets.
    pub(super) host: Option<SocketAddrV4>,
    /// The interval of keepalive packets, or 0 for none.
    pub(super) keepalive_s: u16,
    /// The peer's allowed IPs: the only addresses that are routed to it or accepted from it.
    pub(super) blocks: BTreeSet<Block>,
    /// The peer's allowed IPv6 addresses.
    pub(super) ipv6: BTreeSet<Ipv6Addr>,
}

/// Reads the current WireGuard configuration. Returns `None` if it cannot be read, or has settings that Berth never
/// uses.
pub(super) async fn observe() -> Option<Tunnels> {
    Tunnels::read(&run("wg", &["show", TUNNEL, "dump"], "").await.ok()?)
}

/// Checks that `wireguard-go` can be used in place of the kernel's WireGuard.
pub(super) async fn check_program() -> Result<(), String> {
    let needed = "this kernel has no WireGuard: install wireguard-go";
    run("wireguard-go", &["--version"], "").await.map_err(|error| format!("{needed} ({error})"))?;
    let has_device = Path::new(TUN).exists();
    if has_device { Ok(()) } else { Err(format!("this kernel has neither WireGuard nor {TUN}")) }
}

/// Creates the WireGuard link by starting `wireguard-go`, which outlives the agent and exits when the link is deleted.
pub(super) async fn start() -> Result<(), String> {
    // Use a new session, so that a signal that interrupts the agent does not interrupt task traffic. `wireguard-go`
    // prints errors to standard output, and would keep the agent's pipes open if `LOG_LEVEL` were set.
    let line = format!("LOG_LEVEL= exec wireguard-go {TUNNEL} >&2");
    let started = run("setsid", &["sh", "-c", &line], "").await;
    // Use only the last line of the error, because `wireguard-go` first prints a long notice about WireGuard support in
    // the kernel.
    let reason = |error: String| format!("wireguard-go: {}", error.lines().last().unwrap_or_default());
    started.map(drop).map_err(reason)
}

// === impl Identity ===

impl Identity {
    /// Loads the key pair from the directory, or generates and stores one on first use.
    pub(super) async fn open(dir: &Path) -> Result<Self, String> {
        let installed = run("wg", &["--version"], "").await;
        installed.map_err(|error| format!("install wireguard-tools ({error})"))?;
        let path = dir.join(KEY_FILE);
        if let Ok(known) = std::fs::read_to_string(&path)
            && let Ok(identity) = Self::new(known).await
        {
            return Ok(identity);
        }
        let identity = Self::new(run("wg", &["genkey"], "").await?).await?;
        let kept = secret_file::write(&path, identity.private_key.as_bytes());
        kept.map_err(|error| format!("write {}: {error}", path.display()))?;
        Ok(identity)
    }

    async fn new(private_key: String) -> Result<Self, String> {
        let public_key = run("wg", &["pubkey"], &private_key).await?;
        let public_key =
            public_key.trim().parse::<PublicKey>().map_err(|error| format!("wg pubkey: {error}"))?;
        Ok(Self { private_key, public_key })
    }

    /// Applies the WireGuard configuration without interrupting unchanged tunnels.
    pub(super) async fn set(&self, tunnels: &Tunnels) -> Result<(), String> {
        run("wg", &["syncconf", TUNNEL, "/dev/stdin"], &tunnels.script(&self.private_key)).await.map(drop)
    }
}

// === impl TunnelPeer ===

impl TunnelPeer {
    /// Returns the peer's allowed IPs in the format of `wg`.
    fn allowed_ips(&self) -> String {
        let ipv6 = self.ipv6.iter().map(|address| format!("{address}/128"));
        self.blocks.iter().map(ToString::to_string).chain(ipv6).collect::<Vec<_>>().join(",")
    }
}

// === impl Tunnels ===

impl Tunnels {
    /// Returns whether `actual` is this configuration, apart from endpoints that WireGuard has learnt.
    pub(super) fn is_met_by(&self, actual: &Self) -> bool {
        let is_met = |(wanted, actual): (&TunnelPeer, &TunnelPeer)| {
            (wanted.public_key, wanted.keepalive_s, &wanted.blocks, &wanted.ipv6)
                == (actual.public_key, actual.keepalive_s, &actual.blocks, &actual.ipv6)
                && (wanted.host.is_none() || wanted.host == actual.host)
        };
        (self.own, self.port, self.peers.len()) == (actual.own, actual.port, actual.peers.len())
            && self.peers.iter().zip(&actual.peers).all(is_met)
    }

    /// Parses the output of `wg show dump`: one line for the interface, which starts with its private key, and one line
    /// for each peer.
    fn read(dump: &str) -> Option<Self> {
        let mut lines = dump.lines().map(|line| line.split('\t').collect::<Vec<_>>());
        let (own, port) = match lines.next()?.as_slice() {
            [_private, own, port, _mark] => (own.parse().ok()?, port.parse().ok()?),
            _ => return None,
        };
        let end = |fields: Vec<&str>| match fields.as_slice() {
            [public_key, "(none)", host, blocks, _handshake, _received, _sent, keepalive, ..] => {
                let (ipv6, ipv4): (Vec<&str>, Vec<&str>) = blocks.split(',').partition(|it| it.contains(':'));
                Some(TunnelPeer {
                    public_key: public_key.parse().ok()?,
                    host: host.parse().ok(),
                    keepalive_s: if *keepalive == "off" { 0 } else { keepalive.parse().ok()? },
                    ipv6: ipv6
                        .iter()
                        .map(|it| it.strip_suffix("/128")?.parse().ok())
                        .collect::<Option<_>>()?,
                    blocks: ipv4.iter().map(|block| block.parse().ok()).collect::<Option<_>>()?,
                })
            }
            _ => None,
        };
        Some(Self { own, port, peers: lines.map(end).collect::<Option<_>>()? })
    }

    /// Renders the configuration file for `wg syncconf`.
    fn script(&self, private_key: &str) -> String {
        let mut text =
            format!("[Interface]\nPrivateKey = {}\nListenPort = {}\n", private_key.trim(), self.port);
        for end in &self.peers {
            let (public_key, keepalive_s, blocks) = (end.public_key, end.keepalive_s, end.allowed_ips());
            let endpoint = end.host.map(|host| format!("Endpoint = {host}\n")).unwrap_or_default();
            // Write an interval of 0 too, because `wg syncconf` keeps a setting that is left out.
            write!(
                text,
                "[Peer]\nPublicKey = {public_key}\nPersistentKeepalive = {keepalive_s}\n\
                 {endpoint}AllowedIPs = {blocks}\n"
            )
            .expect("writing to a string cannot fail");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tunnels() -> Tunnels {
        let end = |number: u8| TunnelPeer {
            public_key: PublicKey::new([number; 32]),
            host: format!("10.0.0.{number}:7412").parse().ok(),
            keepalive_s: 0,
            ipv6: BTreeSet::new(),
            blocks: [format!("100.64.{number}.0/24").parse().unwrap()].into(),
        };
        Tunnels { own: PublicKey::new([1; 32]), port: PORT, peers: [end(2), end(3)].into() }
    }

    /// Formats the tunnels as `wg show dump` prints them.
    fn dump(tunnels: &Tunnels) -> String {
        let own = format!("secret\t{}\t{}\toff\n", tunnels.own, tunnels.port);
        let line = |end: &TunnelPeer| {
            format!(
                "{}\t(none)\t{}\t{}\t1700000000\t92\t180\toff\n",
                end.public_key,
                end.host.unwrap(),
                end.allowed_ips()
            )
        };
        own + &tunnels.peers.iter().map(line).collect::<String>()
    }

    #[test]
    fn tunnels_round_trip_through_the_dump_format() {
        assert_eq!(Tunnels::read(&dump(&tunnels())), Some(tunnels()));
        let wider = dump(&tunnels()).replacen("100.64.2.0/24", "100.64.2.0/24,fdbe::1/128,10.0.1.5/32", 1);
        assert_eq!(
            Tunnels::read(&wider).unwrap().peers.first().unwrap().allowed_ips(),
            "10.0.1.5/32,100.64.2.0/24,fdbe::1/128"
        );
    }

    #[test]
    fn configurations_that_berth_never_sets_parse_as_none() {
        let text = dump(&tunnels());
        let changed = [
            ("(none)", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="),
            ("100.64.2.0/24", "(none)"),
            (text.as_str(), "(none)\t(none)\t0\toff\n"),
            (text.as_str(), ""),
        ];
        for (from, to) in changed {
            assert_eq!(Tunnels::read(&text.replacen(from, to, 1)), None, "{to}");
        }
    }

    #[test]
    fn a_peer_may_have_a_keepalive_and_no_endpoint() {
        let text = dump(&tunnels()).replacen("10.0.0.2:7412", "(none)", 1).replacen("180\toff", "180\t25", 1);
        let script = Tunnels::read(&text).unwrap().script("secret");
        assert!(script.contains("PersistentKeepalive = 25\nAllowedIPs = 100.64.2.0/24\n"), "{script}");
    }

    #[test]
    fn the_script_lists_each_peer_with_its_allowed_ips() {
        let script = tunnels().script("secret\n");
        assert!(
            script.starts_with("[Interface]\nPrivateKey = secret\nListenPort = 7412\n[Peer]\n"),
            "{script}"
        );
        let end = "Endpoint = 10.0.0.3:7412\nAllowedIPs = 100.64.3.0/24\n";
        assert!(script.ends_with(end) && script.matches("[Peer]").count() == 2, "{script}");
    }
}
