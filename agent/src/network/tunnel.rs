//! Tunnels to other hosts, for what is to be encrypted between them: WireGuard, in the kernel or, where that has none, in
//! a program beside the agent. `wg` speaks for either.
//!
//! The private key of this host is in a file that nobody else reads, and `wg` is told it on its standard input. It is on
//! no command line, in no log and in no message.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddrV4;
use std::path::Path;

use berth_model::ec2::network::{Block, PublicKey};

use super::link::TUNNEL;
use crate::program::run;
use crate::secret_file;

/// Where hosts listen for each other: next to the ports of Berth's programs, and below those that the kernel gives to
/// whoever asks for any. At WireGuard's usual port, 51820, people have tunnels of their own.
pub(crate) const PORT: u16 = 7_412;
/// What a tunnel adds to a packet: IPv4, UDP, WireGuard's header and its authentication. Source: WireGuard's whitepaper, 5.4.6.
pub(super) const HEADERS: u32 = 20 + 8 + 16 + 16;

const KEY_FILE: &str = "wireguard.key";
/// What the program of [`start`] makes its device of.
const TUN: &str = "/dev/net/tun";

/// Who this host is to others. Not to be printed: it has the private key.
pub(super) struct Identity {
    private_key: String,
    pub(super) public_key: PublicKey,
}

/// All tunnels of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Tunnels {
    /// By which others know it.
    pub(super) own: PublicKey,
    /// Where it listens.
    pub(super) port: u16,
    pub(super) ends: BTreeSet<End>,
}

/// The other end of a tunnel.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct End {
    pub(super) public_key: PublicKey,
    pub(super) host: SocketAddrV4,
    /// Whose addresses are there, and none else.
    pub(super) blocks: BTreeSet<Block>,
}

/// How the tunnels are set now; none when nobody can tell, or in a way in which they are never set here.
pub(super) async fn observe() -> Option<Tunnels> {
    Tunnels::read(&run("wg", &["show", TUNNEL, "dump"], "").await.ok()?)
}

/// Whether tunnels can be had without the kernel's help.
pub(super) async fn check_program() -> Result<(), String> {
    let needed = "this kernel has no WireGuard: install wireguard-go";
    run("wireguard-go", &["--version"], "").await.map_err(|error| format!("{needed} ({error})"))?;
    let has_device = Path::new(TUN).exists();
    if has_device { Ok(()) } else { Err(format!("this kernel has neither WireGuard nor {TUN}")) }
}

/// Makes the device by a program, which goes on after this agent and ends when its device is taken away.
pub(super) async fn start() -> Result<(), String> {
    // In a session of its own, so that what interrupts the agent does not interrupt tasks; it says on its output why it
    // fails, and with a level of its own to log it would keep ours open.
    let line = format!("LOG_LEVEL= exec wireguard-go {TUNNEL} >&2");
    let started = run("setsid", &["sh", "-c", &line], "").await;
    // Before the reason it says at length that a kernel could do it as well.
    let reason = |error: String| format!("wireguard-go: {}", error.lines().last().unwrap_or_default());
    started.map(drop).map_err(reason)
}

// === impl Identity ===

impl Identity {
    /// The one that is kept in this folder, made at the first time.
    pub(super) async fn open(folder: &Path) -> Result<Self, String> {
        let installed = run("wg", &["--version"], "").await;
        installed.map_err(|error| format!("install wireguard-tools ({error})"))?;
        let path = folder.join(KEY_FILE);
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

    /// Sets the tunnels; those that stay are not interrupted.
    pub(super) async fn set(&self, tunnels: &Tunnels) -> Result<(), String> {
        run("wg", &["syncconf", TUNNEL, "/dev/stdin"], &tunnels.script(&self.private_key)).await.map(drop)
    }
}

// === impl End ===

impl End {
    /// Its addresses as `wg` writes them.
    fn allowed(&self) -> String {
        self.blocks.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }
}

// === impl Tunnels ===

impl Tunnels {
    /// What `wg` tells of a device: a line for itself, which begins with its private key, and one for each peer.
    fn read(dump: &str) -> Option<Self> {
        let mut lines = dump.lines().map(|line| line.split('\t').collect::<Vec<_>>());
        let (own, port) = match lines.next()?.as_slice() {
            [_private, own, port, _mark] => (own.parse().ok()?, port.parse().ok()?),
            _ => return None,
        };
        let end = |fields: Vec<&str>| match fields.as_slice() {
            [public_key, "(none)", host, blocks, ..] => Some(End {
                public_key: public_key.parse().ok()?,
                host: host.parse().ok()?,
                blocks: blocks.split(',').map(|block| block.parse().ok()).collect::<Option<_>>()?,
            }),
            _ => None,
        };
        Some(Self { own, port, ends: lines.map(end).collect::<Option<_>>()? })
    }

    /// What `wg` is told.
    fn script(&self, private_key: &str) -> String {
        let mut text =
            format!("[Interface]\nPrivateKey = {}\nListenPort = {}\n", private_key.trim(), self.port);
        for end in &self.ends {
            let (public_key, host, block) = (end.public_key, end.host, end.allowed());
            write!(text, "[Peer]\nPublicKey = {public_key}\nEndpoint = {host}\nAllowedIPs = {block}\n")
                .expect("a string takes everything");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tunnels() -> Tunnels {
        let end = |number: u8| End {
            public_key: PublicKey::new([number; 32]),
            host: format!("10.0.0.{number}:7412").parse().unwrap(),
            blocks: [format!("100.64.{number}.0/24").parse().unwrap()].into(),
        };
        Tunnels { own: PublicKey::new([1; 32]), port: PORT, ends: [end(2), end(3)].into() }
    }

    /// As `wg` prints them.
    fn dump(tunnels: &Tunnels) -> String {
        let own = format!("secret\t{}\t{}\toff\n", tunnels.own, tunnels.port);
        let line = |end: &End| {
            format!("{}\t(none)\t{}\t{}\t1700000000\t92\t180\toff\n", end.public_key, end.host, end.allowed())
        };
        own + &tunnels.ends.iter().map(line).collect::<String>()
    }

    #[test]
    fn tunnels_are_read_as_they_were_set() {
        assert_eq!(Tunnels::read(&dump(&tunnels())), Some(tunnels()));
        let wider = dump(&tunnels()).replacen("100.64.2.0/24", "100.64.2.0/24,10.0.1.5/32", 1);
        assert_eq!(
            Tunnels::read(&wider).unwrap().ends.first().unwrap().allowed(),
            "10.0.1.5/32,100.64.2.0/24"
        );
    }

    #[test]
    fn what_is_never_set_here_is_told_from_what_is() {
        let text = dump(&tunnels());
        let changed = [
            ("(none)", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="),
            ("10.0.0.2:7412", "(none)"),
            ("100.64.2.0/24", "(none)"),
            (text.as_str(), "(none)\t(none)\t0\toff\n"),
            (text.as_str(), ""),
        ];
        for (from, to) in changed {
            assert_eq!(Tunnels::read(&text.replacen(from, to, 1)), None, "{to}");
        }
    }

    #[test]
    fn a_script_names_each_end_with_its_addresses() {
        let script = tunnels().script("secret\n");
        assert!(
            script.starts_with("[Interface]\nPrivateKey = secret\nListenPort = 7412\n[Peer]\n"),
            "{script}"
        );
        let end = "Endpoint = 10.0.0.3:7412\nAllowedIPs = 100.64.3.0/24\n";
        assert!(script.ends_with(end) && script.matches("[Peer]").count() == 2, "{script}");
    }
}
