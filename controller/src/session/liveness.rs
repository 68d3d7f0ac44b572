//! Telling the leader, every second, whose agents and proxies are connected here. The call carries nothing else.
//!
//! A controller that cannot tell the leader is of no use to its agents: their instances would be declared lost while
//! they think all is well. It lets them go, and they find another.
//!
//! Elections that produce a leader in time disconnect nobody. They affect every controller alike, and reconnects would add load.

use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_proto::peer::v1::ReportSessionsRequest;
use tokio::time::MissedTickBehavior;

use super::Sessions;
use super::leases::Leases;
use crate::raft::Leadership;
use crate::traffic::{Heard, Proxies};

/// How often. Three reports fit well into the shortest time after which an instance may be declared lost.
const INTERVAL: Duration = Duration::from_secs(1);

/// Reports in a row that may fail before the agents are let go.
const FAILURES: u32 = 4;

/// Reports that have failed in a row.
#[derive(Default)]
struct Failures {
    count: u32,
    /// The last term whose leader was known.
    term: u64,
}

/// Reports until `sessions` end. On the leader itself it vouches without the detour.
pub async fn report(sessions: Sessions, leases: Leases, proxies: Proxies, heard: Heard) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut failures = Failures::default();
    loop {
        ticks.tick().await;
        let told = tell_leader(&sessions, &leases, (&proxies, &heard)).await;
        let is_cut_off = failures.record(told, &sessions.consensus.leadership().borrow());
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

async fn tell_leader(sessions: &Sessions, leases: &Leases, (proxies, heard): (&Proxies, &Heard)) -> bool {
    let live = sessions.registry().live();
    let leader = sessions.consensus.leadership().borrow().leader.clone();
    let Some(leader) = leader else { return false };
    if leader.id == sessions.consensus.id() {
        leases.vouch(live);
        heard.vouch(proxies.live());
        // A leader without a quorum still takes itself for the leader: it cannot hear of its successor.
        return sessions.consensus.leadership().borrow().is_leader;
    }
    let request = ReportSessionsRequest {
        controller_id: sessions.consensus.id().get(),
        container_instance_ids: live.iter().map(ToString::to_string).collect(),
        live_proxies: proxies.live(),
        is_liveness_only: true,
        ..ReportSessionsRequest::default()
    };
    let mut client = sessions.consensus.peer_at(&leader.address);
    matches!(tokio::time::timeout(INTERVAL, client.report_sessions(request)).await, Ok(Ok(_)))
}

// === impl Failures ===

impl Failures {
    /// Returns whether this controller is cut off. A new leader starts all leases anew, so it also starts the count anew.
    fn record(&mut self, has_succeeded: bool, leadership: &Leadership) -> bool {
        let has_new_leader = leadership.leader.is_some() && leadership.term != self.term;
        if has_new_leader {
            self.term = leadership.term;
        }
        self.count = if has_succeeded || has_new_leader { 0 } else { self.count.saturating_add(1) };
        self.count >= FAILURES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Leader;

    /// Whether the controller is cut off after a failed report in each of these terms, with or without a leader.
    fn is_cut_off(terms: &[(u64, bool)]) -> bool {
        let mut failures = Failures { count: 0, term: 1 };
        let fail = |_, (term, has_leader): &(u64, bool)| {
            let leader = has_leader.then(|| Leader { id: 7.into(), address: String::new() });
            failures.record(false, &Leadership { term: *term, leader, is_leader: false })
        };
        terms.iter().fold(false, fail)
    }

    #[test]
    fn a_series_of_new_leaders_disconnects_nobody() {
        assert!(!is_cut_off(&[(2, false), (2, true), (3, false), (4, true), (4, true), (5, false)]));
    }

    #[test]
    fn a_controller_is_cut_off_if_it_cannot_reach_the_leader_or_finds_none() {
        assert!(!is_cut_off(&[(1, true); 3]));
        assert!(is_cut_off(&[(1, true); 4]));
        assert!(is_cut_off(&[(1, true), (2, false), (3, false), (4, false)]));
        assert!(is_cut_off(&[(2, true); 5]));
    }
}
