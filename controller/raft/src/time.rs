//! Decides when cluster time follows a jump of the host's clock. Also persists expiry time, the clock for age-based
//! deletions, across restarts.
//!
//! A jump is followed at once if it brings this controller in line with a majority whose clocks have not jumped. That
//! happens when this controller's clock was corrected, or its host was suspended. If the clocks of a majority have
//! jumped together, as is always the case in a cluster of one controller, the jump cannot be verified and is followed
//! after a delay. Any other jump is never followed.
//!
//! A controller that starts with a wrong clock has seen no jump. The other controllers reject its tokens until the
//! clock is corrected, and the commands that it issued before then must never be sent: see
//! [`ClusterTime::is_in_future`].

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use berth_process::clock::Clock;
use berth_process::clock::bounded::{Expiry, STEP_MS};
use berth_process::clock::steady::SteadyClock;
use berth_types::core::time::Timestamp;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use crate::Consensus;
use crate::comparison::PeerReport;
use crate::feed::Feed;
use crate::peers::Peers;

/// The source of command timestamps: this controller's clock, but no earlier than the newest timestamp in the state.
#[derive(Clone)]
pub(crate) struct ClusterTime {
    steady: SteadyClock,
    feed: Feed,
}

/// How long a jump of the host's clock must last before cluster time follows it, if no controller with a steady clock
/// confirms the new time. A time daemon corrects most errors within this delay.
const UNCONFIRMED_DELAY: Duration = Duration::from_secs(300);

const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The file in the data directory that stores the time of the clock used for age-based deletions. It is written every
/// `EXPIRY_PERIOD`, which is much shorter than a long clock jump.
const EXPIRY_FILE: &str = "expiry-time.json";
const EXPIRY_PERIOD: Duration = Duration::from_secs(600);

// === impl ClusterTime ===

impl ClusterTime {
    pub(super) fn new(clock: Clock, feed: Feed) -> Self {
        Self { steady: SteadyClock::new(clock), feed }
    }

    pub(super) fn now(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.steady.unix_ms(|| self.feed.view().last_command_at().unix_ms()))
    }

    /// Returns whether the time was set back after this controller issued a command at `issued_at`. Such a command must
    /// not enter the log, because it would move cluster time forward to the wrong time on every controller.
    pub(crate) fn is_in_future(&self, issued_at: Timestamp) -> bool {
        issued_at.unix_ms().saturating_sub(self.now().unix_ms()) > STEP_MS
    }
}

// === impl Consensus ===

impl Consensus {
    /// Returns the clock that age-based deletions use.
    pub fn expiry_clock(&self) -> Clock {
        self.bounded_clock().expiry_clock()
    }

    /// Accepts the current time of the host's clock, including any jump.
    pub fn follow_host_clock(&self) {
        self.bounded_clock().accept_host_time();
    }

    /// Watches for jumps of the host's clock until the future is dropped. `witnesses` is the client for calling the
    /// other controllers, and its tokens use the host's clock.
    pub(super) async fn watch_clock(self, witnesses: Peers) {
        let mut known: Option<(i64, Instant)> = None;
        loop {
            sleep(CHECK_PERIOD).await;
            let Some(jump_ms) = self.bounded_clock().jump_ms() else {
                if known.take().is_some() {
                    info!("this host's clock is in use again");
                }
                continue;
            };
            let jump_seconds = jump_ms / 1_000;
            known =
                known.filter(|(known_ms, _)| known_ms.saturating_sub(jump_ms).saturating_abs() <= STEP_MS);
            let (_, since) = *known.get_or_insert_with(|| {
                warn!(jump_seconds, "this host's clock has jumped; ignoring the jump until it is confirmed");
                (jump_ms, Instant::now())
            });
            let voters = self.members().iter().filter(|member| member.voter).count();
            let heard = self.collect_peer_reports(&witnesses).await;
            let is_unchanged = |now_ms: i64| now_ms.saturating_sub(jump_ms).saturating_abs() <= STEP_MS;
            if is_confirmed(jump_ms, since.elapsed(), voters, &heard)
                && self.bounded_clock().jump_ms().is_some_and(is_unchanged)
            {
                self.follow_host_clock();
                known = None;
                info!(jump_seconds, "following the jump of this host's clock");
            }
        }
    }

