//! Looks at a running container that may not work: on which addresses it listens, and what its health check prints.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::limits::DIAGNOSED_LISTENERS;
use berth_types::ecs::task::step::Health;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::{Operator, Outcome, log_tail};
use crate::listening;
use crate::runtime::{HealthDetails, Status};
use crate::task::Task;

/// The shortest and the longest time between two looks. It grows with the container's age, because a port may stay unused.
const SHORTEST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// The address of Docker's own resolver in a container's network namespace.
const DOCKER_RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// The container to look at.
struct Subject {
    runtime_id: String,
    /// Its TCP ports. Empty if its sockets cannot be seen.
    ports: Vec<u16>,
    /// Whether it shares the host's network, whose other sockets say nothing about it.
    shares_network: bool,
    has_health_check: bool,
}

// === impl Operator ===

impl Operator {
    /// Returns an operation that ends when the evidence about a container has changed, or when nothing looks wrong. Evidence
    /// counts once two looks agree, so an ordinary start causes no report.
    pub(crate) fn examine(self: &Arc<Self>, task: &Task, at: usize) -> Option<BoxFuture<'static, Outcome>> {
        let container = task.containers().get(at)?;
        let definition = &task.desired().definition;
        let own = definition.containers.get(at)?;

        // The host cannot see the sockets in a sandbox.
        let ports = if self.pauses.sandbox(&task.desired().id).is_none() {
            let tcp =
                own.port_mappings.iter().filter(|mapping| mapping.protocol() != ecs::TransportProtocol::Udp);
            tcp.filter_map(|mapping| mapping.container_port?.try_into().ok()).collect()
        } else {
            Vec::new()
        };
        let subject = Subject {
            runtime_id: container.runtime_id.clone()?,
            ports,
            shares_network: definition.network_mode() == ecs::NetworkMode::Host,
            has_health_check: own.health_check.is_some() || container.image.has_health_check,
        };
        if self.runtime.is_simulated() || (subject.ports.is_empty() && !subject.has_health_check) {
            return None;
        }

        let operator = Arc::clone(self);
        let id = task.desired().id.clone();
        let known = container.evidence.clone();
        let examination = async move {
            let begun = Instant::now();
            let mut previous = None;
            loop {
                sleep((begun.elapsed() / 10).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
                let Some((evidence, is_well)) = operator.look_at(&subject).await else {
                    return Outcome::Examined { id, at, evidence: None, is_well: false };
                };

                let is_confirmed = previous.as_ref().is_some_and(|previous| agree(previous, &evidence));
                if is_well || (is_confirmed && !agree(&known, &evidence)) {
                    return Outcome::Examined { id, at, evidence: Some(evidence), is_well };
                }
                previous = Some(evidence);
            }
        };
        Some(examination.boxed())
    }

    /// Returns the evidence, and whether there is nothing left to find. Returns `None` if the container does not run.
    async fn look_at(&self, subject: &Subject) -> Option<(wire::Evidence, bool)> {
        let inspected = self.retry_while_unavailable(|| self.runtime.inspect(&subject.runtime_id)).await;
        let found = inspected.ok().flatten().filter(|found| found.status == Status::Running)?;

        let listeners = found.pid.and_then(|process| subject.listeners(listening::accepting(process)));
        let is_unproven = subject.has_health_check && found.health != Health::Healthy;
        let failed_check = if is_unproven { self.failed_check(&subject.runtime_id).await } else { None };
        let is_well = listeners.is_none() && !is_unproven;
        Some((wire::Evidence { listeners, failed_check, ..wire::Evidence::default() }, is_well))
    }

    async fn failed_check(&self, runtime_id: &str) -> Option<wire::FailedHealthCheck> {
        let details = self.runtime.describe(runtime_id).await.ok()??.health?;
        let mut check = failure(&details)?;
        // The output enters the replicated state, so it is left out if it cannot be masked.
        if let Ok(mask) = self.runtime.secrets(runtime_id).await {
            check.output = log_tail::last_lines(&mask.apply(details.output.as_deref().unwrap_or_default()));
        }
        Some(check)
    }
}

