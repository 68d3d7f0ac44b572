//! Firewalld, where it is the host's firewall. It decides after everybody else: what others let through it still refuses, unless
//! one of its zones says otherwise. The links of tasks get one, as those of containers have one from Docker.

use std::time::Duration;

use tokio::time::Instant;

use crate::program::run;

/// What it is called there, and the links that are in it.
const ZONE: &str = "berth";
const LINKS: &str = "berth+";
/// What lets packets through to that zone. Firewalld refuses a policy that is called as a zone is.
const POLICY: &str = "to-berth";
/// Its chain in which every zone stands. There is no such chain where it does not run, or leaves the rules to iptables.
const ZONES: [&str; 4] = ["chain", "inet", "firewalld", "mangle_PREROUTING_ZONES"];

/// How long it is left alone after it was told: reading its configuration again disturbs others.
const PATIENCE: Duration = Duration::from_secs(600);

/// The same after it did not do what it was told. It may have been starting.
const PATIENCE_AFTER_FAILURE: Duration = Duration::from_secs(60);

/// When it was told last, and what came of it.
#[derive(Debug, Default)]
pub(super) struct Firewalld {
    told: Option<(Instant, Result<(), String>)>,
}

// === impl Firewalld ===

impl Firewalld {
    /// Lets packets through to tasks and from them.
    pub(super) async fn open(&mut self) -> Result<(), String> {
        if is_open().await.unwrap_or(true) {
            return Ok(());
        }
        if let Some(outcome) = self.lately(Instant::now()) {
            return outcome;
        }
        tracing::info!(zone = ZONE, "adding a firewalld zone for task interfaces and reloading firewalld");
        let began = Instant::now();
        let told = tell().await;
        if told.is_ok() {
            tracing::info!(seconds = began.elapsed().as_secs(), "the firewalld zone is configured");
        }
        self.told = Some((Instant::now(), told.clone()));
        told
    }

    /// What came of telling it, as long as it is left alone: a failure lasts until it is told again.
    fn lately(&self, now: Instant) -> Option<Result<(), String>> {
        let (at, outcome) = self.told.as_ref()?;
        let patience = if outcome.is_ok() { PATIENCE } else { PATIENCE_AFTER_FAILURE };
        (now.duration_since(*at) < patience).then(|| outcome.clone())
    }
}

/// Has it make the zone and the policy.
async fn tell() -> Result<(), String> {
    let mut failures = Vec::new();
    for step in steps() {
        let line: Vec<&str> = step.split(' ').collect();
        let told = run("firewall-cmd", &[&["--quiet", "--permanent"], line.as_slice()].concat(), "").await;
        failures.extend(told.err());
    }
    run("firewall-cmd", &["--quiet", "--reload"], "").await?;
    // What was there already is refused, so only the result tells.
    if is_open().await == Some(true) { Ok(()) } else { Err(failures.join("; ")) }
}

/// Takes the zone away; it is no error when there is none.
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

/// Whether packets pass both ways; none where it does not run.
async fn is_open() -> Option<bool> {
    Some(has_zone().await? && !lacks_policy(&run("nft", &["list", "chains", "inet"], "").await.ok()?))
}

/// By a listing of chains. Versions before 0.9 have no policies and need none.
fn lacks_policy(chains: &str) -> bool {
    chains.contains("filter_FORWARD_POLICIES") && !chains.contains(&format!("_{POLICY} "))
}

/// Whether the links of tasks have a zone; none where nobody asks for one.
async fn has_zone() -> Option<bool> {
    let zones = run("nft", &[&["list"], ZONES.as_slice()].concat(), "").await.ok()?;
    Some(zones.contains("\"berth*\""))
}

/// A zone decides on what comes from its links, a policy on what goes to them.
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
    fn a_zone_is_enough_only_where_there_are_no_policies() {
        let zone = "chain filter_FORWARD_ZONES { } chain filter_FWD_berth { }";
        let others = format!("{zone} chain filter_FORWARD_POLICIES_pre {{ }}");
        assert!(!lacks_policy(zone));
        assert!(lacks_policy(&others));
        assert!(!lacks_policy(&format!("{others} chain filter_FWD_policy_to-berth {{ }}")));
    }

    #[test]
    fn a_failure_is_known_until_it_is_tried_again_and_that_is_soon() {
        let at = Instant::now();
        for (outcome, patience) in [(Ok(()), 600), (Err("it does not run".to_owned()), 60)] {
            let firewalld = Firewalld { told: Some((at, outcome.clone())) };
            assert_eq!(firewalld.lately(at + Duration::from_secs(patience - 1)), Some(outcome));
            assert_eq!(firewalld.lately(at + Duration::from_secs(patience)), None);
        }
        assert_eq!(Firewalld::default().lately(at), None);
    }
}
