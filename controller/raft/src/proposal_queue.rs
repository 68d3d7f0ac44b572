//! Batches proposals into log entries on the leader.
//!
//! An entry costs far more than a command in it. So proposals that arrive while entries are in flight are batched into
//! the next entry. A lone command is sent immediately, and under load more commands share one sync on each disk.
//! Commands keep their order of arrival.
//!
//! [`crate::forward`] uses the same batching for a follower's calls to the leader.

use std::sync::Arc;

use berth_state::command::Reply;
use berth_types::core::id::Revision;
use berth_types::core::time::Timestamp;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::Raft;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tracing::debug;

use crate::TypeConfig;
use crate::limits::{ENTRIES_IN_FLIGHT, ENTRY_BYTES, ENTRY_COMMANDS, PROPOSALS_IN_FLIGHT};
use crate::proposal::Proposal;
use crate::time::ClusterTime;
use crate::write_condition::{Condition, LeaderStatus};

/// The sending side of the proposal queue. Clones share the queue.
#[derive(Clone)]
pub(crate) struct Submitter {
    submissions: mpsc::UnboundedSender<Submission>,
    admission: Arc<Semaphore>,
}

/// A queued command, and the channel on which its outcome is reported.
pub(super) struct Submission {
    envelope: Bytes,
    condition: Option<Condition>,
    source: Source,
    result_sender: oneshot::Sender<ProposalResult>,
    /// The permit that counts this proposal as in flight. It is released only when the outcome is known, even if the
    /// proposer has stopped waiting.
    _permit: SubmitPermit,
}

/// Which controller issued a command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The proposal came from this controller, at the given time.
    Local(Timestamp),
    /// The proposal came from a follower, which waits for the result.
    Follower,
}

/// A permit to submit one proposal.
pub(crate) struct SubmitPermit(
    #[expect(dead_code, reason = "the permit is held until it is dropped")] OwnedSemaphorePermit,
);

/// The reason why a proposal has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SubmitError {
    /// The command is not in any log and never will be, so it is safe to retry.
    NotProposed,
    /// The command was not proposed, because too many proposals are in flight. It is safe to retry.
    Overloaded,
    /// The command may be in a log. It may have been applied, be applied later, or never be applied.
    Unknown,
}

/// The revision and the reply of an applied command, or the reason why there is no result.
pub(crate) type ProposalResult = Result<(Revision, Reply), SubmitError>;

/// The receiving side of the proposal queue.
pub(super) type Submissions = mpsc::UnboundedReceiver<Submission>;

/// The limits for batching proposals.
#[derive(Clone, Copy, Debug)]
pub(super) struct BatchLimits {
    /// The maximum number of batches in flight.
    pub(super) in_flight: usize,
    /// The maximum number of commands in one batch.
    pub(super) commands: usize,
}

/// The batching limits for the leader's log entries.
const ENTRIES: BatchLimits = BatchLimits { in_flight: ENTRIES_IN_FLIGHT, commands: ENTRY_COMMANDS };

/// Creates the semaphore that limits the proposals in flight on one controller.
pub(super) fn admission() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(PROPOSALS_IN_FLIGHT))
}

/// Creates a proposal queue whose submitter takes its permits from `admission`.
pub(super) fn channel(admission: Arc<Semaphore>) -> (Submitter, Submissions) {
    // The channel is effectively bounded, because every submission holds an admission permit.
    let (submissions, receiver) = mpsc::unbounded_channel();
    (Submitter { submissions, admission }, receiver)
}

/// Batches submitted commands into log entries until the last [`Submitter`] is dropped.
pub(super) async fn run(
    raft: Raft<TypeConfig>,
    leader_status: LeaderStatus,
    time: ClusterTime,
    submissions: Submissions,
) {
    run_batcher(submissions, ENTRIES, &time, |batch| write(&raft, &leader_status, batch)).await;
}

/// Groups queued submissions into batches and passes them to `send`, with a limited number of batches in flight.
pub(super) async fn run_batcher<F>(
    mut submissions: Submissions,
    batch_limits: BatchLimits,
    time: &ClusterTime,
    send: impl Fn(Vec<Submission>) -> F,
) where
    F: Future<Output = ()>,
{
    let mut in_flight = FuturesUnordered::new();
    let mut carried = None;
    loop {
        tokio::select! {
            biased;
            // Cancel-safe: a future that is not ready stays in the set.
            Some(()) = in_flight.next() => {}
            // Cancel-safe: `next` removes a submission from the queue only when it returns it.
            first = next(&mut carried, &mut submissions), if in_flight.len() < batch_limits.in_flight => match first {
                Some(first) => {
                    // This loop wakes as soon as the first command is submitted. Yield, so that other ready Tokio tasks
                    // can add commands to the same batch.
                    tokio::task::yield_now().await;
                    let (mut batch, beyond) = fill_batch(first, &mut submissions, batch_limits.commands);
                    carried = beyond;
                    reject_future_commands(&mut batch, time);
                    if !batch.is_empty() {
                        in_flight.push(send(batch));
                    }
                }
                None => break,
            },
        }
    }
    while in_flight.next().await.is_some() {}
}

