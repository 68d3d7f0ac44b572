//! A single-node fake of Raft. It applies commands at once, and tests can script what happens between validation and
//! proposal.

use std::collections::VecDeque;
use std::sync::Arc;

use berth_process::clock::Clock;
use berth_process::telemetry;
use berth_raft::feed::Views;
use berth_raft::unavailable::Unavailable;
use berth_state::command::{Command, Envelope, Outcome};
use berth_state::state::{Installation, View, invariant};
use berth_types::core::id::Revision;
use berth_types::core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::async_trait;

use crate::api::{Basis, Condition, Consensus, ProposeError};

/// A single-node fake of [`Consensus`] that holds the log and the state in memory.
pub(super) struct FakeConsensus {
    clock: Clock,
    views: watch::Sender<View>,
    script: Mutex<Script>,
}

/// The scripted races and failures for upcoming proposals and reads.
#[derive(Default)]
struct Script {
    before: VecDeque<Vec<Command>>,
    failures: VecDeque<ProposeError>,
    without_leader: bool,
    highest_level: Option<u32>,
    /// The term in which this controller believes it leads, and the actual current term.
    leads: Option<(u64, u64)>,
    /// Committed commands that are not applied to the local state until the next linearizable read.
    unseen: Vec<Command>,
    proposed: Vec<Envelope>,
}

// === impl FakeConsensus ===

impl FakeConsensus {
    pub(super) fn new(clock: Clock) -> Arc<Self> {
        let (views, _) = watch::channel(Arc::new(Installation::default()));
        Arc::new(Self { clock, views, script: Mutex::default() })
    }

    /// Applies a command as if another controller had proposed it.
    pub(super) fn apply(&self, command: Command) -> Result<(Revision, Outcome), ProposeError> {
        let envelope = Envelope {
            command,
            issued_at: Timestamp::from_unix_ms(self.clock.unix_ms()),
            traceparent: telemetry::traceparent(),
        };
        let mut state = Installation::clone(&self.views.borrow());
        let revision = state.revision() + 1;
        let applied = state.apply(revision, &envelope);
        assert_eq!(invariant::check(&state), Vec::<String>::new(), "after {envelope:?}");
        self.views.send_replace(Arc::new(state));
        self.script.lock().proposed.push(envelope);
        applied.reply.map(|outcome| (revision, outcome)).map_err(ProposeError::Rejected)
    }

    /// Simulates concurrent writers. The first list of commands in `rounds` is applied just before the next proposal,
    /// the second list before the proposal after that, and so on.
    pub(super) fn inject_races(&self, rounds: impl IntoIterator<Item = Vec<Command>>) {
        self.script.lock().before.extend(rounds);
    }

    /// Makes the next proposal fail with `error`.
    pub(super) fn fail(&self, error: ProposeError) {
        self.script.lock().failures.push_back(error);
    }

    /// Refuses commands above this feature level from now on.
    pub(super) fn limit_level(&self, level: u32) {
        self.script.lock().highest_level = Some(level);
    }

    /// Makes all later linearizable reads fail because there is no leader.
    pub(super) fn lose_leader(&self) {
        self.script.lock().without_leader = true;
    }

    /// Makes this controller believe that it leads in term `believed`, while the actual term is `term`.
    pub(super) fn lead(&self, believed: u64, term: u64) {
        self.script.lock().leads = Some((believed, term));
    }

    /// Makes this controller a lagging follower: `command` is committed, but has not been applied locally.
    pub(super) fn lag(&self, command: Command) {
        self.script.lock().unseen.push(command);
    }

    fn catch_up(&self) {
        let unseen = std::mem::take(&mut self.script.lock().unseen);
        unseen.into_iter().for_each(|command| drop(self.apply(command)));
    }

    /// Returns all commands that have been applied.
    pub(super) fn proposed(&self) -> Vec<Envelope> {
        self.script.lock().proposed.clone()
    }
}

#[async_trait]
impl Consensus for FakeConsensus {
    fn views(&self) -> Views {
        self.views.subscribe().into()
    }

    async fn linearized_view(&self) -> Result<View, Unavailable> {
        if self.script.lock().without_leader {
            return Err(Unavailable("there is no leader".into()));
        }
        self.catch_up();
        Ok(self.view())
    }

    async fn basis(&self) -> Option<Basis> {
        let (term, _) = self.script.lock().leads?;
        self.catch_up();
        Some(Basis { view: self.view(), condition: Condition::Term(term) })
    }

    async fn local_basis(&self) -> Option<Basis> {
        let (view, lags) = (self.view(), !self.script.lock().unseen.is_empty());
        lags.then(|| Basis { condition: Condition::Revision(view.revision()), view })
    }

    fn check(&self, command: &Command) -> Result<(), ProposeError> {
        let is_too_new = self.script.lock().highest_level.is_some_and(|level| command.level() > level);
        if is_too_new { Err(ProposeError::TooNew) } else { Ok(()) }
    }

    async fn propose_if(
        &self,
        condition: Condition,
        command: Command,
    ) -> Result<(Revision, Outcome), ProposeError> {
        let leads = self.script.lock().leads.is_some_and(|(_, term)| condition == Condition::Term(term));
        if leads { self.propose(command).await } else { Err(ProposeError::NoLeader) }
    }

    async fn propose(&self, command: Command) -> Result<(Revision, Outcome), ProposeError> {
        self.check(&command)?;
        let (before, failure) = {
            let mut script = self.script.lock();
            (script.before.pop_front(), script.failures.pop_front())
        };
        for command in before.into_iter().flatten() {
            self.apply(command)?;
        }
        match failure {
            Some(failure) => Err(failure),
            None => self.apply(command),
        }
    }
}
