//! Exponential backoff. `berth_process::backoff` has the same function, because neither crate may depend on the other.

use std::time::Duration;

/// Returns `first` doubled `doublings` times, but at most `longest`. The results must never change, because `apply`
/// uses this function to compute times that are stored in the replicated state.
pub fn exponential(first: Duration, longest: Duration, doublings: u32) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(doublings)).min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_longest_without_overflow() {
        let (first, longest) = (Duration::from_secs(2), Duration::from_secs(300));
        for (doublings, seconds) in [(0, 2), (1, 4), (7, 256), (8, 300), (32, 300), (u32::MAX, 300)] {
            assert_eq!(exponential(first, longest, doublings), Duration::from_secs(seconds), "{doublings}");
        }
        assert_eq!(exponential(Duration::MAX, longest, 1), longest);
    }
}
