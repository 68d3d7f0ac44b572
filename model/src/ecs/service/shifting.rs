//! How traffic moves to a new revision of a service that has two target groups: at once, a little first, or step by step.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use super::Service;
use super::rollout::Stage;
use crate::core::id::DeploymentId;

/// All traffic, in thousandths.
pub const ALL: u32 = 1_000;

/// What a deployment strategy other than ROLLING says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shifting {
    /// By which steps.
    pub steps: Steps,
    /// How long both revisions run once the new one has everything.
    pub bake: Duration,
}

/// The steps in which traffic moves. Shares are in thousandths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Steps {
    /// BLUE_GREEN: one.
    AtOnce,
    /// CANARY: this share, and after a pause the rest.
    Canary {
        /// The share.
        share: u32,
        /// The pause.
        pause: Duration,
    },
    /// LINEAR: this share each time, with a pause between two steps.
    Linear {
        /// The share.
        share: u32,
        /// The pause.
        pause: Duration,
    },
}

/// How much of its requests a service gives to a revision that is to replace another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Division {
    /// The deployment of the new revision.
    pub next: DeploymentId,
    /// Its share, in thousandths.
    pub share: u32,
    /// Whether it gets those that are tests.
    pub has_tests: bool,
}

// === impl Service ===

impl Service {
    /// Gives each load balancer without an alternate target group the one that it last had. A rollback restores the load
    /// balancers of a revision but keeps the strategy, which may need two target groups.
    pub(crate) fn restore_pairs(&self, balancers: &mut [pb::LoadBalancer]) {
        for balancer in balancers.iter_mut().filter(|one| one.advanced_configuration.is_none()) {
            let targets = self.records.deployments.iter().rev().map(|record| record.target);
            let revisions = targets.filter_map(|id| self.records.revisions.get(&id));
            balancer.advanced_configuration = revisions
                .flat_map(|revision| &revision.spec.load_balancers)
                .filter(|known| known.target_group_arn == balancer.target_group_arn)
                .find_map(|known| known.advanced_configuration.clone());
        }
    }

    /// How its traffic is divided, as long as both revisions have tasks.
    pub fn division(&self) -> Option<Division> {
        let record = self.records.deployments.back()?;
        let before = record.shift.strategy.and(record.shift.before)?;
        let is_there = |id| self.deployment(id).is_some();
        let is_forward = record.rollback.is_none();
        // After a late rollback the previous revision may have no tasks yet, so every task gets requests.
        let is_divided = is_forward || record.stage < Stage::CleanUp;
        (is_divided && is_there(before) && is_there(record.target)).then_some(Division {
            next: record.target,
            share: if is_forward { record.shift.share } else { 0 },
            has_tests: is_forward && record.stage >= Stage::TestTrafficShift,
        })
    }
}

// === impl Steps ===

impl Steps {
    /// The share of the new revision after the next step.
    pub fn next(self, share: u32) -> u32 {
        match self {
            Self::AtOnce => ALL,
            Self::Canary { share: first, .. } if share < first => first,
            Self::Canary { .. } => ALL,
            Self::Linear { share: step, .. } => (share + step).min(ALL),
        }
    }

    /// How long a share lasts until the next step.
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
    fn every_strategy_ends_with_everything() {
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
