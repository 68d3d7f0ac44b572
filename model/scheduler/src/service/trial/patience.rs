//! How long each cause must last before it fails a version. A cause that a slow start also has gets more time.

use std::time::Duration;

use berth_state::ecs::view::readiness;
use berth_state::state::State;
use berth_types::core::time::Timestamp;
use berth_types::ecs::diagnosis::{Cause, Diagnosis};
use berth_types::ecs::service::Service;
use berth_types::ecs::service::trial::Crashes;
use berth_types::ecs::task::{Health, Task};

/// For a cause that waiting does not cure. It only has to outlast a momentary reading.
const CERTAIN: Duration = Duration::from_secs(10);
/// For a failure that a dependency's restart also causes.
const OUTAGE: Duration = Duration::from_secs(20);
/// For a check that a task has passed before, because a rollback is then a visible change.
const RELAPSE: Duration = Duration::from_secs(30);
/// For a wrong status below 500. Some servers answer 404 while they load their application.
const WRONG_STATUS: Duration = Duration::from_mins(2);
/// For what an application also does while it starts, such as to open its metrics port first.
const SLOW_START: Duration = Duration::from_mins(4);

/// Source: ECS API, `HealthCheck.interval`. Docker has the same default.
const DEFAULT_CHECK_INTERVAL_SECONDS: i32 = 30;

/// Returns how long a cause must keep every new task from being ready, or `None` if it never fails the version. `is_shared`
/// says that the earlier version fails its checks too.
pub(super) fn of(view: &State, service: &Service, found: &Diagnosis, is_shared: bool) -> Option<Duration> {
    let Some(task) = found.task.and_then(|id| view.task(id)) else { return Some(CERTAIN) };
    let is_unhealthy =
        [Some(task.observed.health), task.observed.image_health].contains(&Some(Health::Unhealthy));
    let is_first = service.open_trial().is_some_and(|trial| trial.predecessor.is_none());

    let patience = match &found.cause {
        // A database listens on loopback while it sets up an empty volume.
        Cause::LoopbackAddress { .. } if is_first && !task.scheduling.volumes.is_empty() => SLOW_START,
        Cause::LoopbackAddress { .. } | Cause::WrongArchitecture { .. } => CERTAIN,
        // An entry point may still install the command.
        Cause::HealthCheckCannotRun { .. } if is_unhealthy => Duration::ZERO,
        Cause::OtherPort { .. } => SLOW_START,
        Cause::NotListening { .. } if is_unhealthy => SLOW_START,
        // No dependency explains it. The earlier version fails too if the path of the check has been changed.
        Cause::LoadBalancerCheckFails { status: Some(..500), .. } => WRONG_STATUS,
        _ if is_shared => return None,
        // The application may have come up just after the last check.
        Cause::HealthCheckFails { .. } if is_unhealthy => {
            check_interval(view, task, &found.container) + CERTAIN / 2
        }
        Cause::LoadBalancerCheckFails { status: Some(500), .. } => OUTAGE,
        Cause::HealthCheckCannotRun { .. }
        | Cause::HealthCheckFails { .. }
        | Cause::NotListening { .. }
        | Cause::LoadBalancerCheckFails { .. }
        | Cause::Exited { .. }
        | Cause::OutOfMemory { .. }
        | Cause::FailedToStart { .. }
        | Cause::ServerErrors { .. } => return None,
    };

    let at_least = match service.baking_since() {
        Some(_) => RELAPSE,
        None if readiness::has_default_grace_period(service) => Duration::ZERO,
        None => readiness::grace_period(service),
    };
    Some(patience.max(at_least))
}

fn check_interval(view: &State, task: &Task, container: &str) -> Duration {
    let definition = view.task_definition(&task.definition);
    let mut containers = definition.iter().flat_map(|found| &found.definition.container_definitions);
    let check = containers.find(|own| own.name() == container).and_then(|own| own.health_check.as_ref());
    let seconds = check.and_then(|check| check.interval).unwrap_or(DEFAULT_CHECK_INTERVAL_SECONDS);
    Duration::from_secs(seconds.unsigned_abs().into())
}

/// Returns whether crashes show that a version keeps crashing. `is_down` says that no earlier version serves meanwhile.
pub(super) fn are_crashes_proof(crashes: Crashes, cause: &Cause, is_down: bool, now: Timestamp) -> bool {
    let is_certain = matches!(
        cause,
        Cause::OutOfMemory { limit_mib: Some(_) }
            | Cause::WrongArchitecture { .. }
            | Cause::Exited { code: 126 | 127 }
    );
    // Any other crash may come from a dependency that is restarting.
    let span = match (is_certain, is_down) {
        (true, _) => Duration::ZERO,
        (false, true) => CERTAIN,
        (false, false) => OUTAGE,
    };
    crashes.count >= 2
        && crashes.last_at.since(crashes.first_at) >= span
        && now.since(crashes.last_at) < OUTAGE
}
