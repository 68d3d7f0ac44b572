//! Tells the operator of running containers that cannot be measured, because alarms and scaling miss their usage.

use std::collections::BTreeMap;

use super::Key;
use crate::runtime::Error;

/// A minute of sampling passes. One failure means nothing, because the container may just have exited.
const PASSES_BEFORE_WARNING: u32 = 12;

/// In how many sampling passes in a row each container has failed.
#[derive(Default)]
pub(super) struct Failures(BTreeMap<Key, u32>);

// === impl Failures ===

impl Failures {
    /// Records the failures of one pass, and returns how many have lasted. Each of those is logged once.
    pub(super) fn observe(&mut self, failed: Vec<(Key, Error)>) -> usize {
        let before = std::mem::take(&mut self.0);
        // A runtime that does not respond is ignored here, because the host's health check reports it.
        for (key, error) in failed.into_iter().filter(|(_, error)| !matches!(error, Error::Unavailable(_))) {
            let passes = before.get(&key).map_or(1, |passes| passes.saturating_add(1));
            if passes == PASSES_BEFORE_WARNING {
                tracing::warn!(
                    task = key.0,
                    container = key.1,
                    %error,
                    "cannot measure a running container; metrics, alarms and scaling leave it out"
                );
            }
            self.0.insert(key, passes);
        }
        self.0.values().filter(|passes| **passes >= PASSES_BEFORE_WARNING).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_failure_of_a_responding_runtime_is_reported() {
        let failed = vec![
            (("t".to_owned(), "app".to_owned()), Error::Rejected("Link not found".to_owned())),
            (("u".to_owned(), "app".to_owned()), Error::Unavailable("timed out".to_owned())),
        ];
        let mut failures = Failures::default();
        for pass in 1..=PASSES_BEFORE_WARNING + 1 {
            assert_eq!(failures.observe(failed.clone()), usize::from(pass >= PASSES_BEFORE_WARNING));
        }
        assert_eq!(failures.observe(Vec::new()), 0);
        assert_eq!(failures.observe(failed), 0, "a success restarts the count");
    }
}
