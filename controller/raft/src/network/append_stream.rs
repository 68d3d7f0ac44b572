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

use super::pending::Call;
use crate::ControllerId;
use crate::peers::{PeerClient, request_for};

/// The pool of AppendEntries streams to one controller. Clones share the pool.
#[derive(Clone, Default)]
pub(super) struct AppendStreamPool(Arc<Mutex<PoolState>>);

#[derive(Default)]
pub(super) struct PoolState {
    free: Vec<AppendStream>,
    /// The number of streams that are in use or being opened.
    taken: usize,
    /// Whether the peer runs an older Berth release that does not support AppendEntries streams.
    is_unsupported: bool,
}

struct AppendStream {
    requests: mpsc::Sender<RaftMessage>,
    responses: Streaming<RaftMessage>,
}

/// A permit to use one stream of the pool.
struct StreamPermit(Arc<Mutex<PoolState>>);

/// The number of streams per peer: one for log entries, and one for leadership confirmations.
const STREAMS_PER_PEER: usize = 2;

// === impl AppendStreamPool ===

impl AppendStreamPool {
    /// Sends an AppendEntries message to `target`, on a stream if possible, and returns the future of its response.
    pub(super) fn send(&self, mut client: PeerClient, target: ControllerId, payload: Vec<u8>) -> Call {
        let message = RaftMessage { payload };
        let (taken, calls) = (self.take(), Arc::clone(&self.0));
        async move {
            if let Some((turn, open)) = taken
                && let Some(response) = turn.send(open, &mut client, target, &message).await
            {
                return Ok(Response::new(response));
            }
            let answered = client.append_entries(request_for(target, message)).await;
            if answered.is_err() {
                // The peer may be restarting with another release, so try the streaming RPC again on the next call.
                calls.lock().is_unsupported = false;
            }
            answered
        }
        .boxed()
    }

    /// Takes a permit for one call to the peer, along with an idle gRPC stream if there is one. Returns `None` if all
    /// streams are busy or the peer does not support streaming.
    fn take(&self) -> Option<(StreamPermit, Option<AppendStream>)> {
        let mut calls = self.0.lock();
        if calls.is_unsupported || calls.taken == STREAMS_PER_PEER {
            return None;
        }
        calls.taken += 1;
        Some((StreamPermit(Arc::clone(&self.0)), calls.free.pop()))
    }
}

// === impl StreamPermit ===

impl StreamPermit {
    /// Sends a message on the stream, opening it if needed. Returns the response, or `None` if the stream fails.
    async fn send(
        self,
        open: Option<AppendStream>,
        client: &mut PeerClient,
        target: ControllerId,
        message: &RaftMessage,
    ) -> Option<RaftMessage> {
        let mut open = match open {
            Some(open) => {
                open.requests.send(message.clone()).await.ok()?;
                open
            }
            None => match AppendStream::begin(client, target, message.clone()).await {
                Ok(open) => open,
                Err(status) => {
                    self.0.lock().is_unsupported = status.code() == Code::Unimplemented;
                    return None;
                }
            },
        };
        let response = open.responses.message().await.ok()??;
        self.0.lock().free.push(open);
        Some(response)
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.0.lock().taken -= 1;
    }
}

// === impl AppendStream ===

impl AppendStream {
    /// Opens a stream and sends `first` without waiting for the peer. On a slow link, a heartbeat that waited would time
    /// out before it was sent.
    async fn begin(
        client: &mut PeerClient,
        target: ControllerId,
        first: RaftMessage,
    ) -> Result<Self, Status> {
        let (requests, requested) = mpsc::channel(1);
        requests.try_send(first).expect("a new channel has room for one message");
        let answers = client.exchange_appends(request_for(target, ReceiverStream::new(requested))).await?;
        Ok(Self { requests, responses: answers.into_inner() })
    }
}