async fn next(carried: &mut Option<Submission>, submissions: &mut Submissions) -> Option<Submission> {
    match carried.take() {
        Some(carried) => Some(carried),
        None => submissions.recv().await,
    }
}

/// Fills one batch, starting with `first`, and also returns the submission that did not fit. A large command is alone
/// in its batch. Submissions whose proposer has stopped waiting are dropped, which is safe because the proposer was
/// told that the outcome is unknown.
fn fill_batch(
    first: Submission,
    submissions: &mut Submissions,
    commands: usize,
) -> (Vec<Submission>, Option<Submission>) {
    let mut bytes = first.envelope.len();
    let mut batch = vec![first];
    while batch.len() < commands {
        let Ok(next) = submissions.try_recv() else { break };
        if next.result_sender.is_closed() {
            continue;
        }
        if bytes + next.envelope.len() > ENTRY_BYTES {
            return (batch, Some(next));
        }
        bytes += next.envelope.len();
        batch.push(next);
    }
    (batch, None)
}

/// Fails the commands that this controller issued before its clock was set back. This is checked as a batch leaves the
/// queue, because a command can wait there for seconds behind a call to an unresponsive leader.
fn reject_future_commands(batch: &mut Vec<Submission>, time: &ClusterTime) {
    let is_in_future = |submission: &mut Submission| match submission.source {
        Source::Local(issued_at) => time.is_in_future(issued_at),
        Source::Follower => false,
    };
    reject_all(batch.extract_if(.., is_in_future).collect(), SubmitError::NotProposed);
}

/// Writes a batch as one log entry, and sends each proposer its result.
async fn write(raft: &Raft<TypeConfig>, leader_status: &LeaderStatus, mut batch: Vec<Submission>) {
    // There must be no await between checking the commands' preconditions and `client_write`. Otherwise this controller
    // could lose its leadership and win a later term before openraft receives the entry.
    let is_outdated =
        |submission: &mut Submission| submission.condition.is_some_and(|it| !leader_status.accepts(it));
    reject_all(batch.extract_if(.., is_outdated).collect(), SubmitError::NotProposed);
    if batch.is_empty() {
        return;
    }
    let proposal = Proposal::new(envelopes(&batch));
    let accepted = proposal.accepted();
    match raft.client_write(proposal).await {
        Ok(written) => {
            let revision = written.log_id.index;
            complete_each(batch, written.data.0.into_iter().map(|reply| Ok((revision, reply))));
        }
        Err(error) => {
            let refusal = if accepted.get() { SubmitError::Unknown } else { SubmitError::NotProposed };
            debug!(%error, ?refusal, "cannot write a log entry");
            reject_all(batch, refusal);
        }
    }
}

/// Returns the encoded commands of a batch.
pub(super) fn envelopes(batch: &[Submission]) -> Vec<Bytes> {
    batch.iter().map(|submission| submission.envelope.clone()).collect()
}

/// Encodes each command's precondition as a number, for forwarding to the leader. 0 means no precondition.
pub(super) fn terms(batch: &[Submission]) -> Vec<u64> {
    batch.iter().map(|submission| submission.condition.map_or(0, Condition::to_wire)).collect()
}

/// Sends each submitted command's result to its proposer, in batch order. If a command has no result, its proposer sees
/// an unknown outcome.
pub(super) fn complete_each(batch: Vec<Submission>, responses: impl IntoIterator<Item = ProposalResult>) {
    for (submission, response) in batch.into_iter().zip(responses) {
        // The proposer may have stopped waiting.
        drop(submission.result_sender.send(response));
    }
}

/// Fails every submission of a batch with the same error.
pub(super) fn reject_all(batch: Vec<Submission>, rejection: SubmitError) {
    complete_each(batch, std::iter::repeat(Err(rejection)));
}

// === impl Submitter ===

impl Submitter {
    /// Takes a permit for one proposal. Returns `None` if too many are already in flight.
    pub(crate) fn try_acquire(&self) -> Option<SubmitPermit> {
        Arc::clone(&self.admission).try_acquire_owned().ok().map(SubmitPermit)
    }

    /// Returns the number of proposals in flight.
    pub(crate) fn in_flight(&self) -> usize {
        PROPOSALS_IN_FLIGHT.saturating_sub(self.admission.available_permits())
    }

