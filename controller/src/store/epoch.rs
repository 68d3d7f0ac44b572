//! When the current state began. The stores outside Raft may have older content that only an earlier state knows.

use std::time::Duration;

use berth_state::state::Installation;

/// How long blobs and logs from before a restore are retained, in case the wrong backup was restored.
pub(crate) const RESTORE_HOLD: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Returns the state's *epoch*: the time at which the installation was bootstrapped or last restored. Blobs from before
/// that time may belong to a state that a restore replaced.
///
/// The bootstrap time is taken from the oldest access key. If that key is deleted the epoch advances, which only delays
/// the deletion of unreferenced blobs.
pub(super) fn epoch_ms(state: &Installation) -> i64 {
    let born = || state.access_keys().map(|key| key.created_at).min();
    state.restored_at().or_else(born).map_or(0, |began| began.unix_ms())
}
