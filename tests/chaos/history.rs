//! Decides whether the history of one parameter is linearizable: Wing and Gong's search, with Lowe's cache of visited
//! states.
//!
//! An operation with an unknown outcome may take effect at any time after its invocation, or never. An operation that
//! failed had no effect.

use std::collections::HashSet;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Operation {
    pub(crate) controller: usize,
    pub(crate) call: Call,
    pub(crate) outcome: Outcome,
    pub(crate) invoked: Duration,
    /// When the call returned. `None` while the client is still waiting.
    pub(crate) returned: Option<Duration>,
}

/// An operation on the parameter whose history is checked for linearizability. Written values are above 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    Read,
    Put(u64),
    /// A put that fails if the parameter exists.
    Create(u64),
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Found(StoredValue),
    Written { version: i64 },
    Deleted,
    NotFound,
    AlreadyExists,
    Failed,
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct StoredValue {
    pub(crate) value: u64,
    pub(crate) version: i64,
}

/// Whether the history is linearizable, given that the parameter does not exist at first.
pub(crate) fn is_linearizable(history: &[Operation]) -> bool {
    let was_read =
        |value| history.iter().any(|it| matches!(it.outcome, Outcome::Found(it) if it.value == value));
    // Replace every written value that was never read by 0. Such writes become interchangeable, which speeds up the
    // linearizability check when many outcomes are unknown.
    let merged = |value| if was_read(value) { value } else { 0 };
    let mut operations: Vec<Operation> =
        history.iter().filter(|it| it.outcome != Outcome::Failed).copied().collect();
    for operation in &mut operations {
        if let Call::Put(value) | Call::Create(value) = &mut operation.call {
            *value = merged(*value);
        }
    }
    operations.sort_by_key(|operation| operation.outcome == Outcome::Unknown);
    Search { done: vec![false; operations.len()], operations, visited: HashSet::new() }.continues(None)
}

struct Search {
    /// The operations in the history, sorted so that those with a known outcome come first.
    operations: Vec<Operation>,
    done: Vec<bool>,
    visited: HashSet<(Vec<bool>, Option<StoredValue>)>,
}

// === impl Search ===

impl Search {
    /// Whether the remaining operations can be linearized, starting from the stored value `state`.
    fn continues(&mut self, state: Option<StoredValue>) -> bool {
        let remaining: Vec<(usize, Operation)> =
            self.operations.iter().copied().enumerate().filter(|(at, _)| !self.done[*at]).collect();
        let known = remaining.iter().filter(|(_, operation)| operation.outcome != Outcome::Unknown);
        let Some(horizon) = known.filter_map(|(_, operation)| operation.returned).min() else { return true };
        if !self.visited.insert((self.done.clone(), state)) {
            return false;
        }
        let mut tried = Vec::new();
        for (at, operation) in remaining.into_iter().filter(|(_, operation)| operation.invoked <= horizon) {
            let (next, outcome) = apply(state, operation.call);
            if operation.outcome == Outcome::Unknown {
                if next == state || tried.contains(&operation.call) {
                    continue;
                }
                tried.push(operation.call);
            } else if operation.outcome != outcome {
                continue;
            }
            self.done[at] = true;
            let is_valid = self.continues(next);
            self.done[at] = false;
            // An operation that changes nothing can always go first, so no other order needs to be tried.
            if is_valid || next == state {
                return is_valid;
            }
        }
        false
    }
}

/// Applies a call to the sequential model of a parameter. Returns the new state and the expected outcome.
fn apply(state: Option<StoredValue>, call: Call) -> (Option<StoredValue>, Outcome) {
    match (call, state) {
        (Call::Read, Some(stored)) => (state, Outcome::Found(stored)),
        (Call::Read | Call::Delete, None) => (state, Outcome::NotFound),
        (Call::Create(_), Some(_)) => (state, Outcome::AlreadyExists),
        (Call::Delete, Some(_)) => (None, Outcome::Deleted),
        (Call::Put(value) | Call::Create(value), _) => {
            let version = state.map_or(0, |stored| stored.version) + 1;
            (Some(StoredValue { value, version }), Outcome::Written { version })
        }
    }
}

#[cfg(test)]
mod tests {
    use berth_process::entropy::Entropy;

    use super::Call::{Create, Delete, Put, Read};
    use super::Outcome::{Deleted, Failed, NotFound, Unknown};
    use super::*;

    const FIRST: Outcome = Outcome::Written { version: 1 };
    const SECOND: Outcome = Outcome::Written { version: 2 };

