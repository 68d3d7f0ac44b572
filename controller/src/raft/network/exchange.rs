//! Open calls with many messages: the other side answers each in the order in which they come.
//!
//! A call of its own costs more than a small message does. So a controller keeps a few open to every other one, and sends a
//! message on one where nothing waits for an answer. Any other message, and any that gets no answer there, goes as a call of
//! its own.

use std::sync::Arc;

use berth_proto::peer::v1::RaftMessage;
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status, Streaming};

use super::super::ControllerId;
use super::super::peers::{PeerClient, request_for};
use super::pending::Call;

/// The open calls to one controller. Clones are the same.
#[derive(Clone, Default)]
pub(super) struct Exchange(Arc<Mutex<Calls>>);

#[derive(Default)]
pub(super) struct Calls {
    free: Vec<Open>,
    /// How many are used, or being opened.
    taken: usize,
    /// The other side runs an earlier release, which has no such calls.
    is_unknown: bool,
}

struct Open {
    questions: mpsc::Sender<RaftMessage>,
    answers: Streaming<RaftMessage>,
}

/// The right to use one call.
struct Turn(Arc<Mutex<Calls>>);

/// One for log entries, one for what asks whether somebody still leads.
const CALLS: usize = 2;

// === impl Exchange ===

impl Exchange {
    /// Sends a message to its `target`, and gives its answer.
    pub(super) fn ask(&self, mut client: PeerClient, target: ControllerId, payload: Vec<u8>) -> Call {
        let message = RaftMessage { payload };
        let (taken, calls) = (self.take(), Arc::clone(&self.0));
        async move {
            if let Some((turn, open)) = taken
                && let Some(answer) = turn.ask(open, &mut client, target, &message).await
            {
                return Ok(Response::new(answer));
            }
            let answered = client.append_entries(request_for(target, message)).await;
            if answered.is_err() {
                // It may run another release when it answers again.
                calls.lock().is_unknown = false;
            }
            answered
        }
        .boxed()
    }

    /// An open call where nothing waits, or the right to open one.
    fn take(&self) -> Option<(Turn, Option<Open>)> {
        let mut calls = self.0.lock();
        if calls.is_unknown || calls.taken == CALLS {
            return None;
        }
        calls.taken += 1;
        Some((Turn(Arc::clone(&self.0)), calls.free.pop()))
    }
}

// === impl Turn ===

impl Turn {
    /// The answer, if there is one this way.
    async fn ask(
        self,
        open: Option<Open>,
        client: &mut PeerClient,
        target: ControllerId,
        message: &RaftMessage,
    ) -> Option<RaftMessage> {
        let mut open = match open {
            Some(open) => open,
            None => match Open::begin(client, target).await {
                Ok(open) => open,
                Err(status) => {
                    self.0.lock().is_unknown = status.code() == Code::Unimplemented;
                    return None;
                }
            },
        };
        open.questions.send(message.clone()).await.ok()?;
        let answer = open.answers.message().await.ok()??;
        self.0.lock().free.push(open);
        Some(answer)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.lock().taken -= 1;
    }
}

// === impl Open ===

impl Open {
    async fn begin(client: &mut PeerClient, target: ControllerId) -> Result<Self, Status> {
        let (questions, asked) = mpsc::channel(1);
        let answers = client.exchange_appends(request_for(target, ReceiverStream::new(asked))).await?;
        Ok(Self { questions, answers: answers.into_inner() })
    }
}
