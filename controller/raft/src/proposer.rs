//! The single entry point for writes: proposes a command and returns its outcome.
//!
//! On the leader, a command goes straight into the log. Any other controller forwards it to the leader and responds
//! once it has applied the command itself, so clients read their own writes.
//!
//! A proposal is retried only if it is certain that no log accepted it: the leader reported that, or the connection to
//! it could not be opened. Otherwise, and after a timeout, the outcome is **unknown**: the command may have been
//! applied, or may be applied later. A proposal cannot be withdrawn.

use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::telemetry::{self, Span};
use berth_state::command::{Command, Envelope, Outcome, Rejection, Reply};
use berth_types::core::id::Revision;
use berth_types::core::time::Timestamp;
use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::debug;

use crate::limits::PROPOSAL_BYTES;
use crate::{Condition, Consensus, Leader, Leadership, ProposalResult, SubmitError};

/// Proposes commands. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    consensus: Consensus,
}

/// The reason why a command was not applied, or why its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The state machine rejected the command. This is a normal result.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The command may have been applied, may be applied later, or may never be.
    #[error("the outcome is unknown: the request timed out")]
    Unknown,
    /// The command was not proposed, because there was no leader before the deadline.
    #[error("the cluster has no leader")]
    NoLeader,
    /// The command was not proposed, because too many proposals are in progress.
    #[error("too many proposals are in progress")]
    Overloaded,
    /// The command was not proposed, because a controller that runs an older Berth release might not understand it.
    #[error("some controllers run an older version that does not support this feature")]
    TooNew,
    /// The command was not proposed, because the only controller has no space left in this directory.
    #[error("the controller's disk is full: free some space for {0}")]
    DiskFull(String),
    /// The command was not proposed, because its timestamps come from a clock that has since been set back.
    #[error("the controller's clock was set back during the request")]
    ClockSetBack,
    /// The command was not proposed, because it is too large.
    #[error("the command is {bytes} bytes; the limit is {PROPOSAL_BYTES}")]
    TooLarge {
        /// The encoded size of the command.
        bytes: usize,
    },
}

/// An encoded command, and the timestamp in it.
#[derive(Clone)]
struct EncodedCommand {
    bytes: Bytes,
    issued_at: Timestamp,
}

/// The backoff between attempts to propose. A change of leadership ends the wait early.
const RETRY_BASE: Duration = Duration::from_millis(10);
const RETRY_CAP: Duration = Duration::from_millis(200);

/// The leader's span, from the proposal until the command is applied.
const COMMIT_SPAN: &str = "raft commit";

// === impl Proposer ===

impl Proposer {
    pub(crate) fn new(consensus: Consensus) -> Self {
        Self { consensus }
    }

    /// Proposes a command and waits for its outcome, up to the configured timeout. Dropping the future leaves the
    /// outcome unknown, as a timeout does.
    pub async fn propose(&self, command: Command) -> Result<(Revision, Outcome), ProposeError> {
        let deadline = Instant::now() + self.consensus.config().propose_timeout.get();
        self.propose_until(command, deadline).await
    }

    /// Proposes a command and waits until `deadline`.
    pub async fn propose_until(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<(Revision, Outcome), ProposeError> {
        let envelope = self.encode_command(command)?;
        let (revision, reply) = self.attempt_until(envelope, deadline).await?;
        // Wait until this controller has applied the command. The outcome is already known, so respond at the deadline
        // even if it has not.
        let seen = tokio::time::timeout_at(deadline, self.consensus.feed().wait_for_revision(revision)).await;
        if !matches!(seen, Ok(Ok(_))) {
            debug!(revision, "responding before this controller has applied the revision");
        }
        Ok((revision, reply?))
    }

    /// Makes one attempt to propose a command, provided that `condition` holds. If the condition does not hold, fails
    /// with [`ProposeError::NoLeader`].
    pub async fn propose_if(
        &self,
        condition: Condition,
        command: Command,
    ) -> Result<(Revision, Outcome), ProposeError> {
        let deadline = Instant::now() + self.consensus.config().propose_timeout.get();
        let envelope = self.encode_command(command)?;
        let leads = self.consensus.leadership().borrow().is_led_by(self.consensus.id());
        match self.submit(leads, (envelope, Some(condition)), deadline).await {
            Ok((revision, reply)) => Ok((revision, reply?)),
            Err(SubmitError::Unknown) => Err(ProposeError::Unknown),
            Err(SubmitError::NotProposed) => {
                self.consensus.note_rejection();
                Err(ProposeError::NoLeader)
            }
            Err(SubmitError::Overloaded) => Err(ProposeError::Overloaded),
        }
    }

    /// Returns the current cluster time, which the next command would get as its timestamp.
    pub fn now(&self) -> Timestamp {
        self.consensus.now()
    }

    /// Returns the time that retention periods are measured against. It lags behind [`Self::now`] after a clock jump.
    pub fn expiry_time(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.consensus.expiry_clock().unix_ms())
    }

