//! Adds iptables rules that let tasks reach the task endpoint through a default-deny host firewall such as ufw.
//! Docker's rules do not cover this traffic, because its destination is the host itself.
//!
//! Firewalld does not need these rules, because it accepts packets that were redirected (see `super::redirect`).

use std::time::Duration;

use berth_model::servicediscovery::connect_network::RANGE;

use super::address::{ADDRESS, DNS_PORT};
use crate::program::run;

/// The iptables comment that identifies the endpoint's rules.
const RULE_COMMENT: &str = "berth-endpoint";
/// The interval between checks that the iptables rules still exist.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Adds the firewall rules that let tasks reach the endpoint on `port`, and restores them whenever they are removed.
pub(super) async fn maintain(port: u16) {
    if run("iptables", &["--version"], "").await.is_err() {
        // Without iptables, this host has no iptables-based firewall to open.
        return;
    }
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        for rule in rules(port) {
            if iptables("-C", &rule).await.is_err()
                && let Err(error) = iptables("-I", &rule).await
            {
                tracing::debug!(error, "a firewall may block access to the task endpoint");
            }
        }
    }
}

/// Removes the firewall rules for the endpoint on `port`.
pub(super) async fn remove(port: u16) {
    for rule in rules(port) {
        let _ = iptables("-D", &rule).await;
    }
}

/// Removes the firewall rules left behind by agents that have exited.
pub(super) async fn remove_leftovers() {
    let rules = run("iptables", &["-w", "5", "-S", "INPUT"], "").await.unwrap_or_default();
    for rule in rules.lines().filter(|rule| rule.contains(RULE_COMMENT)) {
        // A line looks like `-A INPUT -d 169.254.170.2/32 …`.
        let rule: Vec<String> = rule.split_whitespace().skip(2).map(str::to_owned).collect();
        let _ = iptables("-D", &rule).await;
    }
}

/// Returns the iptables rules that accept traffic to the task endpoint, the DNS resolver, and the virtual IPs of
/// service names.
fn rules(port: u16) -> [Vec<String>; 4] {
    let to = [
        format!("{ADDRESS} -p tcp --dport {port}"),
        format!("{ADDRESS} -p udp --dport {DNS_PORT}"),
        format!("{ADDRESS} -p tcp --dport {DNS_PORT}"),
        format!("{RANGE} -p tcp"),
    ];
    let rule = |to| format!("-d {to} -m comment --comment {RULE_COMMENT} -j ACCEPT");
    to.map(|to| rule(to).split(' ').map(str::to_owned).collect())
}

async fn iptables(what: &str, rule: &[String]) -> Result<String, String> {
    let rule: Vec<&str> = rule.iter().map(String::as_str).collect();
    run("iptables", &[["-w", "5", what, "INPUT"].as_slice(), &rule].concat(), "").await
}