    fn found(value: u64, version: i64) -> Outcome {
        Outcome::Found(StoredValue { value, version })
    }

    fn history(rows: &[(u64, u64, Call, Outcome)]) -> Vec<Operation> {
        let operation = |&(from, to, call, outcome)| {
            let (invoked, returned) = (Duration::from_secs(from), Some(Duration::from_secs(to)));
            Operation { controller: 0, call, outcome, invoked, returned }
        };
        rows.iter().map(operation).collect()
    }

    /// Checks linearizability by trying every order of the operations, without the shortcuts of the real search.
    fn has_order(state: Option<StoredValue>, remaining: &[Operation]) -> bool {
        let is_known = |operation: &Operation| operation.outcome != Unknown;
        !remaining.iter().any(is_known)
            || (0..remaining.len()).any(|at| {
                let mut rest = remaining.to_vec();
                let first = rest.remove(at);
                let (next, outcome) = apply(state, first.call);
                !rest.iter().any(|other| is_known(other) && other.returned < Some(first.invoked))
                    && [outcome, Unknown].contains(&first.outcome)
                    && has_order(next, &rest)
            })
    }

    #[test]
    fn accepts_concurrency_and_late_effects_of_unknown_outcomes() {
        let valid = [
            vec![(0, 9, Put(1), FIRST), (1, 2, Read, NotFound), (3, 4, Read, found(1, 1))],
            vec![(0, 1, Put(1), Unknown), (2, 3, Read, NotFound), (8, 9, Read, found(1, 1))],
            vec![(0, 1, Put(1), Unknown), (2, 3, Put(2), SECOND)],
            vec![(0, 1, Put(1), FIRST), (2, 3, Delete, Unknown), (4, 5, Create(2), FIRST)],
        ];
        for rows in valid {
            assert!(is_linearizable(&history(&rows)), "{rows:?}");
        }
    }

    #[test]
    fn rejects_each_kind_of_anomaly() {
        let invalid = [
            ("stale read", vec![(0, 1, Put(1), FIRST), (2, 3, Put(2), SECOND), (4, 5, Read, found(1, 1))]),
            ("lost write", vec![(0, 1, Put(1), FIRST), (2, 3, Read, NotFound)]),
            ("two creates", vec![(0, 9, Create(1), FIRST), (0, 9, Create(2), FIRST)]),
            ("two deletes", vec![(0, 1, Put(1), FIRST), (2, 9, Delete, Deleted), (2, 9, Delete, Deleted)]),
            ("effect of a failure", vec![(0, 1, Put(1), Failed), (2, 3, Read, found(1, 1))]),
            ("applied twice", vec![(0, 1, Put(1), Unknown), (2, 3, Read, found(1, 2))]),
            ("read from the future", vec![(0, 1, Read, found(1, 1)), (2, 3, Put(1), Unknown)]),
            ("undone", vec![(0, 1, Put(1), Unknown), (2, 3, Read, found(1, 1)), (4, 5, Read, NotFound)]),
        ];
        for (name, rows) in invalid {
            assert!(!is_linearizable(&history(&rows)), "{name}");
        }
    }

    #[test]
    fn many_unknown_outcomes_do_not_make_the_search_exponential() {
        let call = |value: u64| [Put(value), Create(value), Delete][value as usize % 3];
        let mut rows: Vec<_> = (1..=30).map(|value| (0, 1, call(value), Unknown)).collect();
        rows.push((2, 3, Read, found(99, 1)));
        assert!(!is_linearizable(&history(&rows)));
    }

    #[test]
    fn agrees_with_an_exhaustive_search_on_random_histories() {
        let random = Entropy::seeded(1);
        let mut verdicts = [0; 2];
        for _ in 0..2_000 {
            let mut state = None;
            let row = |value| {
                let call = [Read, Read, Put(value), Create(value), Delete][random.below(5) as usize];
                let outcome;
                (state, outcome) = apply(state, call);
                // Randomise each call's start and end, so that they do not always agree with the order in which the
                // calls were applied.
                let from = value + random.below(6);
                (from, from + random.below(3), call, if random.below(4) == 0 { Unknown } else { outcome })
            };
            let history = history(&(1..=6).map(row).collect::<Vec<_>>());
            let expected = has_order(None, &history);
            assert_eq!(is_linearizable(&history), expected, "{history:#?}");
            verdicts[usize::from(expected)] += 1;
        }
        assert!(verdicts.iter().all(|count| *count > 100), "{verdicts:?}");
    }
}
