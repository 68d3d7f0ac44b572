//! The server side of AWS's session-manager-plugin: one WebSocket, the data channel, for each session that
//! ExecuteCommand or StartSession created.
//!
//! The plugin first sends a token that records what it may do, so any controller can accept it. A session runs on the
//! controller that the plugin connected to first. After a lost connection, the plugin can reconnect to any controller,
//! which relays its frames to the session.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::ws::{Message as Frame, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse, Response};
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::admin::v1::{ConduitRequest, ConduitStart};
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::{Command, ConduitTarget, Dial};
use futures::FutureExt;
use http::request::Parts as Head;
use tokio::sync::{Semaphore, mpsc};
use tonic::service::Routes;
use tonic::transport::server::TcpConnectInfo;
use tracing::debug;

mod content;
mod message;
mod ports;
mod sequence;
mod session;
mod smux;

use berth_raft::client_connection::ClientConnection;

use super::exec::Opener;
use crate::api::ExecStreamSource;
use crate::api::auth::grant::{Grant, GrantedCommand, GrantedPort, Sessions};
use crate::api::auth::{Authenticator, Principal};
use crate::api::authorization::GrantedBy;
use crate::config::region::{Regions, SelectedRegion};
use crate::limits::{EXEC_CHUNKS_IN_FLIGHT, OPENING_CHANNELS};
use content::{HandshakeRequest, Opening};
use session::{OpenFuture, Session};

/// The URL path of a session's data channel.
pub(super) const PATH: &str = "/v1/data-channel/{session_id}";

/// How long a client may take to send its token.
const OPENING_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum size of a frame from a client. The plugin sends about 1 KiB at a time.
const FRAME_BYTES: usize = 64 << 10;

/// Serves the Session Manager data channels of one controller.
pub(super) struct Channels {
    parts: Parts,
    opening: Semaphore,
}

/// The dependencies of [`Channels`].
pub(super) struct Parts {
    pub(super) routes: Routes,
    pub(super) authenticator: Arc<Authenticator>,
    pub(super) sessions: Sessions,
    pub(super) exec_streams: Arc<dyn ExecStreamSource>,
    pub(super) trail: crate::api::audit::Trail,
    pub(super) regions: Regions,
    pub(super) clock: Clock,
    pub(super) entropy: Entropy,
    pub(super) shutdown: Shutdown,
}

// === impl Channels ===

impl Channels {
    pub(super) fn new(parts: Parts) -> Self {
        Self { parts, opening: Semaphore::new(OPENING_CHANNELS) }
    }

    /// Verifies a new WebSocket's token, and then starts its session, resumes it, or relays it to another controller.
    async fn begin(self: Arc<Self>, mut socket: WebSocket, session_id: String, head: Head) {
        let Ok(_opening) = self.opening.try_acquire() else { return };
        let opening = tokio::time::timeout(OPENING_TIMEOUT, read_opening(&mut socket)).await;
        let Ok(Some(opening)) = opening else { return };
        let granted = self.parts.authenticator.verify_grant(&opening.token_value, self.parts.clock.unix_ms());
        let Some((granted, principal)) = granted.filter(|(granted, _)| granted.session_id == session_id)
        else {
            debug!(session = session_id, "rejected a data channel: invalid token");
            self.parts.trail.invalid_session_token(head.extensions.get());
            return;
        };
        match self.parts.sessions.resume(&session_id, ClientConnection::from_socket(socket)).await {
            Ok(()) => {}
            Err(line) if granted.command.is_some() || granted.port.is_some() => {
                let principal = principal.with_origin(&head.extensions).with_headers(&head.headers);
                self.run(line, granted, principal, head.extensions.get().cloned());
            }
            Err(line) => self.relay(line, session_id),
        }
    }

    /// Relays a reconnecting client to the controller that runs its session.
    fn relay(&self, client_connection: ClientConnection, session_id: String) {
        let (exec_streams, token) =
            (Arc::clone(&self.parts.exec_streams), self.parts.shutdown.token().clone());
        self.parts.shutdown.spawn("data channel", OnError::Log, async move {
            let passed = exec_streams.resume_channel(&session_id, client_connection);
            if token.run_until_cancelled(passed).await == Some(false) {
                debug!(session = session_id, "cannot resume a data channel: the session has ended");
            }
            Ok::<(), Infallible>(())
        });
    }

