//! The strategies for shifting traffic to a new revision of a service with two target groups: blue/green, canary and
//! linear.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use super::Service;
use super::rollout::Stage;
use crate::core::id::DeploymentId;

/// The share that represents all traffic. Shares are in thousandths.
pub const ALL: u32 = 1_000;

/// The traffic shifting settings of a deployment strategy other than ROLLING.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShiftStrategy {
    /// The steps in which traffic shifts to the new revision.
    pub steps: Steps,
    /// How long both revisions keep running after the new one has received all traffic.
    pub bake: Duration,
}

/// The steps in which traffic shifts to a new revision. Shares are in thousandths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Steps {
    /// BLUE_GREEN: shifts all traffic in one step.
    AtOnce,
    /// CANARY: shifts `share` first, and the rest after `pause`.
    Canary {
        /// The share of traffic in the first step, in thousandths.
        share: u32,
        /// The wait before the remaining traffic shifts.
        pause: Duration,
    },
    /// LINEAR: shifts a further `share` in each step, with `pause` between steps.
    Linear {
        /// The share of traffic added in each step, in thousandths.
        share: u32,
        /// The wait between two steps of a traffic shift.
        pause: Duration,
    },
}

/// The split of a service's traffic between the old and the new revision during a deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrafficSplit {
    /// The deployment of the new revision.
    pub next: DeploymentId,
    /// The new revision's share of production traffic, in thousandths.
    pub share: u32,
    /// Whether the new revision receives the test traffic.
    pub receives_test_traffic: bool,
}

// === impl Service ===

impl Service {
    /// For each load balancer without an alternate target group, restores the last one that it had. This is needed
    /// because a rollback restores a revision's load balancers but keeps the current deployment strategy, which may
    /// need two target groups.
    pub fn restore_pairs(&self, balancers: &mut [pb::LoadBalancer]) {
        for balancer in balancers.iter_mut().filter(|one| one.advanced_configuration.is_none()) {
            let targets = self.records.deployments.iter().rev().map(|record| record.target);
            let revisions = targets.filter_map(|id| self.records.revisions.get(&id));
            balancer.advanced_configuration = revisions
                .flat_map(|revision| &revision.spec.load_balancers)
                .filter(|known| known.target_group_arn == balancer.target_group_arn)
                .find_map(|known| known.advanced_configuration.clone());
        }
    }

    /// Returns the traffic split of the latest traffic-shifting deployment, or `None` unless both revisions still have
    /// a live deployment.
    pub fn traffic_split(&self) -> Option<TrafficSplit> {
        let record = self.records.deployments.back()?;
        let before = record.shift.strategy.and(record.shift.before)?;
        let is_there = |id| self.deployment(id).is_some();
        let is_forward = record.rollback.is_none();
        // After a rollback from the `CleanUp` stage, the previous revision may have no tasks yet. In that case do not
        // split traffic by revision, so that every task receives requests.
        let is_divided = is_forward || record.stage < Stage::CleanUp;
        (is_divided && is_there(before) && is_there(record.target)).then_some(TrafficSplit {
            next: record.target,
            share: if is_forward { record.shift.share } else { 0 },
            receives_test_traffic: is_forward && record.stage >= Stage::TestTrafficShift,
        })
    }
}

// === impl Steps ===

impl Steps {
    /// Returns the new revision's share of traffic after the next step, given its current `share`.
    pub fn next(self, share: u32) -> u32 {
        match self {
            Self::AtOnce => ALL,
            Self::Canary { share: first, .. } if share < first => first,
            Self::Canary { .. } => ALL,
            Self::Linear { share: step, .. } => (share + step).min(ALL),
        }
    }

    /// Returns the wait between two steps of the traffic shift.
    pub fn pause(self) -> Duration {
        match self {
            Self::AtOnce => Duration::ZERO,
            Self::Canary { pause, .. } | Self::Linear { pause, .. } => pause,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_strategy_ends_with_all_traffic_shifted() {
        let pause = Duration::from_secs(60);
        let rows: [(Steps, &[u32]); 5] = [
            (Steps::AtOnce, &[1_000]),
            (Steps::Canary { share: 50, pause }, &[50, 1_000]),
            (Steps::Canary { share: 1_000, pause }, &[1_000]),
            (Steps::Linear { share: 400, pause }, &[400, 800, 1_000]),
            (Steps::Linear { share: 1_000, pause }, &[1_000]),
        ];
        for (steps, expected) in rows {
            let next = |share: &u32| (*share < ALL).then(|| steps.next(*share));
            let shares: Vec<u32> = std::iter::successors(Some(0), next).skip(1).collect();
            assert_eq!(shares, expected, "{steps:?}");
        }
    }
}
