//! A fake controller that tests drive step by step, and an in-process network.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use berth_process::net::{BoxedIo, Connector, Listen, serve};
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::agents_server::{Agents, AgentsServer};
use futures::{FutureExt as _, Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// An in-process network that maps addresses to listeners.
#[derive(Clone, Default)]
pub(crate) struct Network {
    listeners: Arc<Mutex<HashMap<String, mpsc::Sender<BoxedIo>>>>,
}

struct Listener(mpsc::Receiver<BoxedIo>);

/// A scripted controller. Each incoming session waits until the test accepts or rejects it.
pub(crate) struct Controller {
    sessions: tokio::sync::Mutex<mpsc::Receiver<PendingSession>>,
    chunks: tokio::sync::Mutex<mpsc::Receiver<wire::LogChunk>>,
    exec_outputs: tokio::sync::Mutex<mpsc::Receiver<wire::ConduitOutput>>,
}

struct PendingSession {
    inbound: Streaming<wire::AgentMessage>,
    response_tx:
        tokio::sync::oneshot::Sender<Result<mpsc::Receiver<Result<wire::ControllerMessage, Status>>, Status>>,
}

/// The controller's side of an open session.
pub(crate) struct Peer {
    inbound: Streaming<wire::AgentMessage>,
    sender: mpsc::Sender<Result<wire::ControllerMessage, Status>>,
}

struct Service {
    sessions: mpsc::Sender<PendingSession>,
    chunks: mpsc::Sender<wire::LogChunk>,
    exec_outputs: mpsc::Sender<wire::ConduitOutput>,
}

impl Network {
    pub(crate) fn connector(&self) -> Connector {
        let network = self.clone();
        Connector::custom(Arc::new(move |address| {
            let listener = network.listeners.lock().get(&address).cloned();
            async move {
                let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
                let (ours, theirs) = tokio::io::duplex(1 << 16);
                listener.ok_or_else(refused)?.send(Box::new(theirs)).await.map_err(|_| refused())?;
                Ok(Box::new(ours) as BoxedIo)
            }
            .boxed()
        }))
    }

    /// Accepts connections to this address but never answers, as long as the result exists.
    pub(crate) fn freeze(&self, address: &str) -> mpsc::Receiver<BoxedIo> {
        let (connections, unanswered) = mpsc::channel(16);
        self.listeners.lock().insert(address.to_owned(), connections);
        unanswered
    }

    /// Makes new connections to this address fail.
    pub(crate) fn cut(&self, address: &str) {
        self.listeners.lock().remove(address);
    }
}

impl Listen for Listener {
    async fn accept(&mut self) -> io::Result<(BoxedIo, SocketAddr)> {
        match self.0.recv().await {
            Some(io) => Ok((io, SocketAddr::from(([127, 0, 0, 1], 1)))),
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(SocketAddr::from(([127, 0, 0, 1], 1)))
    }
}

impl Controller {
    pub(crate) fn start(network: &Network, address: &str, shutdown: &Shutdown) -> Self {
        let (connections, listener) = mpsc::channel(16);
        network.listeners.lock().insert(address.to_owned(), connections);
        let (sessions, waiting) = mpsc::channel(16);
        let (chunks, pushed) = mpsc::channel(16);
        let (exec_outputs, opened) = mpsc::channel(16);
        let service = Service { sessions, chunks, exec_outputs };
        let routes = tonic::service::Routes::new(AgentsServer::new(service));
        let scope = shutdown.clone();
        shutdown.spawn("controller", OnError::Log, async move {
            serve(routes, Listener(listener), None, &scope).await
        });
        Self { sessions: waiting.into(), chunks: pushed.into(), exec_outputs: opened.into() }
    }

    /// Accepts the next session and sends it a welcome.
    pub(crate) async fn welcome(&self) -> (Peer, wire::Hello) {
        let mut waiting =
            self.sessions.lock().await.recv().await.expect("the controller's server is running");
        let Some(wire::agent_message::Message::Hello(hello)) = waiting
            .inbound
            .message()
            .await
            .expect("the agent's first message is readable")
            .and_then(|first| first.message)
        else {
            panic!("not a hello");
        };
        let (sender, receiver) = mpsc::channel(16);
        waiting.response_tx.send(Ok(receiver)).expect("the agent is waiting for the response");
        let peer = Peer { inbound: waiting.inbound, sender };
        peer.send(wire::controller_message::Message::Welcome(wire::Welcome {
            controller_id: "c".to_owned(),
            container_instance_arn: "arn".to_owned(),
            stale_reports: Default::default(),
            heartbeat_interval_ms: 1_000,
        }))
        .await;
        (peer, hello)
    }

    /// Rejects the next session with this status.
    pub(crate) async fn reject(&self, status: Status) {
        let waiting = self.sessions.lock().await.recv().await.expect("the controller's server is running");
        assert!(waiting.response_tx.send(Err(status)).is_ok(), "the agent waits");
    }

    /// Returns the next log chunk that the agent pushed.
    pub(crate) async fn chunk(&self) -> wire::LogChunk {
        self.chunks.lock().await.recv().await.expect("the controller's server is running")
    }

    /// Returns the agent's next message on any exec stream.
    pub(crate) async fn output(&self) -> wire::ConduitOutput {
        self.exec_outputs.lock().await.recv().await.expect("the controller's server is running")
    }
}

impl Peer {
    pub(crate) async fn send(&self, message: wire::controller_message::Message) {
        let message = wire::ControllerMessage { message: Some(message) };
        self.sender.send(Ok(message)).await.expect("the agent is connected");
    }

    pub(crate) async fn receive(&mut self) -> Option<wire::agent_message::Message> {
        self.inbound.message().await.ok().flatten().and_then(|message| message.message)
    }
}

impl Agents for Service {
    type SessionStream = Pin<Box<dyn Stream<Item = Result<wire::ControllerMessage, Status>> + Send>>;

    async fn session(
        &self,
        request: Request<Streaming<wire::AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        assert!(request.metadata().contains_key("authorization"), "every request is signed");
        let (response_tx, answered) = tokio::sync::oneshot::channel();
        let waiting = PendingSession { inbound: request.into_inner(), response_tx };
        self.sessions.send(waiting).await.map_err(|_| Status::unavailable("the test is over"))?;
        let receiver = answered.await.map_err(|_| Status::unavailable("the test is over"))??;
        Ok(Response::new(ReceiverStream::new(receiver).boxed()))
    }

    type PushConduitStream = Pin<Box<dyn Stream<Item = Result<wire::ConduitInput, Status>> + Send>>;

    /// Forwards the agent's output to the test, and sends no input.
    async fn push_conduit(
        &self,
        request: Request<Streaming<wire::ConduitOutput>>,
    ) -> Result<Response<Self::PushConduitStream>, Status> {
        let taken = self.exec_outputs.clone();
        let inputs = request.into_inner().filter_map(move |output| {
            let taken = taken.clone();
            async move {
                if let Ok(output) = output {
                    let _ = taken.send(output).await;
                }
                None
            }
        });
        Ok(Response::new(inputs.boxed()))
    }

    async fn push_logs(
        &self,
        request: Request<Streaming<wire::LogChunk>>,
    ) -> Result<Response<wire::PushLogsResponse>, Status> {
        let mut chunks = request.into_inner();
        while let Some(chunk) = chunks.message().await? {
            let _ = self.chunks.send(chunk).await;
        }
        Ok(Response::new(wire::PushLogsResponse {}))
    }
}
