//! One controller and its client on a simulated host. After each restart it runs again on the same disk.

use std::sync::Arc;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::AccessKey;
use berth_process::net;
use berth_process::ops::Readiness;
use berth_process::shutdown::{OnError, Shutdown};
use berth_state::state::View;
use turmoil::net::TcpListener;

use super::super::MemoryDisk;
use super::super::harness::{NoSessions, put};
use super::history::History;
use super::network::{Listener, connector};
use super::{Bug, CONTROLLERS, name};
use crate::consensus::{ClusterOptions, Setup};
use crate::proposer::ProposeError;
use crate::service::PeerService;
use crate::{Condition, Config, Consensus, Storage};

const PORT: u16 = 7400;

/// The data of a simulated controller that survives a crash, and its handles to the simulation.
pub(super) struct Shared {
    pub(super) number: usize,
    pub(super) disk: MemoryDisk,
    pub(super) clock: Clock,
    pub(super) entropy: Entropy,
    pub(super) key: AccessKey,
    pub(super) ledger: History,
    pub(super) bug: Option<Bug>,
}

pub(super) async fn run(shared: Arc<Shared>) -> turmoil::Result {
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    let shutdown = Shutdown::new();
    let consensus = Consensus::start(shared.setup(&shutdown)).await?;
    let routes = PeerService::routes(consensus.clone(), Arc::new(NoSessions), None);
    let scope = shutdown.clone();
    shutdown.spawn("server", OnError::Shutdown, async move {
        net::serve(routes, Listener(listener), None, &scope).await
    });
    watch_leadership(&shared, &consensus, &shutdown);
    watch_views(&shared, &consensus, &shutdown);
    if shared.number == 0 {
        consensus.bootstrap().await?;
    } else {
        let others = (0..CONTROLLERS).filter(|other| *other != shared.number);
        consensus.join(&others.map(address).collect::<Vec<_>>()).await;
    }
    loop {
        shared.write(&consensus).await;
        shared.read(&consensus).await;
        shared.ledger.record_view(shared.number, &consensus.view());
        tokio::time::sleep(Duration::from_millis(5 + shared.entropy.below(40))).await;
    }
}

fn address(number: usize) -> String {
    format!("{}:{PORT}", name(number))
}

fn watch_leadership(shared: &Arc<Shared>, consensus: &Consensus, shutdown: &Shutdown) {
    let (shared, mut leadership) = (Arc::clone(shared), consensus.leadership());
    shutdown.spawn("leadership-watch", OnError::Log, async move {
        loop {
            let now = leadership.borrow_and_update().clone();
            if now.is_leader {
                shared.ledger.record_leader(now.term, shared.number);
            }
            if leadership.changed().await.is_err() {
                return Ok::<(), std::convert::Infallible>(());
            }
        }
    });
}

fn watch_views(shared: &Shared, consensus: &Consensus, shutdown: &Shutdown) {
    let (ledger, mut views) = (shared.ledger.clone(), consensus.feed().views());
    shutdown.spawn("view-watch", OnError::Log, async move {
        while views.changed().await.is_ok() {
            let revision = views.latest().revision();
            if revision > 0 {
                ledger.record_published(revision);
            }
        }
        Ok::<(), std::convert::Infallible>(())
    });
}

// === impl Shared ===

impl Shared {
    fn setup(&self, shutdown: &Shutdown) -> Setup {
        Setup {
            storage: Storage::Memory(self.disk.clone()),
            address: address(self.number),
            // Use small limits, so that snapshots are created, sent and installed.
            config: Config { snapshot_every_entries: 200, keep_entries: 20, ..Config::default() },
            clock: self.clock.clone(),
            entropy: self.entropy.clone(),
            connector: connector(),
            peer_key: self.key.clone(),
            cluster: ClusterOptions::default(),
            readiness: Readiness::new(),
            shutdown: shutdown.clone(),
        }
    }

    /// Randomly chooses the state against which a write is validated, and the condition under which the leader accepts
    /// it. `None` means an unconditional write.
    async fn basis(&self, consensus: &Consensus) -> Option<(View, Condition)> {
        let view = consensus.view();
        match self.entropy.below(3) {
            _ if self.bug == Some(Bug::StaleWrites) => {
                Some((view, Condition::Term(consensus.leadership().borrow().term)))
            }
            0 => consensus.basis().await,
            // Make the write conditional on the state revision, even where production code would not. The leader's
            // check of that revision must by itself reject stale writes.
            1 => Some((view.clone(), Condition::Revision(view.revision()))),
            _ => None,
        }
    }

    async fn write(&self, consensus: &Consensus) {
        let name = self.ledger.next_write_name(self.number);
        let (expected, proposer) = (self.ledger.newest_acknowledged(), consensus.proposer());
        let proposed = match self.basis(consensus).await {
            Some((view, condition)) => {
                let proposed = proposer.propose_if(condition, put(&name, 10)).await;
                if let Some(missing) = expected.filter(|it| proposed.is_ok() && view.access_key(it).is_none())
                {
                    self.ledger.validated_without(self.number, &missing);
                }
                proposed
            }
            None => proposer.propose(put(&name, 10)).await,
        };
        match proposed {
            Ok((revision, _outcome)) => self.ledger.was_acknowledged(name, revision),
            // The write may have been applied, or may be applied later, so there is nothing to check.
            Err(ProposeError::Unknown) => {}
            Err(
                ProposeError::NoLeader
                | ProposeError::Overloaded
                | ProposeError::TooNew
                | ProposeError::ClockSetBack,
            ) => self.ledger.was_not_proposed(name),
            Err(
                error @ (ProposeError::Rejected(_)
                | ProposeError::DiskFull(_)
                | ProposeError::TooLarge { .. }),
            ) => {
                panic!("{name} cannot be refused: {error}")
            }
        }
    }

    async fn read(&self, consensus: &Consensus) {
        let expected = self.ledger.newest_acknowledged();
        let began = tokio::time::Instant::now();
        let view = match self.bug {
            Some(Bug::StaleReads) => Ok(consensus.view()),
            _ => consensus.linearize().await,
        };
        if let (Some(name), Ok(view)) = (expected, view) {
            self.ledger.read(self.number, &name, view.access_key(&name).is_some(), began.elapsed());
        }
    }
}
