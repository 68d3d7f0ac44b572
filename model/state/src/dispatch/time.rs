//! Tracks the newest command timestamp in the state. Cluster time is never earlier than that timestamp, unless an
//! operator resets the time.

use std::time::Duration;

use crate::command::{Command, Envelope};
use crate::state::Installation;

/// The largest expected difference between the timestamps of a `ResetTime` command and of another command still in
/// flight. This is longer than a Raft proposal may take.
const IN_FLIGHT: Duration = Duration::from_secs(60);

/// Records the time of a command that was applied.
pub(super) fn advance(state: &mut Installation, envelope: &Envelope) {
    let at = envelope.issued_at;
    if let Command::ResetTime(time) = envelope.command {
        let (first, last) = (state.newest.min(at), state.newest.max(at));
        state.abandoned_time = Some((first.minus(IN_FLIGHT).max(time), last.plus(IN_FLIGHT)));
        state.newest = time;
    } else if !state.abandoned_time.is_some_and(|(first, last)| (first..=last).contains(&at)) {
        state.newest = state.newest.max(at);
    }
}

#[cfg(test)]
mod tests {
    use berth_types::core::time::Timestamp;

    use super::*;

    #[test]
    fn a_command_in_flight_does_not_undo_a_reset() {
        let mut state = Installation::default();
        let second = |second: i64| Timestamp::from_unix_ms(second * 1_000);
        let mut newest_after = |command, at| {
            advance(&mut state, &Envelope { command, issued_at: second(at), traceparent: None });
            state.newest
        };
        let write = || Command::RaiseLevel(1);
        assert_eq!(newest_after(write(), 90_000), second(90_000));
        assert_eq!(newest_after(write(), 100), second(90_000));
        assert_eq!(newest_after(Command::ResetTime(second(100)), 90_001), second(100));
        assert_eq!(newest_after(write(), 90_002), second(100));
        assert_eq!(newest_after(write(), 101), second(101));
        assert_eq!(newest_after(write(), 91_000), second(91_000));
    }
}
