//! Tracks the Raft leader, from this controller's point of view.

use berth_process::telemetry::chain;
use openraft::error::Fatal;
use openraft::metrics::RaftServerMetrics;
use openraft::{BasicNode, RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use crate::config::Config;
use crate::{ControllerId, Vote};

/// This controller's view of the current leader. It may be stale: only the log is authoritative.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The newest Raft term that this controller knows of.
    pub term: u64,
    /// The leader in `term`, or `None` during an election and while the leader is silent.
    pub leader: Option<Leader>,
    /// Whether this controller is the leader, has applied everything that earlier leaders committed, and is still in
    /// contact with a quorum. Leader-only work runs while this is true.
    pub is_leader: bool,
}

/// The id and address of the Raft leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    pub id: ControllerId,
    /// The address at which other controllers reach the leader, as `host:port`.
    pub address: String,
}

/// openraft stopped on its own, because its storage failed or it panicked.
#[derive(Debug, thiserror::Error)]
#[error("consensus has stopped")]
pub struct Stopped(#[source] Fatal<ControllerId>);

pub(super) type Metrics = RaftMetrics<ControllerId, BasicNode>;

/// The subset of openraft's metrics that does not change with every log entry.
pub(super) type ServerMetrics = RaftServerMetrics<ControllerId, BasicNode>;

/// Keeps `leadership` up to date until openraft stops.
pub(super) async fn follow(
    (mut metrics, mut server): (watch::Receiver<Metrics>, watch::Receiver<ServerMetrics>),
    silent_leader: watch::Receiver<Option<Vote>>,
    leadership: watch::Sender<Leadership>,
    config: Config,
    stopping: CancellationToken,
) -> Result<(), Stopped> {
    loop {
        let (now, running, is_steady) = {
            let metrics = metrics.borrow_and_update();
            let mut now = observe(&metrics, &config);
            now.leader.take_if(|_| *silent_leader.borrow() == Some(metrics.vote));
            let is_steady = (now.is_leader || metrics.state != ServerState::Leader)
                && metrics_match(&metrics, &server.borrow_and_update());
            (now, metrics.running_state.clone(), is_steady)
        };
        if let Err(fatal) = running {
            leadership.send_replace(Leadership { term: now.term, ..Leadership::default() });
            return ended(fatal);
        }
        leadership.send_if_modified(|before| update(before, now.clone()));
        if is_steady {
            // openraft's full metrics change several times per write, so wait on its server metrics instead. Those show
            // every relevant change except a lost quorum or a silent leader, which the timeout catches.
            let _ = tokio::time::timeout(config.heartbeat.get(), server.changed()).await;
        }
        // Cancel-safe. An error means that openraft has stopped. Unless openraft panicked, it has already reported the
        // reason in its metrics.
        if metrics.changed().await.is_err() {
            leadership.send_replace(Leadership { term: now.term, ..Leadership::default() });
            return if stopping.is_cancelled() { Ok(()) } else { ended(Fatal::Panicked) };
        }
    }
}

/// Returns whether openraft's `RaftMetrics` agree with its `RaftServerMetrics`. The server metrics are published first,
/// so `RaftMetrics` may lag.
fn metrics_match(metrics: &Metrics, server: &ServerMetrics) -> bool {
    (metrics.vote, metrics.state, metrics.current_leader, metrics.membership_config.log_id())
        == (server.vote, server.state, server.current_leader, server.membership_config.log_id())
}

fn ended(fatal: Fatal<ControllerId>) -> Result<(), Stopped> {
    match fatal {
        Fatal::Stopped => Ok(()),
        fatal @ (Fatal::StorageError(_) | Fatal::Panicked) => {
            error!(error = %chain(&fatal), "consensus has stopped");
            Err(Stopped(fatal))
        }
    }
}

fn update(before: &mut Leadership, now: Leadership) -> bool {
    if *before == now {
        return false;
    }
    log_change(before, &now);
    *before = now;
    true
}

fn log_change(before: &Leadership, now: &Leadership) {
    let term = now.term;
    match (&now.leader, before.is_leader, now.is_leader) {
        (_, false, true) => info!(term, "this controller is the leader"),
        (_, true, false) => info!(term, "this controller is no longer the leader"),
        (Some(leader), false, false) if before.leader.as_ref() != Some(leader) => {
            info!(term, leader = %leader.id, address = leader.address, "another controller is the leader");
        }
        _ => {}
    }
}

fn observe(metrics: &Metrics, config: &Config) -> Leadership {
    let leads = metrics.state == ServerState::Leader;
    let silence_max = u64::try_from(config.unreachable_timeout().as_millis()).unwrap_or(u64::MAX);
    let is_heard = metrics.millis_since_quorum_ack.is_none_or(|silence| silence <= silence_max);
    let is_current =
        metrics.last_applied.is_some_and(|applied| applied.leader_id.term == metrics.current_term);
    Leadership {
        term: metrics.current_term,
        leader: metrics.current_leader.and_then(|id| leader(metrics, id)),
        is_leader: leads && is_current && is_heard,
    }
}

/// Returns the leader if it is still an active member. A leader that removed itself remains the leader of its term, but
/// leads no cluster.
fn leader(metrics: &Metrics, id: ControllerId) -> Option<Leader> {
    let (_id, member) = metrics.membership_config.nodes().find(|(member, _)| **member == id)?;
    let leads = id != metrics.id || metrics.state == ServerState::Leader;
    leads.then(|| Leader { id, address: member.addr.clone() })
}

// === impl Leadership ===

impl Leadership {
    /// Returns whether controller `id` is the leader, as far as this controller knows.
    pub(crate) fn is_led_by(&self, id: ControllerId) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.id == id)
    }
}