    fn run(
        &self,
        client_connection: ClientConnection,
        grant: Grant,
        principal: Principal,
        from: Option<TcpConnectInfo>,
    ) {
        let id = grant.session_id.clone();
        let Some(registration) = self.parts.sessions.register(&id) else { return };
        let (inputs, requests) = mpsc::channel(EXEC_CHUNKS_IN_FLIGHT);
        let (region, granted_by) = (self.region(&grant), grant.action.clone().map(GrantedBy));
        let opener = Opener { routes: self.parts.routes.clone(), region, principal, granted_by, from };
        let (handshake, open) = open(grant, opener, requests);
        let (clock, entropy) = (self.parts.clock.clone(), self.parts.entropy.clone());
        let session = Session { registration, handshake, inputs, clock, entropy };
        let token = self.parts.shutdown.token().clone();
        self.parts.shutdown.spawn("data channel", OnError::Log, async move {
            token.run_until_cancelled(session.run(client_connection, open)).await;
            Ok::<(), Infallible>(())
        });
    }

    fn region(&self, grant: &Grant) -> SelectedRegion {
        let region = grant.region.as_deref().and_then(|region| self.parts.regions.choose(region));
        region.unwrap_or_default()
    }
}

/// Returns the handshake request for the command or port that the session's token grants, and a future that opens that
/// command or port.
fn open(
    grant: Grant,
    opener: Opener,
    requests: mpsc::Receiver<ConduitRequest>,
) -> (HandshakeRequest, OpenFuture) {
    let session_id = grant.session_id;
    let Some(port) = grant.port else {
        let GrantedCommand { cluster, task, container, arguments } = grant.command.unwrap_or_default();
        let target = Target::Command(Command { arguments, tty: true, size: None });
        let open = opener.open_stream(start((cluster, task, container), target, session_id), requests);
        return (HandshakeRequest::terminal(), open);
    };
    let handshake = HandshakeRequest::port(&port);
    let GrantedPort { cluster, task, container, host, port, is_single, .. } = port;
    let place = (cluster, task, container);
    let target = Target::Dial(Dial { port: port.into(), host });
    if is_single {
        return (handshake, opener.open_stream(start(place, target, session_id), requests));
    }
    let dial: ports::Dial = Box::new(move |number, requests| {
        opener.open_stream(start(place.clone(), target.clone(), format!("{session_id}-{number}")), requests)
    });
    (handshake, std::future::ready(Ok(ports::multiplex(dial, requests))).boxed())
}

fn start(
    (cluster, task, container): (String, String, String),
    target: Target,
    session_id: String,
) -> ConduitStart {
    let target = Some(ConduitTarget { target: Some(target) });
    ConduitStart { cluster, task, container, target, force: false, session_id }
}

/// Upgrades a request to the WebSocket of a data channel.
pub(super) async fn connect(
    State(channels): State<Arc<Channels>>,
    Path(session_id): Path<String>,
    upgrade: WebSocketUpgrade,
    request: Request,
) -> Response {
    let (head, _) = request.into_parts();
    let upgrade = upgrade.max_message_size(FRAME_BYTES).max_frame_size(FRAME_BYTES);
    upgrade.on_upgrade(move |socket| channels.begin(socket, session_id, head)).into_response()
}

/// Reads the client's first text frame, which contains its token.
async fn read_opening(socket: &mut WebSocket) -> Option<Opening> {
    loop {
        match socket.recv().await?.ok()? {
            Frame::Text(text) => return serde_json::from_str(text.as_str()).ok(),
            // A plugin that reconnects can resend input before its token. It repeats that until it is acknowledged.
            Frame::Binary(_) | Frame::Ping(_) | Frame::Pong(_) => {}
            Frame::Close(_) => return None,
        }
    }
}