    /// Proposes a command that a follower has forwarded. `condition` encodes the term or revision that the command
    /// requires. Dropping the future leaves the outcome unknown.
    pub(super) async fn submit(
        &self,
        envelope: Bytes,
        condition: Option<u64>,
        submit_permit: SubmitPermit,
    ) -> ProposalResult {
        self.send(envelope, condition.map(Condition::from_wire), Source::Follower, submit_permit).await
    }

    /// Proposes a command that originates on this controller. Dropping the future leaves the outcome unknown.
    pub(crate) async fn submit_own(
        &self,
        envelope: Bytes,
        issued_at: Timestamp,
        condition: Option<Condition>,
        submit_permit: SubmitPermit,
    ) -> ProposalResult {
        self.send(envelope, condition, Source::Local(issued_at), submit_permit).await
    }

    async fn send(
        &self,
        envelope: Bytes,
        condition: Option<Condition>,
        source: Source,
        submit_permit: SubmitPermit,
    ) -> ProposalResult {
        let (result_sender, answered) = oneshot::channel();
        let submission = Submission { envelope, condition, source, result_sender, _permit: submit_permit };
        self.submissions.send(submission).map_err(|_stopped| SubmitError::NotProposed)?;
        // The batching task responds to every submission that it takes. If the task has ended, it is unknown whether it
        // proposed this one.
        answered.await.unwrap_or(Err(SubmitError::Unknown))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn submit(submitter: &Submitter, bytes: usize) -> oneshot::Receiver<ProposalResult> {
        let (result_sender, answered) = oneshot::channel();
        let admitted = submitter.try_acquire().unwrap();
        let envelope = vec![0; bytes].into();
        submitter
            .submissions
            .send(Submission {
                envelope,
                condition: None,
                source: Source::Follower,
                result_sender,
                _permit: admitted,
            })
            .ok()
            .unwrap();
        answered
    }

    fn sizes(batch: &[Submission]) -> Vec<usize> {
        batch.iter().map(|submission| submission.envelope.len()).collect()
    }

    #[test]
    fn a_batch_takes_queued_commands_in_order_up_to_its_size_limit() {
        let (submitter, mut submissions) = channel(admission());
        let _waiting = [1, 2, ENTRY_BYTES - 3, 4].map(|bytes| submit(&submitter, bytes));
        let first = submissions.try_recv().unwrap();
        let (batch, beyond) = fill_batch(first, &mut submissions, ENTRY_COMMANDS);
        assert_eq!(sizes(&batch), [1, 2, ENTRY_BYTES - 3]);
        assert_eq!(beyond.map(|beyond| beyond.envelope.len()), Some(4));
    }

    #[test]
    fn an_entry_holds_a_bounded_number_of_commands() {
        let (submitter, mut submissions) = channel(admission());
        let _waiting: Vec<_> = (0..9).map(|_| submit(&submitter, 1)).collect();
        let first = submissions.try_recv().unwrap();
        let (batch, beyond) = fill_batch(first, &mut submissions, 7);
        assert_eq!((batch.len(), beyond.is_none()), (7, true));
    }

    #[test]
    fn abandoned_submissions_are_left_out_of_the_batch() {
        let (submitter, mut submissions) = channel(admission());
        let _first = submit(&submitter, 1);
        drop(submit(&submitter, 2));
        let _third = submit(&submitter, 3);
        let first = submissions.try_recv().unwrap();
        assert_eq!(sizes(&fill_batch(first, &mut submissions, 9).0), [1, 3]);
    }

    #[tokio::test]
    async fn batches_in_flight_are_bounded_and_the_rest_is_queued() {
        let (submitter, submissions) = channel(admission());
        let waiting: Vec<_> = (0..10).map(|_| submit(&submitter, 1)).collect();
        drop(submitter);
        let sizes = parking_lot::Mutex::new(Vec::new());
        let time = ClusterTime::new(berth_process::clock::Clock::simulated(0), crate::feed::channel().1);
        run_batcher(submissions, BatchLimits { in_flight: 2, commands: 4 }, &time, async |batch| {
            sizes.lock().push(batch.len());
            tokio::task::yield_now().await;
            reject_all(batch, SubmitError::NotProposed);
        })
        .await;
        assert_eq!(sizes.into_inner(), [4, 4, 2]);
        for answered in waiting {
            assert_eq!(answered.await, Ok(Err(SubmitError::NotProposed)));
        }
    }

    #[test]
    fn proposals_in_flight_are_bounded() {
        let (submitter, _submissions) = channel(admission());
        let admitted: Vec<_> = (0..PROPOSALS_IN_FLIGHT).map(|_| submitter.try_acquire().unwrap()).collect();
        assert!(submitter.try_acquire().is_none());
        assert_eq!(submitter.in_flight(), PROPOSALS_IN_FLIGHT);
        drop(admitted);
        assert!(submitter.try_acquire().is_some());
    }
}
