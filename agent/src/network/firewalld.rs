//! Configures firewalld on hosts that use it. Firewalld's rules run last. They reject traffic that no firewalld zone
//! allows, even if earlier rules accepted it. So Berth creates a zone for the network interfaces of tasks, as Docker
//! does for containers.
//! [`super::perimeter`] limits who may use it.
//!
//! Only `firewall-cmd` is asked about the zone, because the names of firewalld's chains change between versions. It is
//! slow, so it has a loop of its own, for which no task waits.

use std::convert::Infallible;
use std::time::Duration;

use crate::program::run;

/// The name of the firewalld zone, and the pattern of the links that belong to it.
const ZONE: &str = "berth";
const LINKS: &str = "berth+";
/// The policy that allows traffic into Berth's zone. Firewalld rejects a policy with the same name as a zone.
const POLICY: &str = "to-berth";

/// The time until the next check while firewalld is not running, or after the first failure, which may only mean that
/// it was starting up.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The time until the next check once the zone exists or cannot be added. The zone is permanent, and each attempt
/// reloads firewalld, which disturbs other software.
const RECONFIGURE_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    NotRunning,
    Open,
}

/// Makes sure that firewalld allows traffic to and from tasks, whenever it runs. Never returns.
pub(super) async fn maintain() -> Infallible {
    let mut failures = 0_u32;
    loop {
        let outcome = match open(&firewall_cmd).await {
            // Firewalld has rules, so it is `firewall-cmd` that does not work.
            Err(Failure::NoAnswer(error)) if has_rules().await => Err(error),
            Err(Failure::NoAnswer(_)) => Ok(Outcome::NotRunning),
            Err(Failure::NotConfigured(error)) => Err(error),
            Ok(()) => Ok(Outcome::Open),
        };
        failures = if outcome.is_err() { failures.saturating_add(1) } else { 0 };
        if let (Err(error), 2) = (&outcome, failures) {
            tracing::warn!(
                zone = ZONE,
                error = error.as_str(),
                "cannot configure firewalld, which may block the traffic of tasks"
            );
        }
        let is_settled = outcome == Ok(Outcome::Open) || failures > 2;
        tokio::time::sleep(if is_settled { RECONFIGURE_INTERVAL } else { CHECK_INTERVAL }).await;
    }
}

/// Deletes the zone and the policy, if the zone exists.
pub(super) async fn remove() {
    if firewall_cmd(format!("--info-zone={ZONE}")).await.is_err() {
        return;
    }
    for (what, name) in [("policy", POLICY), ("zone", ZONE)] {
        let _ = firewall_cmd(format!("--permanent --delete-{what}={name}")).await;
    }
    let _ = firewall_cmd("--reload".to_owned()).await;
}

#[derive(Debug, PartialEq, Eq)]
enum Failure {
    /// `firewall-cmd` is missing, or does not find a running firewalld.
    NoAnswer(String),
    NotConfigured(String),
}

async fn firewall_cmd(line: String) -> Result<String, String> {
    let arguments: Vec<&str> = line.split(' ').collect();
    run("firewall-cmd", &arguments, "").await
}

async fn has_rules() -> bool {
    run("nft", &["list", "table", "inet", "firewalld"], "").await.is_ok()
}

/// Creates the zone and the policy unless they exist. `ask` runs `firewall-cmd`.
async fn open<F>(ask: &impl Fn(String) -> F) -> Result<(), Failure>
where
    F: Future<Output = Result<String, String>>,
{
    ask("--state".to_owned()).await.map_err(Failure::NoAnswer)?;
    if is_open(ask).await {
        return Ok(());
    }
    tracing::info!(zone = ZONE, "adding a firewalld zone for task interfaces and reloading firewalld");
    let mut errors = Vec::new();
    for step in steps() {
        errors.extend(ask(format!("--permanent {step}")).await.err());
    }
    errors.extend(ask("--reload".to_owned()).await.err());
    // A call fails if the zone or policy that it creates already exists, so only the final state shows whether the
    // setup succeeded.
    if is_open(ask).await {
        tracing::info!("the firewalld zone is configured");
        return Ok(());
    }
    errors.push("the zone or its policy is missing after the reload".to_owned());
    Err(Failure::NotConfigured(errors.join("; ")))
}

/// Returns whether firewalld allows task traffic in both directions. Before 0.9 it has no policies and needs none.
async fn is_open<F>(ask: &impl Fn(String) -> F) -> bool
where
    F: Future<Output = Result<String, String>>,
{
    if ask(format!("--zone={ZONE} --query-interface={LINKS}")).await.is_err() {
        return false;
    }
    if ask(format!("--policy={POLICY} --query-egress-zone={ZONE}")).await.is_ok() {
        return true;
    }
    ask("--get-policies".to_owned()).await.is_err()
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
    use parking_lot::Mutex;

    use super::*;

    /// Runs [`open`] against a firewalld that rejects the calls that contain one of `rejected`, and after a reload one
    /// of `rejected_later`. Returns the result, and whether firewalld was reloaded.
    async fn open_with(rejected: &[&str], rejected_later: &[&str]) -> (Result<(), Failure>, bool) {
        let is_reloaded = Mutex::new(false);
        let ask = |line: String| {
            let mut is_reloaded = is_reloaded.lock();
            let rejected = if *is_reloaded { rejected_later } else { rejected };
            *is_reloaded |= line == "--reload";
            let is_rejected = rejected.iter().any(|word| line.contains(*word));
            std::future::ready(if is_rejected { Err(line) } else { Ok(String::new()) })
        };
        let result = open(&ask).await;
        (result, is_reloaded.into_inner())
    }

    #[tokio::test]
    async fn firewalld_is_reloaded_only_if_the_zone_or_the_policy_is_missing() {
        assert_eq!(open_with(&[], &[]).await, (Ok(()), false));
        assert_eq!(open_with(&["--query"], &[]).await, (Ok(()), true));
        assert_eq!(open_with(&["--query-egress", "--new-zone"], &[]).await, (Ok(()), true));
        assert_eq!(open_with(&["polic"], &[]).await, (Ok(()), false), "a version without policies");
        assert_eq!(open_with(&["--state"], &[]).await, (Err(Failure::NoAnswer("--state".to_owned())), false));
    }

    #[tokio::test]
    async fn a_failure_names_the_call_that_failed() {
        let (result, _) = open_with(&["--query", "--new-zone"], &["--query"]).await;
        assert!(matches!(result, Err(Failure::NotConfigured(text)) if text.contains("--new-zone=berth")));
    }
}
