//! Maintains Berth's nftables table, and the iptables rules that let task traffic bypass Docker's rules.
//!
//! To detect external changes, the table is listed right after it is created. Whenever a later listing differs, the
//! table is recreated.

use super::filter::{Filter, TABLE};
use super::firewalld::Firewalld;
use crate::program::run;

/// The sysctl that enables IP forwarding.
const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";
/// The iptables chains for the accept rules, in order of preference. Docker evaluates `DOCKER-USER` before its own
/// rules, which drop unknown traffic. `FORWARD` always exists and is the fallback.
const CHAINS: [&str; 2] = ["DOCKER-USER", "FORWARD"];
/// The iptables options that match traffic from tasks and traffic to tasks.
const SIDES: [&str; 2] = ["-i", "-o"];

/// Applies the firewall rules for tasks, and remembers what it applied last.
#[derive(Debug, Default)]
pub(super) struct Firewall {
    applied: Option<AppliedRules>,
    /// Whether this process has removed all rules and not added any since.
    is_clean: bool,
    firewalld: Firewalld,
}

#[derive(Debug)]
struct AppliedRules {
    script: String,
    listing: String,
}

/// Checks that this process can use nftables.
pub(super) async fn check() -> Result<(), String> {
    run("nft", &["list", "tables"], "").await.map(drop)
}

// === impl Firewall ===

impl Firewall {
    /// Applies the packet filter rules. Does nothing until a controller has sent the network configuration.
    pub(super) async fn apply(&mut self, filter: &Filter) -> Result<(), String> {
        if filter.range.is_none() {
            return Ok(());
        }
        if filter.is_empty() {
            return self.remove().await;
        }
        self.is_clean = false;
        let script = filter.script();
        let listing = listing().await;
        let is_as_made = self
            .applied
            .as_ref()
            .is_some_and(|made| made.script == script && Some(&made.listing) == listing.as_ref());
        if !is_as_made {
            let is_repair = self.applied.as_ref().is_some_and(|made| made.script == script);
            self.applied = None;
            run("nft", &["-f", "-"], &script).await?;
            let listing =
                self::listing().await.ok_or("the nftables table disappeared right after it was created")?;
            self.applied = Some(AppliedRules { script, listing });
            if is_repair {
                tracing::info!("restored the task network's firewall rules, which were changed externally");
            }
        }
        enable_forwarding()?;
        accept_in_iptables().await?;
        self.firewalld.open().await
    }

    /// Removes Berth's nftables table and iptables rules, if they exist.
    pub(super) async fn remove(&mut self) -> Result<(), String> {
        self.applied = None;
        if self.is_clean {
            return Ok(());
        }
        // Remove the iptables rules even if the nftables table is missing, because deleting the table leaves them
        // behind.
        for chain in CHAINS {
            for side in SIDES {
                // Delete every copy of the rule.
                while iptables("-D", chain, side).await.is_ok() {}
            }
        }
        if listing().await.is_some() {
            run("nft", &["delete", "table", "ip", TABLE], "").await?;
        }
        self.is_clean = true;
        Ok(())
    }
}

/// Returns the current listing of the nftables table, or `None` if it does not exist.
async fn listing() -> Option<String> {
    run("nft", &["-s", "list", "table", "ip", TABLE], "").await.ok()
}

fn enable_forwarding() -> Result<(), String> {
    let reported = |error: std::io::Error| format!("{FORWARDING}: {error}");
    if std::fs::read_to_string(FORWARDING).map_err(reported)?.trim() == "1" {
        return Ok(());
    }
    std::fs::write(FORWARDING, "1").map_err(reported)
}

/// Adds iptables rules that accept task traffic ahead of Docker's rules. Does nothing if iptables is not installed.
async fn accept_in_iptables() -> Result<(), String> {
    if run("iptables", &["--version"], "").await.is_err() {
        return Ok(());
    }
    for side in SIDES {
        let [first, second] = CHAINS;
        if iptables("-C", first, side).await.is_ok() || iptables("-I", first, side).await.is_ok() {
            continue;
        }
        if iptables("-C", second, side).await.is_err() {
            iptables("-I", second, side).await?;
        }
    }
    Ok(())
}

async fn iptables(what: &str, chain: &str, side: &str) -> Result<String, String> {
    let rule = [side, "berth+", "-m", "comment", "--comment", TABLE, "-j", "ACCEPT"];
    run("iptables", &[&["-w", "5", what, chain], rule.as_slice()].concat(), "").await
}