    /// Fails if the command could not be proposed now, because of its feature level, its size or a full disk.
    pub fn check(&self, command: &Command) -> Result<(), ProposeError> {
        self.encode_command(command.clone()).map(drop)
    }

    fn encode_command(&self, command: Command) -> Result<EncodedCommand, ProposeError> {
        if command.level() > self.consensus.view().level() {
            return Err(ProposeError::TooNew);
        }
        let envelope = Envelope { command, issued_at: self.now(), traceparent: telemetry::traceparent() };
        let bytes = envelope.encode();
        if bytes.len() > PROPOSAL_BYTES {
            return Err(ProposeError::TooLarge { bytes: bytes.len() });
        }
        if let Some(directory) = self.consensus.full_disk(bytes.len()) {
            return Err(ProposeError::DiskFull(directory.display().to_string()));
        }
        // Drop the buffer's spare capacity, because the bytes stay in memory with the log.
        Ok(EncodedCommand { bytes: bytes.into_boxed_slice().into(), issued_at: envelope.issued_at })
    }

    async fn attempt_until(
        &self,
        envelope: EncodedCommand,
        deadline: Instant,
    ) -> Result<(Revision, Reply), ProposeError> {
        let mut leadership = self.consensus.leadership();
        let mut backoff = Backoff::new(RETRY_BASE, RETRY_CAP, self.consensus.entropy().clone());
        let mut failure = ProposeError::NoLeader;
        while Instant::now() < deadline {
            let leader = leadership.borrow_and_update().leader.clone();
            if let Some(leader) = leader {
                failure = match self.attempt(&leader, envelope.clone(), deadline).await {
                    Ok(answered) => return Ok(answered),
                    Err(SubmitError::Unknown) => return Err(ProposeError::Unknown),
                    Err(SubmitError::NotProposed)
                        if self.consensus.time().is_in_future(envelope.issued_at) =>
                    {
                        return Err(ProposeError::ClockSetBack);
                    }
                    Err(SubmitError::NotProposed) => ProposeError::NoLeader,
                    Err(SubmitError::Overloaded) => ProposeError::Overloaded,
                };
                debug!(leader = %leader.id, %failure, "retrying a proposal");
            }
            let pause = Instant::now() + backoff.next_delay();
            wait_for_change(&mut leadership, pause.min(deadline)).await;
        }
        Err(failure)
    }

    async fn attempt(&self, leader: &Leader, envelope: EncodedCommand, deadline: Instant) -> ProposalResult {
        self.submit(leader.id == self.consensus.id(), (envelope, None), deadline).await
    }

    async fn submit(
        &self,
        leads: bool,
        (envelope, condition): (EncodedCommand, Option<Condition>),
        deadline: Instant,
    ) -> ProposalResult {
        let submitter = if leads { self.consensus.submitter() } else { self.consensus.forwarder() };
        let admitted = submitter.try_acquire().ok_or(SubmitError::Overloaded)?;
        let span = Span::child(if leads { COMMIT_SPAN } else { "forward to leader" });
        let submitted = submitter.submit_own(envelope.bytes, envelope.issued_at, condition, admitted);
        let result = tokio::time::timeout_at(deadline, submitted).await.unwrap_or(Err(SubmitError::Unknown));
        end_span(span, &result);
        result
    }
}

/// Begins the leader's span for a forwarded command. One call forwards many, so each carries its own trace context.
pub(crate) fn forwarded_span(envelope: &[u8]) -> Option<Span> {
    let envelope = telemetry::is_exporting().then(|| Envelope::decode(envelope))?.ok()?;
    Span::begin(COMMIT_SPAN, &envelope.traceparent?)
}

pub(crate) fn end_span(span: Option<Span>, result: &ProposalResult) {
    let Some(span) = span else { return };
    match result {
        Ok((revision, Ok(_))) => span.with("revision", &revision.to_string()).end(None),
        // Conflicts and changes of leader are routine, and the caller tries again.
        Ok((_, Err(_))) => span.with("result", "rejected").end(None),
        Err(SubmitError::NotProposed) => span.with("result", "not proposed").end(None),
        Err(SubmitError::Overloaded) => span.end(Some(&ProposeError::Overloaded.to_string())),
        Err(SubmitError::Unknown) => span.end(Some(&ProposeError::Unknown.to_string())),
    }
}

/// Waits until the leadership changes, or until `until`.
async fn wait_for_change(leadership: &mut watch::Receiver<Leadership>, until: Instant) {
    let changed = async {
        if leadership.changed().await.is_err() {
            // This controller is stopping, so the leadership cannot change again.
            std::future::pending::<()>().await;
        }
    };
    // After either a change or a timeout, the caller checks the leadership again.
    drop(tokio::time::timeout_at(until, changed).await);
}

// === impl Consensus ===

impl Consensus {
    /// Returns a handle for proposing commands.
    pub fn proposer(&self) -> Proposer {
        Proposer::new(self.clone())
    }
}
