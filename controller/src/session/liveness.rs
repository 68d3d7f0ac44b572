//! Reports to the leader, every second, which agents and proxies are connected to this controller. The call carries
//! nothing else, except which neighbours those agents cannot reach.
//!
//! If a controller cannot reach the leader, its agents' instances would be declared lost although the agents are
//! connected. So it disconnects them, and they connect to another controller.
//!
//! An election that produces a leader in time disconnects no agents. It affects every controller alike, and reconnects
//! would add load.

use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_proto::peer::v1::ReportSessionsRequest;
use berth_raft::Leadership;
use futures::FutureExt as _;
use tokio::time::{Instant, MissedTickBehavior};

use super::leases::Leases;
use super::{Sessions, witnesses};
use crate::traffic::{Proxies, ProxyReports};

/// The interval between liveness reports. Three reports fit easily into the shortest time after which an instance may
/// be declared lost.
const INTERVAL: Duration = Duration::from_secs(1);

/// The delay of an extra report about silent neighbours, which also limits their rate.
const EXTRA_REPORT_DELAY: Duration = Duration::from_millis(50);

/// After this many consecutive failed liveness reports, the controller disconnects its agents.
const MAX_FAILURES: u32 = 4;

/// Reports count as failed once Raft has shown no progress for this long. Its probe takes up to three intervals.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// The count of consecutive failed liveness reports.
#[derive(Default)]
struct Failures {
    count: u32,
    /// The last term whose leader was known.
    term: u64,
}

/// Sends a liveness report every second, until cancelled. The leader renews the leases directly, without an RPC.
pub async fn report(sessions: Sessions, leases: Leases, proxies: Proxies, proxy_reports: ProxyReports) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut failures = Failures::default();
    let (mut progress, mut progressed_at) =
        (Box::pin(sessions.consensus.clone().shows_progress()), Instant::now());
    loop {
        tokio::select! {
            biased;
            // Cancel-safe: a tick that is not taken stays due.
            _ = ticks.tick() => {}
            // Cancel-safe: `Notify` retains a permit that was not consumed. After a failure only ticks count, so that
            // agents are not disconnected sooner.
            () = sessions.report_now.notified(), if failures.count == 0 => {
                tokio::time::sleep(EXTRA_REPORT_DELAY).await;
            }
        }
        let reported = report_to_leader(&sessions, &leases, (&proxies, &proxy_reports)).await;
        let has_progressed = (&mut progress).now_or_never().is_some();
        if has_progressed {
            (progress, progressed_at) =
                (Box::pin(sessions.consensus.clone().shows_progress()), Instant::now());
        }
        // A controller whose disk hangs still reaches the leader, but its manifests and routes are outdated.
        let is_current = progressed_at.elapsed() < STALLED_AFTER;
        let is_cut_off = failures.record(reported && is_current, &sessions.consensus.leadership().borrow());
        sessions.is_cut_off.store(is_cut_off, Ordering::Relaxed);
        if is_cut_off && !sessions.registry().is_empty() {
            tracing::warn!(
                sessions = sessions.registry().len(),
                "cannot reach the leader; disconnecting agents"
            );
            sessions.registry().end_all();
        }
        if is_cut_off {
            proxies.end_all();
        }
    }
}

async fn report_to_leader(
    sessions: &Sessions,
    leases: &Leases,
    (proxies, heard): (&Proxies, &ProxyReports),
) -> bool {
    let (live, silent) = (sessions.registry().live(), sessions.registry().silence_reports());
    let leader = sessions.consensus.leadership().borrow().leader.clone();
    let Some(leader) = leader else { return false };
    if leader.id == sessions.consensus.id() {
        leases.renew(live);
        leases.record_silence(silent);
        heard.record_live(proxies.live());
        // A leader that has lost its quorum still appears as `leader`, because it cannot learn of its successor. So
        // check `is_leader`.
        return sessions.consensus.leadership().borrow().is_leader;
    }
    let request = ReportSessionsRequest {
        controller_id: sessions.consensus.id().get(),
        container_instance_ids: live.iter().map(ToString::to_string).collect(),
        live_proxies: proxies.live(),
        is_liveness_only: true,
        silent_peers: silent.iter().map(|(id, it)| (id.to_string(), witnesses::to_message(it))).collect(),
        ..ReportSessionsRequest::default()
    };
    let mut client = sessions.consensus.peer_at(&leader.address);
    matches!(tokio::time::timeout(INTERVAL, client.report_sessions(request)).await, Ok(Ok(_)))
}

// === impl Failures ===

impl Failures {
    /// Records the result of a liveness report, and returns whether this controller is cut off from the leader. A
    /// leader change resets the failure count, because a new leader restarts all leases.
    fn record(&mut self, has_succeeded: bool, leadership: &Leadership) -> bool {
        let has_new_leader = leadership.leader.is_some() && leadership.term != self.term;
        if has_new_leader {
            self.term = leadership.term;
        }
        self.count = if has_succeeded || has_new_leader { 0 } else { self.count.saturating_add(1) };
        self.count >= MAX_FAILURES
    }
}

#[cfg(test)]
mod tests {
    use berth_raft::Leader;

    use super::*;

    /// Returns whether the controller is cut off from the leader after a series of failed reports, one for each
    /// `(term, has_leader)` pair.
    fn is_cut_off(terms: &[(u64, bool)]) -> bool {
        let mut failures = Failures { count: 0, term: 1 };
        let fail = |_, (term, has_leader): &(u64, bool)| {
            let leader = has_leader.then(|| Leader { id: 7.into(), address: String::new() });
            failures.record(false, &Leadership { term: *term, leader, is_leader: false })
        };
        terms.iter().fold(false, fail)
    }

    #[test]
    fn a_series_of_new_leaders_disconnects_no_agents() {
        assert!(!is_cut_off(&[(2, false), (2, true), (3, false), (4, true), (4, true), (5, false)]));
    }

    #[test]
    fn a_controller_without_a_reachable_leader_is_cut_off() {
        assert!(!is_cut_off(&[(1, true); 3]));
        assert!(is_cut_off(&[(1, true); 4]));
        assert!(is_cut_off(&[(1, true), (2, false), (3, false), (4, false)]));
        assert!(is_cut_off(&[(2, true); 5]));
    }
}
