//! The ranking of the instances that can take a task with given requirements, and the reasons why the other instances
//! cannot.
//!
//! An instance that drops out of the ranking never returns, because placing tasks only uses up resources.

use std::collections::BTreeMap;

use berth_types::ecs::limits::DECISION_FILTERS;
use berth_types::ecs::resource::Requirements;

use super::Reason;
use crate::ranking::{CellId, Ranking};

/// The filter reason for an instance that fits the task, but has failed to start such a job or does not suit a move.
const EXCLUDED_REASON: &str = "passed over";

pub(super) struct RankedCandidates<'a> {
    pub(super) needs: Requirements,
    pub(super) ranking: Ranking<'a>,
    /// The cell (leaf of the ranking tree) that each candidate instance belongs to, by candidate index.
    pub(super) cells: Vec<CellId>,
    /// The number of rejected candidate instances, keyed by their first rejection reason.
    rejected: BTreeMap<String, u32>,
}

// === impl RankedCandidates ===

impl<'a> RankedCandidates<'a> {
    pub(super) fn new(needs: &Requirements, ranking: Ranking<'a>, cells: Vec<CellId>) -> Self {
        Self { needs: needs.clone(), ranking, cells, rejected: BTreeMap::new() }
    }

    pub(super) fn count_rejected(&mut self, reason: &Reason) {
        *self.rejected.entry(reason.label()).or_default() += 1;
    }

    pub(super) fn count_excluded(&mut self) {
        *self.rejected.entry(EXCLUDED_REASON.to_owned()).or_default() += 1;
    }

    /// Returns the number of candidate instances that cannot take the task.
    pub(super) fn rejected(&self) -> u32 {
        self.rejected.values().sum()
    }

    /// Returns the most frequent rejection reasons with their instance counts, most frequent first.
    pub(super) fn filtered(&self) -> Vec<(String, u32)> {
        let mut filtered: Vec<(&String, &u32)> = self.rejected.iter().collect();
        filtered.sort_by_key(|(_, instances)| std::cmp::Reverse(**instances));
        filtered.truncate(DECISION_FILTERS);
        filtered.into_iter().map(|(reason, instances)| (reason.clone(), *instances)).collect()
    }
}
