//! Redirects port 80 of the task endpoint's address to the port on which the endpoint listens, using nftables.
//!
//! Listening on port 80 of one address would prevent containers from binding port 80 on all addresses, and that is the
//! port they publish most often. The rules run before Docker's, which would otherwise send the endpoint's traffic to
//! such a container.

use std::time::Duration;

use super::address::{ADDRESS, STANDARD_PORT};
use crate::program::run;

/// A dedicated nftables table, so that the rules can be replaced and removed as a whole.
const TABLE: &str = "berth-endpoint";
/// The interval between checks that the redirect rules still exist.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The nftables rules that redirect the endpoint's standard port to `port`.
#[derive(Debug)]
pub(super) struct Redirect {
    port: u16,
}

// === impl Redirect ===

impl Redirect {
    /// Installs the nftables redirect to the task endpoint's port, replacing any that an earlier agent process left.
    pub(super) async fn add(port: u16) -> Result<Self, String> {
        run("nft", &["-f", "-"], &script(port)).await?;
        Ok(Self { port })
    }

    /// Reinstalls the redirect whenever its rules are removed. Never returns.
    pub(super) async fn maintain(&self) {
        let mut ticks = tokio::time::interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let listing = run("nft", &["list", "table", "ip", TABLE], "").await;
            if listing.is_ok_and(|listing| is_complete(&listing, self.port)) {
                continue;
            }
            match run("nft", &["-f", "-"], &script(self.port)).await {
                Ok(_) => {
                    tracing::info!(
                        "restored the task endpoint's firewall rules, which were removed externally"
                    )
                }
                Err(error) => tracing::info!(error, "cannot redirect the task endpoint's standard port"),
            }
        }
    }
}

/// Removes the redirect, if it exists.
pub(super) async fn remove() {
    let _ = run("nft", &["delete", "table", "ip", TABLE], "").await;
}

/// Returns whether the output of `nft list table` contains both redirect rules.
fn is_complete(listing: &str, port: u16) -> bool {
    listing.matches(&format!("dnat to {ADDRESS}:{port}")).count() == 2
}

/// Returns an nftables script that creates the redirect table, replacing any existing one.
fn script(port: u16) -> String {
    let chain = |hook: &str| {
        format!(
            "  chain {hook} {{\n    type nat hook {hook} priority -110; policy accept;\n    \
             ip daddr {ADDRESS} tcp dport {STANDARD_PORT} dnat to {ADDRESS}:{port}\n  }}\n"
        )
    };
    let (prerouting, output) = (chain("prerouting"), chain("output"));
    format!("table ip {TABLE}\ndelete table ip {TABLE}\ntable ip {TABLE} {{\n{prerouting}{output}}}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_from_containers_and_from_the_host_is_redirected() {
        let expected = "\
table ip berth-endpoint
delete table ip berth-endpoint
table ip berth-endpoint {
  chain prerouting {
    type nat hook prerouting priority -110; policy accept;
    ip daddr 169.254.170.2 tcp dport 80 dnat to 169.254.170.2:51679
  }
  chain output {
    type nat hook output priority -110; policy accept;
    ip daddr 169.254.170.2 tcp dport 80 dnat to 169.254.170.2:51679
  }
}
";
        assert_eq!(script(51_679), expected);
        assert!(is_complete(expected, 51_679), "as it is listed, too");
        assert!(!is_complete(expected, 40_000));
        assert!(!is_complete("table ip berth-endpoint {\n}\n", 51_679), "its rules were flushed");
    }
}
