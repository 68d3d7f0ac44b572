//! Renders a task's placement decision and queue status, which are Berth's extensions to ECS.

use berth_proto::ecs::v1 as pb;
use berth_types::ecs::placement::{Decision, Strategy};
use berth_types::ecs::task::Queueing;

use super::super::time;

/// Renders the explanation of why a task was placed on its instance.
pub(crate) fn decision(decision: &Decision) -> pb::PlacementDecision {
    let filter = |(reason, instances): &(String, u32)| pb::PlacementFilter {
        reason: Some(reason.clone()),
        instances: Some(count(*instances)),
    };
    let term = |(strategy, value): &(Strategy, u64)| pb::PlacementTerm {
        strategy: Some(strategy.to_string()),
        value: Some(i64::try_from(*value).unwrap_or(i64::MAX)),
    };
    pb::PlacementDecision {
        summary: Some(decision.text()),
        instances_considered: Some(count(decision.asked)),
        instances_fitting: Some(count(decision.fitting)),
        filters: decision.filtered.iter().map(filter).collect(),
        terms: decision.terms.iter().map(term).collect(),
    }
}

/// Renders the priority and the deadline of a task that is or was queued for capacity.
pub(super) fn queue(queueing: &Queueing) -> pb::QueueStatus {
    pb::QueueStatus { priority: Some(queueing.priority), expires_at: time(queueing.deadline) }
}

fn count(instances: u32) -> i32 {
    i32::try_from(instances).unwrap_or(i32::MAX)
}
