//! Turns rounds of checks of other hosts into results that packet loss does not change.
//!
//! Rounds are counted, not seconds, so a stall of the agent counts as one round at most.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::agent::v1::PeerCheck;

use crate::limits::{PROBE_FAILED_ROUNDS, PROBE_REMEMBERED};

/// The checks by the name of their target.
#[derive(Debug, Default)]
pub(super) struct History {
    current: BTreeMap<String, Streak>,
    /// Includes targets that are no longer checked, because a host may return from a reboot with its ports closed.
    passed: BTreeSet<String>,
}

#[derive(Debug, Default)]
struct Streak {
    result: Option<PeerCheck>,
    /// The number of consecutive rounds that failed, and that differ from `result`.
    contrary_rounds: u32,
}

// === impl History ===

impl History {
    /// Records a round, and returns the checks that have a result.
    pub(super) fn record(&mut self, round: Vec<(String, PeerCheck)>) -> Vec<PeerCheck> {
        let mut earlier = std::mem::take(&mut self.current);
        for (target, mut check) in round {
            let mut streak = earlier.remove(&target).unwrap_or_default();
            self.passed.extend(check.failure.is_empty().then(|| target.clone()));
            check.has_passed = self.passed.contains(&target);
            streak.contrary_rounds += 1;
            let is_known = streak.result.as_ref() == Some(&check);
            if check.failure.is_empty() || is_known || streak.contrary_rounds >= PROBE_FAILED_ROUNDS {
                streak = Streak { result: Some(check), contrary_rounds: 0 };
            }
            self.current.insert(target, streak);
        }
        if self.passed.len() > PROBE_REMEMBERED {
            self.passed.retain(|target| self.current.contains_key(target));
        }
        self.current.values().filter_map(|streak| streak.result.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a round: `.` passes, a space has no target, and any other letter is a failure.
    fn result(rounds: &str) -> Option<(String, bool)> {
        let (mut history, mut last) = (History::default(), Vec::new());
        for letter in rounds.chars() {
            let check = PeerCheck { failure: letter.to_string().replace('.', ""), ..PeerCheck::default() };
            last = history.record(Vec::from_iter((letter != ' ').then(|| ("peer".to_owned(), check))));
        }
        last.pop().map(|check| (check.failure, check.has_passed))
    }

    #[test]
    fn a_check_fails_after_three_rounds_and_remembers_that_it_has_passed() {
        for (rounds, expected) in [
            ("xx", None),
            ("xxx", Some(("x", false))),
            (".xx.xx.xx", Some(("", true))),
            (".xyz", Some(("z", true))),
            (".xxxyyxyy", Some(("x", true))),
            (".xxxyyy", Some(("y", true))),
            (".xxx.", Some(("", true))),
            (".xxx xx", None),
            (". xxx", Some(("x", true))),
        ] {
            assert_eq!(result(rounds), expected.map(|(text, has)| (text.to_owned(), has)), "{rounds}");
        }
    }
}
