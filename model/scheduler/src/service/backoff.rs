//! Computes the backoff before crashed tasks are replaced.
//!
//! The first crashed task is replaced at once. The delay then doubles with each further crash, up to a cap. Tasks that
//! fail together count as one crash. ECS backs off only for tasks that never reached RUNNING; Berth also backs off for
//! tasks that keep crashing shortly after they start.

use std::time::Duration;

use berth_planners::Policy;
use berth_types::core::backoff::exponential;
use berth_types::core::id::Ids;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::Deployment;

/// A service event reports a crash loop after this many consecutive crashes. Tasks that fail together count once.
pub(super) const CRASH_LOOP_THRESHOLD: u32 = 3;

/// Returns the earliest time at which crashed tasks may be replaced, or `None` if there is no backoff.
pub(super) fn not_before(deployment: &Deployment, policy: &Policy) -> Option<Timestamp> {
    let crashed_at = deployment.last_crash_at?;
    let wait = wait(deployment.crashes, policy)?;
    Some(crashed_at.plus(wait + jitter(deployment, wait)))
}

fn wait(crashes: u32, policy: &Policy) -> Option<Duration> {
    let doublings = crashes.checked_sub(2)?;
    Some(exponential(policy.crash_backoff_base, policy.crash_backoff_cap, doublings))
}

/// Returns a jitter of up to an eighth of `wait`, so that services that fail for the same reason do not retry in step.
/// It is derived from the deployment id and crash count, so it is deterministic.
fn jitter(deployment: &Deployment, wait: Duration) -> Duration {
    let mut seed = [0; 16];
    seed[..8].copy_from_slice(&deployment.id.number().to_be_bytes());
    seed[8..12].copy_from_slice(&deployment.crashes.to_be_bytes());
    let share = Ids::from_seed(u128::from_be_bytes(seed)).short() % 1024;
    wait.mul_f64(0.125) * u32::try_from(share).unwrap_or(0) / 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_from_the_second_crash_up_to_the_cap() {
        let policy = Policy::default();
        let waits: Vec<Option<u64>> = [0, 1, 2, 3, 4, 10, 11, 40, u32::MAX]
            .map(|crashes| wait(crashes, &policy))
            .map(|wait| wait.map(|wait| wait.as_secs()))
            .to_vec();
        let expected = [None, None, Some(1), Some(2), Some(4), Some(256), Some(300), Some(300), Some(300)];
        assert_eq!(waits, expected);
    }
}
