//! Reserves instances for a queued task when other tasks have been overtaking it for too long. Such a reservation is
//! called a claim.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::Task;

use super::CLAIM_DELAY;
use super::kinds::Placers;

/// Returns the instances reserved for a queued task. Empty if the task has no claim (reservation), or if it could never
/// fit on any instance.
pub(super) fn reserved_instances<'a>(
    task: &'a Task,
    now: Timestamp,
    placers: &mut Placers<'a>,
) -> BTreeSet<InstanceId> {
    let Some(claimed_at) = claimed_at(task) else { return BTreeSet::new() };
    let nearest = placers.nearest(task);
    let most = nearest.len().div_ceil(2);
    nearest.iter().copied().take(reservation_size(now.since(claimed_at)).min(most)).collect()
}

/// Returns whether instances may be reserved for a queued task that later tasks have overtaken. It must have waited for
/// `CLAIM_DELAY`, and must fit once standalone tasks end.
pub(super) fn is_due<'a>(task: &'a Task, now: Timestamp, placers: &mut Placers<'a>) -> bool {
    claimed_at(task).is_none()
        && now.since(task.created_at) >= CLAIM_DELAY
        && !placers.nearest(task).is_empty()
}

pub(super) fn claimed_at(task: &Task) -> Option<Timestamp> {
    task.scheduling.queue.and_then(|queue| queue.claimed_at)
}

/// Returns the number of instances to reserve for a queued task, given the age of its reservation.
fn reservation_size(age: Duration) -> usize {
    let doublings = (1 + age.as_secs() / CLAIM_DELAY.as_secs()).ilog2();
    1_usize.checked_shl(doublings).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_claim_reserves_more_instances() {
        let extents: Vec<usize> = [0, 59, 60, 179, 180, 420, 3600]
            .map(|seconds| reservation_size(Duration::from_secs(seconds)))
            .to_vec();
        assert_eq!(extents, [1, 1, 2, 2, 4, 8, 32]);
    }
}