    /// Resumes the clock that decides when old data is deleted. It continues from its stored value or, if there is
    /// none, from the newest timestamp in the replicated state.
    pub(super) fn resume_expiry_time(&self) {
        let newest = Expiry { unix_ms: self.view().last_command_at().unix_ms(), hold_ms: 0 };
        let stored = self.data_dir().and_then(|directory| fs::read(directory.join(EXPIRY_FILE)).ok());
        let stored =
            stored.and_then(|text| berth_process::checked_json::decode(&text).ok()).unwrap_or(newest);
        if stored.unix_ms > 0 {
            self.bounded_clock().resume(stored);
        }
        let hold_seconds = self.bounded_clock().expiry().hold_ms / 1_000;
        if hold_seconds > 0 {
            info!(hold_seconds, "the clock is far ahead of the last run; postponing deletions for age");
        }
    }

    /// Writes the time of the clock for age-based deletions to disk periodically, until the future is dropped.
    pub(super) async fn store_expiry_time(self) {
        while let Some(directory) = self.data_dir().map(Path::to_owned) {
            let expiry = self.bounded_clock().expiry();
            let written = tokio::task::spawn_blocking(move || write(&directory, expiry)).await;
            // A failed write is harmless: an older stored time only postpones deletions.
            if let Ok(Err(error)) = written {
                debug!(%error, "cannot store expiry time");
            }
            sleep(EXPIRY_PERIOD).await;
        }
    }
}

/// Returns whether to follow a clock jump, given how long it has lasted and the clocks of the other controllers.
fn is_confirmed(jump_ms: i64, lasted: Duration, voters: usize, heard: &[PeerReport]) -> bool {
    // Clocks always differ slightly. So another controller counts as agreeing if its clock is nearer to this host's
    // time after the jump than to the time before it.
    let agrees = |one: &&PeerReport| one.is_voter && one.skew_ms.unsigned_abs() < jump_ms.unsigned_abs() / 2;
    let agreeing = heard.iter().filter(agrees);
    let steady = agreeing.clone().filter(|one| !one.response.has_clock_jumped).count();
    let is_majority = |others: usize| others + 1 > voters / 2;
    // With no voters, this controller has not joined a cluster yet. Accept the clock jump: the controller writes
    // nothing, and needs the correct time to join.
    voters == 0
        || (steady > 0 && is_majority(steady))
        || (lasted >= UNCONFIRMED_DELAY && is_majority(agreeing.count()))
}

fn write(directory: &Path, expiry: Expiry) -> io::Result<()> {
    let path = directory.join(EXPIRY_FILE);
    let draft = path.with_extension("tmp");
    fs::write(&draft, berth_process::checked_json::encode(&expiry)?)?;
    fs::File::open(&draft)?.sync_all()?;
    fs::rename(draft, path)
}

#[cfg(test)]
mod tests {
    use berth_proto::peer::v1::GreetResponse;

    use super::*;

    #[test]
    fn a_clock_jump_needs_a_steady_majority_or_a_majority_and_a_delay() {
        const JUMP: i64 = 50_000;
        let witness = |skew_ms, has_clock_jumped| PeerReport {
            is_voter: true,
            skew_ms,
            response: GreetResponse { has_clock_jumped, ..GreetResponse::default() },
        };
        let (agrees, jumped, disagrees) = (witness(900, false), witness(0, true), witness(-JUMP, false));
        let learner = PeerReport { is_voter: false, ..agrees.clone() };
        // Each row: the number of voters, the other controllers' clocks, whether this controller accepts its clock's
        // jump at once, and whether it accepts the jump after the delay.
        let rows = [
            (0, vec![], (true, true)),
            (1, vec![], (false, true)),
            (3, vec![], (false, false)),
            (3, vec![disagrees.clone(), disagrees.clone(), learner], (false, false)),
            (3, vec![agrees.clone(), disagrees], (true, true)),
            (3, vec![jumped.clone(), jumped.clone()], (false, true)),
            (5, vec![agrees.clone()], (false, false)),
            (5, vec![agrees, jumped], (false, true)),
        ];
        for (row, (voters, heard, expected)) in rows.into_iter().enumerate() {
            let after = |lasted| is_confirmed(JUMP, lasted, voters, &heard);
            assert_eq!((after(Duration::ZERO), after(UNCONFIRMED_DELAY)), expected, "row {row}");
        }
    }
}
