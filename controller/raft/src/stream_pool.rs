//! Long-lived bidirectional streams for the frequent calls between controllers. The peer responds to the messages of a
//! stream in order.
//!
//! A unary RPC costs more than a small message does. So a controller keeps a few streams open to a peer, and sends a
//! message on an idle one. The message is sent as a unary RPC if all streams are busy, or if its stream fails and the
//! message is safe to repeat.

use std::sync::Arc;

use berth_process::token;
use berth_proto::peer::v1::{
    ProposeRequest, ProposeResponse, RaftMessage, ReadIndexRequest, ReadIndexResponse,
};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor as _;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::ControllerId;
use crate::leadership::Leader;
use crate::limits::FORWARDS_IN_FLIGHT;
use crate::peers::{PeerClient, Peers, had_no_effect, request_for};

type Call<'a, T> = BoxFuture<'a, Result<Response<T>, Status>>;
type Messages<M> = Request<ReceiverStream<M>>;

/// A request that has both a unary and a streaming RPC.
pub(super) trait Message: Clone + Default + Send + Sync + 'static {
    type Response: Send + 'static;
    /// The most streams to one peer.
    const STREAMS: usize;
    /// Whether the peer may receive the message twice.
    const IS_IDEMPOTENT: bool;

    fn call(client: &mut PeerClient, request: Request<Self>) -> Call<'_, Self::Response>;
    fn open(client: &mut PeerClient, messages: Messages<Self>) -> Call<'_, Streaming<Self::Response>>;
}

/// The streams to one controller. Clones share the pool.
#[derive(Clone, Default)]
pub(super) struct StreamPool<M: Message>(Arc<Mutex<PoolState<M>>>);

/// The streams to whichever controller leads.
#[derive(Default)]
pub(super) struct LeaderStreams<M: Message>(Mutex<(Option<Route>, StreamPool<M>)>);

/// The leader that streams were opened to, and the token that they were opened with.
type Route = (Leader, Option<AsciiMetadataValue>);

#[derive(Default)]
struct PoolState<M: Message> {
    free: Vec<Stream<M>>,
    /// The number of streams that are in use or being opened.
    taken: usize,
    /// Whether the peer runs an older Berth release that lacks the streaming RPC.
    is_unsupported: bool,
}

struct Stream<M: Message> {
    requests: mpsc::Sender<M>,
    responses: Streaming<M::Response>,
}

/// A permit to use one stream of the pool.
struct StreamPermit<M: Message>(Arc<Mutex<PoolState<M>>>);

// === impl StreamPool ===

impl<M: Message> StreamPool<M> {
    /// Sends a message to `target`, on a stream if possible, and returns the future of its response.
    pub(super) fn send(
        &self,
        mut client: PeerClient,
        target: ControllerId,
        message: M,
    ) -> Call<'static, M::Response> {
        let (permit, pool) = (self.take(), Arc::clone(&self.0));
        async move {
            if let Some(permit) = permit {
                match permit.send(&mut client, target, &message).await {
                    Err(status) if status.code() == Code::Unimplemented => pool.lock().is_unsupported = true,
                    Err(status) if M::IS_IDEMPOTENT || had_no_effect(&status) => {}
                    answered => return answered.map(Response::new),
                }
            }
            let answered = M::call(&mut client, request_for(target, message)).await;
            if answered.is_err() {
                // The peer may be restarting with another release, so try the streaming RPC again on the next call.
                pool.lock().is_unsupported = false;
            }
            answered
        }
        .boxed()
    }

    /// Returns `None` if all streams are busy or the peer does not support streaming.
    fn take(&self) -> Option<StreamPermit<M>> {
        let mut pool = self.0.lock();
        if pool.is_unsupported || pool.taken == M::STREAMS {
            return None;
        }
        pool.taken += 1;
        Some(StreamPermit(Arc::clone(&self.0)))
    }
}

// === impl LeaderStreams ===

