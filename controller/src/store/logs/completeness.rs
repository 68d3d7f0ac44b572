//! The quorum rule for reading and copying the log archive: which disks together hold every acknowledged event.
//!
//! A voter can miss a write if the other voters form a majority. Of `n` voters, at most `n - majority` miss a given
//! write, so any `n - majority + 1` voters include one that has it. A controller that became a voter later has the
//! earlier events only after it has copied them from enough other controllers. Until then it responds to reads, but
//! does not count. There may have been more voters when an event was written, so each disk reports the largest voter
//! count that it has seen, and the rule uses the maximum. If every voter responds, the result is complete, whichever
//! disks count.
//!
//! The majorities of two consecutive memberships overlap, because the memberships differ by one voter. Each write names
//! one membership, and a disk that has been copied from rejects writes for an older membership (see [`super::copy`]).

use berth_proto::peer::v1 as pb;
use pb::LogArchiveMark as Mark;

/// Returns how many of `voters` voters can miss an acknowledged write.
const fn max_missing_voters(voters: u32) -> u32 {
    voters.saturating_sub(1) / 2
}

/// Returns whether the responding disks together hold every acknowledged event. `heard` has each disk's completeness
/// status, `voters` is the current number of voters, and `silent` is the number of voters that did not respond.
pub(super) fn is_read_quorum<'a>(
    heard: impl IntoIterator<Item = &'a Mark>,
    voters: usize,
    silent: usize,
) -> bool {
    let (mut whole, mut most) = (0, u32::try_from(voters).unwrap_or(u32::MAX));
    for mark in heard.into_iter().filter(|mark| mark.is_whole) {
        whole += 1;
        most = most.max(mark.voters);
    }
    silent == 0 || whole > max_missing_voters(most)
}

/// Raises the maximum numbers of Raft voters in a log archive's completeness record to at least `voters`. Returns the
/// updated record, or `None` if nothing changes.
pub(super) fn updated_mark(mark: &Mark, voters: usize) -> Option<Mark> {
    let voters = u32::try_from(voters).unwrap_or(u32::MAX);
    let since = if mark.voters_since == 0 { 0 } else { mark.voters_since.max(voters) };
    let seen = Mark { voters: mark.voters.max(voters), voters_since: since, ..*mark };
    (seen != *mark).then_some(seen)
}

/// Returns whether this controller's log archive must copy events from other controllers. It may lack events from
/// before the controller became a voter. It may also lack events from a time when the cluster had more voters, because
/// more controllers could then miss a write.
pub(super) fn is_behind(mark: &Mark, voters: usize) -> bool {
    !mark.is_whole || usize::try_from(mark.voters).is_ok_and(|most| most > voters)
}

#[cfg(test)]
mod tests;
