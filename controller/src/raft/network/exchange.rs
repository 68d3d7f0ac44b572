//! Long-lived bidirectional streams for AppendEntries messages. The peer responds to the messages of a stream in order.
//!
//! A unary RPC costs more than a small message does. So a controller keeps a few streams open to each peer, and sends a
//! message on an idle one. If all streams are busy, or the stream fails, the message is sent as a unary RPC.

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

/// The pool of AppendEntries streams to one controller. Clones share the pool.
#[derive(Clone, Default)]
pub(super) struct Exchange(Arc<Mutex<Calls>>);

#[derive(Default)]
pub(super) struct Calls {
    free: Vec<Open>,
    /// The number of streams that are in use or being opened.
    taken: usize,
    /// Whether the peer runs an older Berth release that does not support AppendEntries streams.
    is_unknown: bool,
}

struct Open {
    questions: mpsc::Sender<RaftMessage>,
    answers: Streaming<RaftMessage>,
}

/// A permit to use one stream of the pool.
struct Turn(Arc<Mutex<Calls>>);

/// The number of streams per peer: one for log entries, and one for leadership confirmations.
const CALLS: usize = 2;

// === impl Exchange ===

impl Exchange {
    /// Sends an AppendEntries message to `target`, on a stream if possible, and returns the future of its response.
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
                // The peer may be restarting with another release, so try the streaming RPC again on the next call.
                calls.lock().is_unknown = false;
            }
            answered
        }
        .boxed()
    }

    /// Takes a permit for one call to the peer, along with an idle gRPC stream if there is one. Returns `None` if all
    /// streams are busy or the peer does not support streaming.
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
    /// Sends a message on the stream, opening it if needed. Returns the response, or `None` if the stream fails.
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
