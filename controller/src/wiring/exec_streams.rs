//! Opens exec streams into containers from any controller, by relaying through the controller that has the agent's
//! session.
//!
//! All other controllers are queried at once, and the first that reports the session is used. Only that query may be
//! repeated: the exec stream itself is opened once, on a dedicated connection.

use berth_proto::agent::v1 as agent;
use berth_proto::peer::v1 as peer;
use berth_proto::peer::v1::open_conduit_request::Message;
use berth_raft::client_connection::{self, ClientConnection};
use berth_raft::unavailable::Unavailable;
use berth_raft::{Consensus, PeerClient};
use berth_types::core::id::InstanceId;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesUnordered, StreamExt};
use futures::{FutureExt, SinkExt};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, async_trait};

use super::{PEER_TIMEOUT, unavailable};
use crate::api;
use crate::session::Sessions;

/// Opens exec streams into containers through whichever controller has the agent's session.
pub(crate) struct ExecStreamRouter {
    /// The agent sessions on this controller.
    pub(crate) sessions: Sessions,
    /// Used to find and call the other controllers.
    pub(crate) consensus: Consensus,
}

// === impl ExecStreamRouter ===

impl ExecStreamRouter {
    /// Returns the address of another controller that has the session of the instance's agent.
    async fn find_session_peer(&self, instance: InstanceId) -> Option<String> {
        let request = peer::HasSessionRequest { container_instance_id: instance.to_string() };
        self.find_peer(|mut client| {
            let request = request.clone();
            async move { Ok(client.has_session(request).await?.into_inner().has_session) }.boxed()
        })
        .await
    }

    /// Returns the address of another controller that has the data channel of a Session Manager plugin session.
    async fn find_channel_peer(&self, session_id: &str) -> Option<String> {
        let request = peer::HasChannelRequest { session_id: session_id.to_owned() };
        self.find_peer(|mut client| {
            let request = request.clone();
            async move { Ok(client.has_channel(request).await?.into_inner().has_channel) }.boxed()
        })
        .await
    }

    /// Calls `is_it` on all other controllers at once, and returns the address of the first that responds with `true`.
    async fn find_peer(
        &self,
        is_it: impl Fn(PeerClient) -> BoxFuture<'static, Result<bool, Status>>,
    ) -> Option<String> {
        let mut requested: FuturesUnordered<_> = self
            .others()
            .map(|address| {
                let response = timeout(PEER_TIMEOUT, is_it(self.consensus.peer_at(&address)));
                async move { matches!(response.await, Ok(Ok(true))).then_some(address) }
            })
            .collect();
        while let Some(response) = requested.next().await {
            if response.is_some() {
                return response;
            }
        }
        None
    }

    fn others(&self) -> impl Iterator<Item = String> {
        let own = self.consensus.id();
        self.consensus
            .members()
            .into_iter()
            .filter(move |member| member.id != own)
            .map(|member| member.address)
    }
}

#[async_trait]
impl api::ExecStreamSource for ExecStreamRouter {
    async fn open(
        &self,
        instance: InstanceId,
        request: agent::OpenConduit,
        input: mpsc::Receiver<agent::ConduitInput>,
    ) -> Result<BoxStream<'static, Result<agent::ConduitOutput, Status>>, Unavailable> {
        if self.sessions.exec_streams().is_agent_connected(instance) {
            return self.sessions.exec_streams().open(instance, request, input).map_err(unavailable);
        }
        let nobody = || Unavailable("the task's agent is not connected to any controller".into());
        let address = self.find_session_peer(instance).await.ok_or_else(nobody)?;
        let start =
            peer::OpenConduitStart { container_instance_id: instance.to_string(), open: Some(request) };
        let message = |message| peer::OpenConduitRequest { message: Some(message) };
        let inputs = ReceiverStream::new(input).map(move |input| message(Message::Input(input)));
        let requests = stream::iter([message(Message::Start(start))]).chain(inputs);
        let outputs = self.consensus.dedicated_peer(&address).open_conduit(requests).await;
        Ok(outputs.map_err(|status| unavailable(status.message()))?.into_inner().boxed())
    }

    async fn terminate(&self, request_id: &str) -> bool {
        let is_here = self.sessions.exec_streams().end(request_id);
        let mut requested: FuturesUnordered<_> = self
            .others()
            .map(|address| async move {
                let request = peer::EndConduitRequest { request_id: request_id.to_owned() };
                let mut client = self.consensus.peer_at(&address);
                let response = timeout(PEER_TIMEOUT, client.end_conduit(request)).await;
                response.is_ok_and(|response| response.is_ok_and(|response| response.into_inner().ended))
            })
            .collect();
        let mut has_ended = is_here;
        while let Some(ended) = requested.next().await {
            has_ended |= ended;
        }
        has_ended
    }

    async fn has_channel(&self, session_id: &str) -> bool {
        self.find_channel_peer(session_id).await.is_some()
    }

    async fn resume_channel(&self, session_id: &str, line: ClientConnection) -> bool {
        let Some(address) = self.find_channel_peer(session_id).await else { return false };
        let (frames, sink) = line.into_relay();
        let mut sink = std::pin::pin!(sink);
        let first = peer::ChannelFrame { session_id: session_id.to_owned(), frame: None };
        let frames = stream::iter([first]).chain(frames);
        let Ok(responses) = self.consensus.dedicated_peer(&address).resume_channel(frames).await else {
            return false;
        };
        let mut responses = responses.into_inner();
        while let Ok(Some(response)) = responses.message().await {
            let Some(frame) = client_connection::from_message(response) else { continue };
            if sink.send(frame).await.is_err() {
                break;
            }
        }
        // The client may have disconnected already.
        let _ = sink.close().await;
        true
    }
}
