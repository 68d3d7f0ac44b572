//! Translates between port 53 of the resolver's address and the port that the resolver listens on, in both directions.
//!
//! Packets are rewritten statelessly, without connection tracking. Clients send the A and AAAA queries at the same time
//! from one port. Conntrack treats them as one connection, and drops the second packet when both are new.

use std::convert::Infallible;
use std::time::Duration;

use crate::endpoint::ADDRESS;
use crate::program::run;

/// A dedicated nftables table, so that it can be replaced and deleted as a whole.
const TABLE: &str = "berth-names";
/// The port that DNS clients query. Source: RFC 1035, section 4.2.
const STANDARD_PORT: u16 = 53;
/// Interval between checks that the redirect rules still exist.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Creates the nftables table, and recreates it whenever its rules are missing. Never returns.
pub(super) async fn maintain(port: u16) -> Infallible {
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let listing = run("nft", &["list", "table", "ip", TABLE], "").await;
        if listing.is_ok_and(|listing| has_all_rules(&listing, port)) {
            continue;
        }
        // Errors are ignored: on a host where `nft` does not work, the agent has no task endpoint and does not start
        // this process.
        let _ = run("nft", &["-f", "-"], &script(port)).await;
    }
}

/// Deletes the nftables table, if it exists.
pub(super) async fn remove() {
    let _ = run("nft", &["delete", "table", "ip", TABLE], "").await;
}

/// Returns whether the listing of the table contains all redirect rules.
fn has_all_rules(listing: &str, port: u16) -> bool {
    let count = |rule: String| listing.matches(&rule).count();
    count(format!("dport set {port}")) == 4 && count(format!("sport set {STANDARD_PORT}")) == 2
}

/// Returns the `nft` script that creates the table, replacing any previous version.
fn script(port: u16) -> String {
    let toward = |protocol| {
        format!(
            "    ip daddr {ADDRESS} {protocol} dport {STANDARD_PORT} notrack {protocol} dport set {port}\n"
        )
    };
    let back = |protocol| {
        format!(
            "    ip saddr {ADDRESS} {protocol} sport {port} notrack {protocol} sport set {STANDARD_PORT}\n"
        )
    };
    let chain = |hook: &str, rules: &[String]| {
        let rules = rules.concat();
        format!("  chain {hook} {{\n    type filter hook {hook} priority raw; policy accept;\n{rules}  }}\n")
    };
    let prerouting = chain("prerouting", &["udp", "tcp"].map(toward));
    let output = chain("output", &[toward("udp"), toward("tcp"), back("udp"), back("tcp")]);
    format!("table ip {TABLE}\ndelete table ip {TABLE}\ntable ip {TABLE} {{\n{prerouting}{output}}}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_rewrite_the_port_of_queries_and_responses() {
        let script = script(51_680);
        assert!(has_all_rules(&script, 51_680), "as it is listed, too: {script}");
        assert!(!has_all_rules(&script, 40_000));
        assert!(!has_all_rules("table ip berth-names {\n}\n", 51_680), "its rules were flushed");
        let rule = "ip saddr 169.254.170.2 udp sport 51680 notrack udp sport set 53\n";
        assert!(script.contains(rule), "{script}");
    }
}
