//! Reports to the leader, every second, which agents and proxies are connected to this controller. The call carries
//! nothing else, except which neighbours those agents cannot reach.
//!
//! A controller keeps its sessions only while it is *current*: lately the leader has taken its report, and its state
//! has had every acknowledged write. Otherwise its hosts would follow outdated manifests and routes, and be declared lost
//! although they are connected. The rule does not ask why, so it covers a partition, a full or hung disk, and a
//! controller that is far behind.
//!
//! An election that produces a leader in time disconnects no agents. It affects every controller alike, and reconnects
//! would add load.

use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_proto::peer::v1::ReportSessionsRequest;
use berth_raft::Leadership;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::MissedTickBehavior;

use super::leases::Leases;
use super::{Sessions, witnesses};
use crate::traffic::{Proxies, ProxyReports};

/// The interval between liveness reports. Three reports fit easily into the shortest time after which an instance may
/// be declared lost.
const INTERVAL: Duration = Duration::from_secs(1);

/// The delay of an extra report about silent neighbours, which also limits their rate.
const EXTRA_REPORT_DELAY: Duration = Duration::from_millis(50);

/// A controller is current for this many rounds from the start of one that succeeds. Its agents then have as long
/// again to find another controller, before their hosts are declared lost.
const CURRENT_ROUNDS: u64 = 5;

/// Tells whether this controller is current. It counts rounds instead of measuring time, so that a pause of the process
/// counts as one.
#[derive(Default)]
struct Currency {
    round: u64,
    /// The newest round that has succeeded.
    confirmed: u64,
    /// The last term whose leader was known.
    term: u64,
}

/// Sends a liveness report every second, until cancelled. The leader renews the leases directly, without an RPC.
pub async fn report(sessions: Sessions, leases: Leases, proxies: Proxies, proxy_reports: ProxyReports) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut currency = Currency::default();
    let report = || report_to_leader(&sessions, &leases, &proxies, &proxy_reports);
    let consensus = &sessions.consensus;
    // Rounds overlap, because on slow links a read takes longer than the interval. Its timeout bounds their number.
    let mut reads = FuturesUnordered::new();

    loop {
        tokio::select! {
            biased;
            // Cancel-safe: the reads stay in the set.
            Some((round, is_confirmed)) = reads.next() => {
                if is_confirmed {
                    currency.confirm(round);
                }
            }
            // Cancel-safe: a tick that is not taken stays due.
            _ = ticks.tick() => {
                let round = currency.begin_round(&consensus.leadership().borrow());
                if !currency.is_current() {
                    end_sessions(&sessions, &leases, &proxies);
                }
                if report().await {
                    reads.push(async move { (round, consensus.linearize().await.is_ok()) });
                }
            }
            // Cancel-safe: `Notify` retains a permit that was not consumed. After a failure only ticks count, so that
            // reports that time out do not delay the rounds.
            () = sessions.report_now.notified(), if currency.confirmed + 1 >= currency.round => {
                tokio::time::sleep(EXTRA_REPORT_DELAY).await;
                report().await;
            }
        }
        sessions.is_outdated.store(!currency.is_current(), Ordering::Relaxed);
    }
}

fn end_sessions(sessions: &Sessions, leases: &Leases, proxies: &Proxies) {
    sessions.is_outdated.store(true, Ordering::Relaxed);
    if !sessions.registry().is_empty() {
        tracing::warn!(
            sessions = sessions.registry().len(),
            "this controller is not current; disconnecting agents"
        );
        sessions.registry().end_all();
    }
    proxies.end_all();
    // A leader whose disk was full may resume its term. The silence until then was no fault of the hosts.
    leases.reset();
}

async fn report_to_leader(
    sessions: &Sessions,
    leases: &Leases,
    proxies: &Proxies,
    proxy_reports: &ProxyReports,
) -> bool {
    let live = sessions.registry().live();
    let silent = sessions.registry().silence_reports();
    let leader = sessions.consensus.leadership().borrow().leader.clone();
    let Some(leader) = leader else { return false };

    if leader.id == sessions.consensus.id() {
        leases.renew(live);
        leases.record_silence(silent);
        proxy_reports.record_live(proxies.live());
        // A leader that has lost its quorum still appears as `leader`, because it cannot learn of its successor. So
        // check `is_leader`.
        return sessions.consensus.leadership().borrow().is_leader;
    }

    let request = ReportSessionsRequest {
        controller_id: sessions.consensus.id().get(),
        container_instance_ids: live.iter().map(ToString::to_string).collect(),
        live_proxies: proxies.live(),
        is_liveness_only: true,
        silent_peers: silent
            .iter()
            .map(|(id, blocks)| (id.to_string(), witnesses::to_message(blocks)))
            .collect(),
        ..ReportSessionsRequest::default()
    };
    let mut client = sessions.consensus.peer_at(&leader.address);
    matches!(tokio::time::timeout(INTERVAL, client.report_sessions(request)).await, Ok(Ok(_)))
}

// === impl Currency ===

impl Currency {
    /// Returns the number of the new round. A new leader counts as a success, because it restarts all leases.
    fn begin_round(&mut self, leadership: &Leadership) -> u64 {
        self.round += 1;
        if leadership.leader.is_some() && leadership.term != self.term {
            self.term = leadership.term;
            self.confirm(self.round);
        }
        self.round
    }

    fn confirm(&mut self, round: u64) {
        self.confirmed = self.confirmed.max(round);
    }

    fn is_current(&self) -> bool {
        self.round < self.confirmed + CURRENT_ROUNDS
    }
}

#[cfg(test)]
mod tests {
    use berth_raft::Leader;

    use super::*;

    fn leadership(term: u64, has_leader: bool) -> Leadership {
        let leader = has_leader.then(|| Leader { id: 7.into(), address: String::new() });
        Leadership { term, leader, is_leader: false }
    }

    /// Returns whether the controller is current after a series of failed rounds, one for each `(term, has_leader)`.
    fn is_current(rounds: &[(u64, bool)]) -> bool {
        let mut currency = Currency { term: 1, ..Currency::default() };
        for (term, has_leader) in rounds {
            currency.begin_round(&leadership(*term, *has_leader));
        }
        currency.is_current()
    }

    #[test]
    fn a_series_of_new_leaders_disconnects_no_agents() {
        assert!(is_current(&[(2, false), (2, true), (3, false), (4, true), (4, true), (5, false)]));
    }

    #[test]
    fn a_controller_whose_rounds_fail_is_not_current() {
        assert!(is_current(&[(1, true); 4]));
        assert!(!is_current(&[(1, true); 5]));
        assert!(!is_current(&[(1, true), (2, false), (3, false), (4, false), (5, false)]));
        assert!(!is_current(&[(2, true); 6]));
    }

    #[test]
    fn a_controller_that_advances_but_stays_far_behind_is_not_current() {
        for (lag, expected) in [(CURRENT_ROUNDS - 1, true), (CURRENT_ROUNDS, false)] {
            let mut currency = Currency::default();
            for _ in 0..20 {
                let round = currency.begin_round(&leadership(1, true));
                currency.confirm(round.saturating_sub(lag));
            }
            assert_eq!(currency.is_current(), expected, "{lag} rounds behind");
        }
    }
}
