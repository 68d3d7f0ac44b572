//! Configures firewalld on hosts that use it. Its rules run last, and reject traffic that other rules accepted unless
//! one of its zones allows it. The links of tasks therefore get a zone, just as Docker creates one for containers.

use std::time::Duration;

use tokio::time::Instant;

use crate::program::run;

/// The name of the firewalld zone, and the pattern of the links that belong to it.
const ZONE: &str = "berth";
const LINKS: &str = "berth+";
/// The policy that allows traffic into Berth's zone. Firewalld rejects a policy with the same name as a zone.
const POLICY: &str = "to-berth";
/// The `nft` arguments for firewalld's chain that lists every zone. The chain does not exist if firewalld is not
/// running or uses its iptables backend.
const ZONES: [&str; 4] = ["chain", "inet", "firewalld", "mangle_PREROUTING_ZONES"];

/// Minimum time between a successful configuration of firewalld and the next attempt, because a reload disturbs other
/// software.
const RECONFIGURE_INTERVAL: Duration = Duration::from_secs(600);

/// Minimum time between a failed configuration of firewalld and the next attempt. The failure may only mean that
/// firewalld was starting up.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The time and result of the last attempt to configure firewalld.
#[derive(Debug, Default)]
pub(super) struct Firewalld {
    last_attempt: Option<(Instant, Result<(), String>)>,
}

// === impl Firewalld ===

impl Firewalld {
    /// Makes sure that firewalld allows traffic to and from tasks.
    pub(super) async fn open(&mut self) -> Result<(), String> {
        if is_open().await.unwrap_or(true) {
            return Ok(());
        }
        if let Some(outcome) = self.recent_outcome(Instant::now()) {
            return outcome;
        }
        tracing::info!(zone = ZONE, "adding a firewalld zone for task interfaces and reloading firewalld");
        let began = Instant::now();
        let reported = configure().await;
        if reported.is_ok() {
            tracing::info!(seconds = began.elapsed().as_secs(), "the firewalld zone is configured");
        }
        self.last_attempt = Some((Instant::now(), reported.clone()));
        reported
    }

    /// Returns the result of the last configuration attempt, or `None` if it is time for another attempt.
    fn recent_outcome(&self, now: Instant) -> Option<Result<(), String>> {
        let (at, outcome) = self.last_attempt.as_ref()?;
        let timeout = if outcome.is_ok() { RECONFIGURE_INTERVAL } else { RETRY_INTERVAL };
        (now.duration_since(*at) < timeout).then(|| outcome.clone())
    }
}

/// Creates the zone and the policy, and reloads firewalld.
async fn configure() -> Result<(), String> {
    let mut failures = Vec::new();
    for step in steps() {
        let line: Vec<&str> = step.split(' ').collect();
        let reported =
            run("firewall-cmd", &[&["--quiet", "--permanent"], line.as_slice()].concat(), "").await;
        failures.extend(reported.err());
    }
    run("firewall-cmd", &["--quiet", "--reload"], "").await?;
    // A `firewall-cmd` call fails if the zone or policy that it creates already exists, so only firewalld's final state
    // shows whether the setup succeeded.
    if is_open().await == Some(true) { Ok(()) } else { Err(failures.join("; ")) }
}

/// Deletes the zone and the policy, if the zone exists.
pub(super) async fn remove() {
    if has_zone().await != Some(true) {
        return;
    }
    for (what, name) in [("policy", POLICY), ("zone", ZONE)] {
        let delete = format!("--delete-{what}={name}");
        let _ = run("firewall-cmd", &["--quiet", "--permanent", &delete], "").await;
    }
    let _ = run("firewall-cmd", &["--quiet", "--reload"], "").await;
}

/// Returns whether firewalld allows task traffic in both directions, or `None` if it is not running.
async fn is_open() -> Option<bool> {
    Some(has_zone().await? && !lacks_policy(&run("nft", &["list", "chains", "inet"], "").await.ok()?))
}

/// Returns whether a listing of nftables chains shows that Berth's policy is missing. Firewalld before 0.9 has no
/// policies and needs none.
fn lacks_policy(chains: &str) -> bool {
    chains.contains("filter_FORWARD_POLICIES") && !chains.contains(&format!("_{POLICY} "))
}

/// Returns whether the tasks' network interfaces are in a firewalld zone, or `None` if firewalld is not running with
/// nftables.
async fn has_zone() -> Option<bool> {
    let zones = run("nft", &[&["list"], ZONES.as_slice()].concat(), "").await.ok()?;
    Some(zones.contains("\"berth*\""))
}

/// Returns the arguments of the `firewall-cmd` calls. The zone allows traffic from task links, and the policy allows
/// traffic to them.
fn steps() -> [String; 7] {
    [
        format!("--new-zone={ZONE}"),
        format!("--zone={ZONE} --set-target=ACCEPT"),
        format!("--zone={ZONE} --add-interface={LINKS}"),
        format!("--new-policy={POLICY}"),
        format!("--policy={POLICY} --set-target=ACCEPT"),
        format!("--policy={POLICY} --add-ingress-zone=ANY"),
        format!("--policy={POLICY} --add-egress-zone={ZONE}"),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_suffices_only_if_firewalld_has_no_policies() {
        let zone = "chain filter_FORWARD_ZONES { } chain filter_FWD_berth { }";
        let others = format!("{zone} chain filter_FORWARD_POLICIES_pre {{ }}");
        assert!(!lacks_policy(zone));
        assert!(lacks_policy(&others));
        assert!(!lacks_policy(&format!("{others} chain filter_FWD_policy_to-berth {{ }}")));
    }

    #[test]
    fn a_failure_is_cached_for_less_time_than_a_success() {
        let at = Instant::now();
        for (outcome, timeout) in [(Ok(()), 600), (Err("it does not run".to_owned()), 60)] {
            let firewalld = Firewalld { last_attempt: Some((at, outcome.clone())) };
            assert_eq!(firewalld.recent_outcome(at + Duration::from_secs(timeout - 1)), Some(outcome));
            assert_eq!(firewalld.recent_outcome(at + Duration::from_secs(timeout)), None);
        }
        assert_eq!(Firewalld::default().recent_outcome(at), None);
    }
}
