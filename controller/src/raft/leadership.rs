//! Who leads, as this controller sees it.

use berth_process::telemetry::chain;
use openraft::error::Fatal;
use openraft::metrics::RaftServerMetrics;
use openraft::{BasicNode, RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::ControllerId;
use super::config::Config;

/// Who leads, as this controller sees it. What it sees may be old: only the log decides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The newest term known.
    pub term: u64,
    /// The leader of that term; nobody while one is elected.
    pub leader: Option<Leader>,
    /// Whether this controller leads, its state has everything that was committed before it did, and a majority
    /// still answers it. What only the leader does runs while this is so.
    pub is_leader: bool,
}

/// A controller that leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Its id.
    pub id: ControllerId,
    /// Where the others reach it, as `host:port`.
    pub address: String,
}

/// openraft stopped by itself: its storage failed, or it met a state that it should never be in.
#[derive(Debug, thiserror::Error)]
#[error("consensus has stopped")]
pub struct Stopped(#[source] Fatal<ControllerId>);

pub(super) type Metrics = RaftMetrics<ControllerId, BasicNode>;

/// The part of them that does not change with every entry.
pub(super) type ServerMetrics = RaftServerMetrics<ControllerId, BasicNode>;

/// Keeps `leadership` up to date until openraft ends.
pub(super) async fn follow(
    (mut metrics, mut server): (watch::Receiver<Metrics>, watch::Receiver<ServerMetrics>),
    leadership: watch::Sender<Leadership>,
    config: Config,
    stopping: CancellationToken,
) -> Result<(), Stopped> {
    loop {
        let (now, running, is_steady) = {
            let metrics = metrics.borrow_and_update();
            let now = observe(&metrics, &config);
            let is_steady = (now.is_leader || metrics.state != ServerState::Leader)
                && agree(&metrics, &server.borrow_and_update());
            (now, metrics.running_state.clone(), is_steady)
        };
        if let Err(fatal) = running {
            leadership.send_replace(Leadership { term: now.term, ..Leadership::default() });
            return ended(fatal);
        }
        leadership.send_if_modified(|before| update(before, now.clone()));
        if is_steady {
            // The metrics change several times for each write. Only a quorum's silence does not show in the server's.
            let _ = tokio::time::timeout(config.heartbeat.get(), server.changed()).await;
        }
        // Cancel-safe; an error means that openraft is gone. It says so before it goes, unless it panicked.
        if metrics.changed().await.is_err() {
            leadership.send_replace(Leadership { term: now.term, ..Leadership::default() });
            return if stopping.is_cancelled() { Ok(()) } else { ended(Fatal::Panicked) };
        }
    }
}

/// openraft publishes the server's metrics first, so the others may be older.
fn agree(metrics: &Metrics, server: &ServerMetrics) -> bool {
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
    tell(before, &now);
    *before = now;
    true
}

fn tell(before: &Leadership, now: &Leadership) {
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
    let silence_max = u64::try_from(config.silence_max().as_millis()).unwrap_or(u64::MAX);
    let is_heard = metrics.millis_since_quorum_ack.is_none_or(|silence| silence <= silence_max);
    let is_current =
        metrics.last_applied.is_some_and(|applied| applied.leader_id.term == metrics.current_term);
    Leadership {
        term: metrics.current_term,
        leader: metrics.current_leader.and_then(|id| leader(metrics, id)),
        is_leader: leads && is_current && is_heard,
    }
}

/// The leader, if it can be reached: one that removed itself is still the leader of its term, and leads nobody.
fn leader(metrics: &Metrics, id: ControllerId) -> Option<Leader> {
    let (_id, member) = metrics.membership_config.nodes().find(|(member, _)| **member == id)?;
    let leads = id != metrics.id || metrics.state == ServerState::Leader;
    leads.then(|| Leader { id, address: member.addr.clone() })
}

// === impl Leadership ===

impl Leadership {
    /// Whether `id` leads, by what is seen.
    pub(crate) fn is_led_by(&self, id: ControllerId) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.id == id)
    }
}
