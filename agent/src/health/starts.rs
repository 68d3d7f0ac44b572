//! Decides whether tasks fail to start for a reason of this host.
//!
//! An error's text alone convicts no host, because a task definition can put any words into it. It only prompts a test
//! container that owes nothing to any task. Each kind of evidence also ends without a task, since the host gets none.

use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use crate::runtime;

/// Phrases in Docker's errors about its own firewall rules, bridge and address pool.
const DOCKER_NETWORK_ERRORS: [&str; 7] = [
    "iptables",
    "nftables",
    "failed programming external connectivity",
    "failed to create endpoint",
    "failed to set up container networking",
    "network bridge not found",
    "no available IPv4 addresses",
];
/// Phrases that Docker adds to those errors if a host port is taken, which concerns only that task.
const PORT_ERRORS: [&str; 2] = ["port is already allocated", "address already in use"];

/// The number of failed setups in a row that make a fault.
const SETUP_FAILURES: u32 = 3;
/// How long failed setups keep tasks away. Only a task can test the setup, so the host then gets another chance.
const SETUP_PENALTY: Duration = Duration::from_secs(120);
/// The number of looks in a row that must miss Docker's rules, which Docker itself replaces when it starts.
const MISSED_LOOKS: u32 = 2;

const RESTART_DOCKER: &str = "run `systemctl restart docker` on the host";

/// The evidence on whether this host can start tasks.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    is_trial_due: bool,
    /// The first error of the test containers that have failed in a row.
    trial_error: Option<String>,
    setup_failures: u32,
    last_setup_failure: Option<(Instant, String)>,
    /// The number of looks since Docker's rules were last seen. `None` if they never were: Docker may use the legacy
    /// iptables, or no rules at all.
    missed_looks: Option<u32>,
}

/// Returns whether the output of `nft -j list chains` has Docker's chains, of its iptables or its nftables back end.
pub(super) fn has_docker_rules(listing: &str) -> Option<bool> {
    let listing: Value = serde_json::from_str(listing).ok()?;
    let is_dockers = |it: &Value| it["chain"]["name"] == "DOCKER" || it["chain"]["table"] == "docker-bridges";
    Some(listing["nftables"].as_array()?.iter().any(is_dockers))
}

// === impl Evidence ===

impl Evidence {
    /// Records why a container of a task could not be created or started.
    pub(super) fn note_failure(&mut self, reason: &str) {
        if DOCKER_NETWORK_ERRORS.iter().any(|phrase| reason.contains(phrase))
            && !PORT_ERRORS.iter().any(|phrase| reason.contains(phrase))
        {
            self.is_trial_due = true;
        }
    }

    /// Records that the kernel would not set up a task's network interface.
    pub(super) fn note_failed_setup(&mut self, error: &str) {
        self.setup_failures = self.setup_failures.saturating_add(1);
        self.last_setup_failure = Some((Instant::now(), error.to_owned()));
    }

    /// Records that a task got its network interface.
    pub(super) fn note_setup(&mut self) {
        self.setup_failures = 0;
    }

    pub(super) fn wants_trial(&self) -> bool {
        self.is_trial_due
    }

    /// Records how the start of a test container went. The test is repeated until it passes.
    pub(super) fn note_trial(&mut self, result: Result<(), runtime::Error>) {
        match result {
            Ok(()) => (self.is_trial_due, self.trial_error) = (false, None),
            Err(runtime::Error::Rejected(error)) => {
                self.trial_error.get_or_insert(error);
            }
            // Docker gave no answer about its network. Another check notices if it hangs.
            Err(_) => {}
        }
    }

    pub(super) fn note_docker_rules(&mut self, are_present: bool) {
        self.missed_looks =
            if are_present { Some(0) } else { self.missed_looks.map(|it| it.saturating_add(1)) };
    }

    /// Returns what is wrong and the cure, if anything is. The cure comes before the error, which may be truncated.
    pub(super) fn fault(&self) -> Option<String> {
        if self.missed_looks >= Some(MISSED_LOOKS) {
            return Some(format!(
                "Docker's firewall rules are gone, as after `nft flush ruleset`; {RESTART_DOCKER}"
            ));
        }
        if let Some(error) = &self.trial_error {
            return Some(format!(
                "Docker cannot start a container with a published port; {RESTART_DOCKER} ({error})"
            ));
        }
        let (at, error) = self.last_setup_failure.as_ref()?;
        (self.setup_failures >= SETUP_FAILURES && at.elapsed() < SETUP_PENALTY)
            .then(|| format!("tasks get no network; run `berth doctor --local` on the host ({error})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_CHAIN: &str = "CannotStartContainerError: Error response from daemon: driver failed programming external \
        connectivity on endpoint web: (iptables failed: iptables: No chain/target/match by that name.";

    #[test]
    fn failures_of_a_task_definition_prompt_no_test() {
        let mut evidence = Evidence::default();
        for reason in [
            "CannotPullContainerError: no such image",
            "CannotStartContainerError: exec: \"serve\": executable file not found in $PATH",
            "ResourceInitializationError: unable to pull secrets or registry auth",
            "CannotStartContainerError: driver failed programming external connectivity: port is already allocated",
        ] {
            (0..SETUP_FAILURES).for_each(|_| evidence.note_failure(reason));
            assert_eq!((evidence.wants_trial(), evidence.fault()), (false, None), "{reason}");
        }
    }

    #[test]
    fn only_the_test_container_begins_and_ends_a_fault_of_docker() {
        let mut evidence = Evidence::default();
        evidence.note_failure(NO_CHAIN);
        assert_eq!((evidence.wants_trial(), evidence.fault()), (true, None));
        evidence.note_trial(Err(runtime::Error::Rejected("no chain".into())));
        evidence.note_trial(Err(runtime::Error::Unavailable("restarting".into())));
        assert!(evidence.wants_trial() && evidence.fault().unwrap().contains("systemctl restart docker"));
        evidence.note_trial(Ok(()));
        assert_eq!((evidence.wants_trial(), evidence.fault()), (false, None));
    }

    #[tokio::test(start_paused = true)]
    async fn repeated_failures_of_the_network_setup_are_a_fault_for_a_while() {
        let mut evidence = Evidence::default();
        for _ in 0..SETUP_FAILURES {
            assert_eq!(evidence.fault(), None);
            evidence.note_failed_setup("nft");
        }
        assert!(evidence.fault().is_some());
        tokio::time::advance(SETUP_PENALTY).await;
        assert_eq!(evidence.fault(), None);
        evidence.note_setup();
        evidence.note_failed_setup("nft");
        assert_eq!(evidence.fault(), None);
    }

    #[test]
    fn dockers_rules_are_missed_only_if_they_were_there() {
        let mut evidence = Evidence::default();
        let look = |chain: &str| {
            let listing = format!(
                r#"{{"nftables":[{{"metainfo":{{}}}},{{"chain":{{"table":"nat","name":"{chain}"}}}}]}}"#
            );
            evidence.note_docker_rules(has_docker_rules(&listing).unwrap());
            evidence.fault().is_some()
        };
        let faults = ["other", "other", "DOCKER", "DOCKER-USER", "DOCKER-USER", "DOCKER"].map(look);
        assert_eq!(faults, [false, false, false, false, true, false]);
    }
}