impl<M: Message> LeaderStreams<M> {
    /// Sends a message on a stream that has this controller's current token. The leader checks a stream's token for each
    /// message, so it rejects a retired key or a wrong clock just as in a unary call.
    pub(super) fn send(&self, peers: &Peers, leader: &Leader, message: M) -> Call<'static, M::Response> {
        let signed = peers.signer().clone().call(Request::new(())).ok();
        let token = signed.and_then(|mut request| request.metadata_mut().remove(token::METADATA));
        let (route, mut current) = (Some((leader.clone(), token)), self.0.lock());
        if current.0 != route {
            *current = (route, StreamPool::default());
        }
        current.1.send(peers.client(&leader.address), leader.id, message)
    }
}

// === impl StreamPermit ===

impl<M: Message> StreamPermit<M> {
    /// Sends a message on an idle stream, or else on a new one.
    async fn send(
        self,
        client: &mut PeerClient,
        target: ControllerId,
        message: &M,
    ) -> Result<M::Response, Status> {
        let idle = self.0.lock().free.pop();
        let mut stream = match idle.and_then(|stream| stream.send_if_open(message)) {
            Some(stream) => stream,
            None => Stream::begin(client, target, message.clone()).await?,
        };
        let response = stream.responses.message().await?;
        let response = response.ok_or_else(|| Status::unavailable("the stream ended without a response"))?;
        self.0.lock().free.push(stream);
        Ok(response)
    }
}

impl<M: Message> Drop for StreamPermit<M> {
    fn drop(&mut self) {
        self.0.lock().taken -= 1;
    }
}

// === impl Stream ===

impl<M: Message> Stream<M> {
    /// Opens a stream and sends `first` without waiting for the peer. On a slow link, a heartbeat that waited would time
    /// out before it was sent.
    async fn begin(client: &mut PeerClient, target: ControllerId, first: M) -> Result<Self, Status> {
        let (requests, requested) = mpsc::channel(1);
        requests.try_send(first).expect("a new channel has room for one message");
        let answers = M::open(client, request_for(target, ReceiverStream::new(requested))).await?;
        Ok(Self { requests, responses: answers.into_inner() })
    }

    /// Sends nothing on a stream that has ended while it was idle, because the outcome would be unknown.
    fn send_if_open(mut self, message: &M) -> Option<Self> {
        let is_open = self.responses.message().now_or_never().is_none();
        (is_open && self.requests.try_send(message.clone()).is_ok()).then_some(self)
    }
}

// === impl Message ===

impl Message for RaftMessage {
    type Response = Self;
    /// One for log entries, and one for leadership confirmations.
    const STREAMS: usize = 2;
    const IS_IDEMPOTENT: bool = true;

    fn call(client: &mut PeerClient, request: Request<Self>) -> Call<'_, Self> {
        client.append_entries(request).boxed()
    }

    fn open(client: &mut PeerClient, messages: Messages<Self>) -> Call<'_, Streaming<Self>> {
        client.exchange_appends(messages).boxed()
    }
}

impl Message for ProposeRequest {
    type Response = ProposeResponse;
    const STREAMS: usize = FORWARDS_IN_FLIGHT;
    const IS_IDEMPOTENT: bool = false;

    fn call(client: &mut PeerClient, request: Request<Self>) -> Call<'_, ProposeResponse> {
        client.propose(request).boxed()
    }

    fn open(client: &mut PeerClient, messages: Messages<Self>) -> Call<'_, Streaming<ProposeResponse>> {
        client.exchange_proposals(messages).boxed()
    }
}

impl Message for ReadIndexRequest {
    type Response = ReadIndexResponse;
    const STREAMS: usize = 1;
    const IS_IDEMPOTENT: bool = true;

    fn call(client: &mut PeerClient, request: Request<Self>) -> Call<'_, ReadIndexResponse> {
        client.read_index(request).boxed()
    }

    fn open(client: &mut PeerClient, messages: Messages<Self>) -> Call<'_, Streaming<ReadIndexResponse>> {
        client.exchange_read_indexes(messages).boxed()
    }
}