/// Compares all but a check's output, which often has a time in it.
fn agree(first: &wire::Evidence, second: &wire::Evidence) -> bool {
    let check = |evidence: &wire::Evidence| {
        evidence.failed_check.as_ref().map(|check| (check.exit_code, check.cannot_run))
    };
    first.listeners == second.listeners && check(first) == check(second)
}

/// Docker gives -1 both to a check that timed out and to one that it could not start. A shell exits with 126 or 127 if it cannot
/// run the command, but the usual `|| exit 1` hides that, so the shell's message counts too.
fn failure(details: &HealthDetails) -> Option<wire::FailedHealthCheck> {
    let code = i32::try_from(details.exit_code?).ok().filter(|code| *code != 0)?;
    let output = details.output.as_deref().unwrap_or_default().trim();
    let is_missing = output.starts_with("OCI runtime exec failed")
        || (output.starts_with("/bin/sh: ") && output.ends_with("not found"));
    Some(wire::FailedHealthCheck {
        exit_code: Some(code).filter(|code| *code > 0),
        cannot_run: matches!(code, 126 | 127) || is_missing,
        output: Vec::new(),
    })
}

// === impl Subject ===

impl Subject {
    /// Returns the addresses to report, or `None` if every port is open.
    fn listeners(&self, mut addresses: Vec<SocketAddr>) -> Option<wire::Listeners> {
        let is_open = |port: &u16| {
            addresses.iter().any(|address| address.port() == *port && !address.ip().is_loopback())
        };
        if self.ports.iter().all(is_open) {
            return None;
        }

        let is_own = |address: &SocketAddr| self.ports.contains(&address.port());
        addresses
            .retain(|address| is_own(address) || !(self.shares_network || address.ip() == DOCKER_RESOLVER));
        addresses.sort_by_key(|address| (!is_own(address), address.ip().is_loopback(), *address));
        addresses.dedup();
        addresses.truncate(DIAGNOSED_LISTENERS);
        Some(wire::Listeners { addresses: addresses.iter().map(ToString::to_string).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_command_is_told_from_a_check_that_fails() {
        let rows = [
            (0, "", None),
            (1, "curl: (22) The requested URL returned error: 404", Some((Some(1), false))),
            (1, "page not found", Some((Some(1), false))),
            (1, "/bin/sh: 1: curl: not found\n", Some((Some(1), true))),
            (127, "", Some((Some(127), true))),
            (
                -1,
                "OCI runtime exec failed: exec failed: unable to start container process",
                Some((None, true)),
            ),
            (-1, "Health check exceeded timeout (3s)", Some((None, false))),
        ];
        for (code, output, expected) in rows {
            let details =
                HealthDetails { exit_code: Some(code), output: Some(output.to_owned()), since: None };
            assert_eq!(
                failure(&details).map(|check| (check.exit_code, check.cannot_run)),
                expected,
                "{output}"
            );
        }
    }

    #[test]
    fn listeners_are_reported_only_while_a_port_is_closed() {
        let report = |shares_network, addresses: &[&str]| {
            let subject = Subject {
                runtime_id: String::new(),
                ports: vec![8000],
                shares_network,
                has_health_check: false,
            };
            let listeners = subject.listeners(addresses.iter().map(|text| text.parse().unwrap()).collect());
            listeners.map(|listeners| listeners.addresses.join(" "))
        };
        assert_eq!(report(false, &["0.0.0.0:8000", "127.0.0.1:9000"]), None);
        let closed = ["127.0.0.11:41000", "0.0.0.0:22", "127.0.0.1:8000"];
        assert_eq!(report(false, &closed).unwrap(), "127.0.0.1:8000 0.0.0.0:22");
        assert_eq!(report(true, &closed).unwrap(), "127.0.0.1:8000");
    }
}
