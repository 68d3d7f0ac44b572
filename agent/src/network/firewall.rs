//! Maintains Berth's nftables tables, and the iptables rules that let task traffic bypass Docker's rules.
//!
//! To detect external changes, a table is listed right after it is created. Whenever a later listing differs, the
//! table is recreated.

use super::filter::{Filter, TABLE};
use super::perimeter;
use crate::program::run;

/// The sysctl that enables IP forwarding.
const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";
/// The iptables chains for the accept rules, in order of preference. Docker evaluates `DOCKER-USER` before its own
/// rules, which drop unknown traffic. `FORWARD` always exists and is the fallback.
const CHAINS: [&str; 2] = ["DOCKER-USER", "FORWARD"];
/// The iptables options that match traffic from tasks and traffic to tasks.
const SIDES: [&str; 2] = ["-i", "-o"];

/// The name of an address family in nftables, and its iptables program.
#[derive(Clone, Copy)]
struct Family {
    nft: &'static str,
    iptables: &'static str,
}

const IPV4: Family = Family { nft: "ip", iptables: "iptables" };
const IPV6: Family = Family { nft: "ip6", iptables: "ip6tables" };

/// Applies the firewall rules for tasks, and remembers what it applied last.
#[derive(Debug, Default)]
pub(super) struct Firewall {
    filter: Table,
    perimeter: Table,
    ipv6: Table,
    /// The filter of the last call of [`Self::apply`], if that succeeded.
    applied: Option<Filter>,
}

/// Whether rules that were applied before are compared with the kernel's. That runs several programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recheck {
    Always,
    IfChanged,
}

/// What this process last did to one nftables table.
#[derive(Debug, Default, PartialEq, Eq)]
enum Table {
    #[default]
    Unknown,
    Applied {
        script: String,
        listing: String,
    },
    Removed,
}

/// Checks that this process can use nftables.
pub(super) async fn check() -> Result<(), String> {
    run("nft", &["list", "tables"], "").await.map(drop)
}

// === impl Firewall ===

impl Firewall {
    /// Applies the packet filter rules. Does nothing until a controller has sent the network configuration.
    pub(super) async fn apply(&mut self, filter: Filter, recheck: Recheck) -> Result<(), String> {
        if self.applied.take().as_ref() != Some(&filter) || recheck == Recheck::Always {
            self.write(&filter).await?;
        }
        self.applied = Some(filter);
        Ok(())
    }

    async fn write(&mut self, filter: &Filter) -> Result<(), String> {
        let Some(outer) = &filter.perimeter else { return Ok(()) };
        if filter.is_empty() && !outer.has_peers() {
            return self.remove().await;
        }
        // The perimeter comes first, because it limits what the iptables rules accept.
        self.perimeter.apply(IPV4, perimeter::TABLE, outer.script()).await?;
        if filter.is_empty() {
            return self.remove_filter().await;
        }
        self.filter.apply(IPV4, TABLE, filter.script()).await?;
        enable_forwarding()?;
        accept_in_iptables(IPV4).await
    }

    /// Removes Berth's nftables tables and iptables rules, if they exist.
    pub(super) async fn remove(&mut self) -> Result<(), String> {
        self.applied = None;
        self.remove_filter().await?;
        self.perimeter.remove(IPV4, perimeter::TABLE).await
    }

    async fn remove_filter(&mut self) -> Result<(), String> {
        if self.filter == Table::Removed {
            return Ok(());
        }
        // Remove the iptables rules even if the nftables table is missing, because deleting the table leaves them
        // behind.
        remove_from_iptables(IPV4).await;
        self.filter.remove(IPV4, TABLE).await
    }

    pub(super) async fn apply_ipv6(&mut self, script: String) -> Result<(), String> {
        self.ipv6.apply(IPV6, TABLE, script).await?;
        accept_in_iptables(IPV6).await
    }

    /// Returns whether this process or an earlier one has set up IPv6. The kernel is asked only once.
    pub(super) async fn has_ipv6(&mut self) -> bool {
        if self.ipv6 == Table::Unknown && list(IPV6, TABLE).await.is_none() {
            self.ipv6 = Table::Removed;
        }
        self.ipv6 != Table::Removed
    }

    pub(super) async fn remove_ipv6(&mut self) -> Result<(), String> {
        remove_from_iptables(IPV6).await;
        self.ipv6.remove(IPV6, TABLE).await
    }
}

// === impl Table ===

impl Table {
    async fn apply(&mut self, family: Family, name: &str, wanted: String) -> Result<(), String> {
        let found = list(family, name).await;
        let is_repair = match &*self {
            Self::Applied { script, listing } if *script == wanted => {
                if found.as_ref() == Some(listing) {
                    return Ok(());
                }
                true
            }
            _ => false,
        };
        *self = Self::Unknown;
        run("nft", &["-f", "-"], &wanted).await?;
        let listing =
            list(family, name).await.ok_or("the nftables table disappeared right after it was created")?;
        *self = Self::Applied { script: wanted, listing };
        if is_repair {
            tracing::info!(
                table = name,
                "restored the task network's firewall rules, which were changed externally"
            );
        }
        Ok(())
    }

    async fn remove(&mut self, family: Family, name: &str) -> Result<(), String> {
        if *self != Self::Removed && list(family, name).await.is_some() {
            run("nft", &["delete", "table", family.nft, name], "").await?;
        }
        *self = Self::Removed;
        Ok(())
    }
}

/// Returns the current listing of an nftables table, or `None` if it does not exist.
async fn list(family: Family, name: &str) -> Option<String> {
    run("nft", &["-s", "list", "table", family.nft, name], "").await.ok()
}

fn enable_forwarding() -> Result<(), String> {
    let reported = |error: std::io::Error| format!("{FORWARDING}: {error}");
    if std::fs::read_to_string(FORWARDING).map_err(reported)?.trim() == "1" {
        return Ok(());
    }
    std::fs::write(FORWARDING, "1").map_err(reported)
}

/// Adds iptables rules that accept task traffic ahead of Docker's rules. Does nothing if iptables is not installed.
async fn accept_in_iptables(family: Family) -> Result<(), String> {
    if run(family.iptables, &["--version"], "").await.is_err() {
        return Ok(());
    }
    for side in SIDES {
        let [first, second] = CHAINS;
        if iptables(family, "-C", first, side).await.is_ok()
            || iptables(family, "-I", first, side).await.is_ok()
        {
            continue;
        }
        if iptables(family, "-C", second, side).await.is_err() {
            iptables(family, "-I", second, side).await?;
        }
    }
    Ok(())
}

async fn remove_from_iptables(family: Family) {
    for chain in CHAINS {
        for side in SIDES {
            // Delete every copy of the rule.
            while iptables(family, "-D", chain, side).await.is_ok() {}
            // Agents before 0.7.0 gave the rule a comment.
            let commented =
                ["-w", "5", "-D", chain, side, "berth+", "-m", "comment", "--comment", TABLE, "-j", "ACCEPT"];
            while run(family.iptables, &commented, "").await.is_ok() {}
        }
    }
}

/// The rule has no comment, because that needs a kernel module that cloud images of the RHEL 10 family lack.
async fn iptables(family: Family, what: &str, chain: &str, side: &str) -> Result<String, String> {
    run(family.iptables, &["-w", "5", what, chain, side, "berth+", "-j", "ACCEPT"], "").await
}
