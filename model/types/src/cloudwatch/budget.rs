//! Bounds the work and memory of one evaluation of metric queries, counted in data points.
//!
//! Every intermediate result is charged to a budget. If an operation's result can be larger than its inputs, the
//! operation checks the budget before it allocates.

use std::cell::Cell;

/// The number of data points that an evaluation may still compute. Once the budget is exceeded, every further charge
/// fails.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    left: Cell<Option<usize>>,
}

/// The error for an evaluation that exceeds its budget of data points.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "The queries exceed the limit of {0} computed data points. Use a shorter time range, a longer period or fewer metrics."
)]
pub struct BudgetExceeded(usize);

// === impl Budget ===

impl Budget {
    /// Creates a budget that allows at most `limit` metric data points.
    pub const fn new(limit: usize) -> Self {
        Self { limit, left: Cell::new(Some(limit)) }
    }

    /// Deducts this many data points from the evaluation budget.
    pub fn charge(&self, points: usize) -> Result<(), BudgetExceeded> {
        self.left.set(self.left.get().and_then(|left| left.checked_sub(points)));
        self.left.get().map(drop).ok_or(BudgetExceeded(self.limit))
    }

    /// Checks that the budget has `points` data points left, without deducting them. A failure exhausts the budget, as
    /// in [`Self::charge`].
    pub fn require(&self, points: usize) -> Result<(), BudgetExceeded> {
        self.left.set(self.left.get().filter(|left| *left >= points));
        self.charge(0)
    }
}
