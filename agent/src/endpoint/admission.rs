//! Lets tasks in where the host's firewall refuses what it does not know, as ufw's does: the way to the endpoint ends on this
//! host, which the container engine's own rules say nothing about.
//!
//! Firewalld needs none of this: it lets in what was led somewhere else (`super::redirect`).

use std::time::Duration;

use berth_model::servicediscovery::view::connect::RANGE;

use super::address::{ADDRESS, NAMES_PORT};
use crate::program::run;

/// What the rules are known by.
const MARK: &str = "berth-endpoint";
/// How often it is looked whether somebody wiped it.
const LOOK_PERIOD: Duration = Duration::from_secs(5);

/// Lets them in to this port, for ever.
pub(super) async fn keep(port: u16) {
    if run("iptables", &["--version"], "").await.is_err() {
        // Then no firewall here has rules of its kind.
        return;
    }
    let mut ticks = tokio::time::interval(LOOK_PERIOD);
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

/// Closes this port again.
pub(super) async fn remove(port: u16) {
    for rule in rules(port) {
        let _ = iptables("-D", &rule).await;
    }
}

/// Closes what agents left that are not there any more.
pub(super) async fn remove_left() {
    let rules = run("iptables", &["-w", "5", "-S", "INPUT"], "").await.unwrap_or_default();
    for rule in rules.lines().filter(|rule| rule.contains(MARK)) {
        // `-A INPUT -d 169.254.170.2/32 …`
        let rule: Vec<String> = rule.split_whitespace().skip(2).map(str::to_owned).collect();
        let _ = iptables("-D", &rule).await;
    }
}

/// To the endpoint, to who answers for names, and to what stands for them.
fn rules(port: u16) -> [Vec<String>; 4] {
    let to = [
        format!("{ADDRESS} -p tcp --dport {port}"),
        format!("{ADDRESS} -p udp --dport {NAMES_PORT}"),
        format!("{ADDRESS} -p tcp --dport {NAMES_PORT}"),
        format!("{RANGE} -p tcp"),
    ];
    let rule = |to| format!("-d {to} -m comment --comment {MARK} -j ACCEPT");
    to.map(|to| rule(to).split(' ').map(str::to_owned).collect())
}

async fn iptables(what: &str, rule: &[String]) -> Result<String, String> {
    let rule: Vec<&str> = rule.iter().map(String::as_str).collect();
    run("iptables", &[["-w", "5", what, "INPUT"].as_slice(), &rule].concat(), "").await
}
