//! The console's terminal: runs a command in a container over a WebSocket. Input and output are binary frames, and
//! control messages are JSON.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::ws::{Message as Frame, WebSocket, WebSocketUpgrade};
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use berth_process::shutdown::OnError;
use berth_proto::admin::v1::{ConduitRequest, ConduitStart, conduit_request};
use berth_proto::agent::v1::conduit_input::Input;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::{Command, ConduitInput, ConduitTarget, TerminalSize};
use berth_raft::sessions::Outputs;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt as _, StreamExt as _};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::mpsc;
use tonic::transport::server::TcpConnectInfo;

use super::login::unauthenticated_response;
use super::{Console, origin};
use crate::api::auth::Principal;
use crate::limits::EXEC_CHUNKS_IN_FLIGHT;
use crate::protocol::exec::Opener;

/// How long the page may take to send its first message, which names the container and the command.
const OPENING_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum size of a frame from the page. Long pasted text arrives in several frames.
const FRAME_BYTES: usize = 64 << 10;

/// A JSON control message from the browser's terminal. The first message has all fields, and later ones only the
/// terminal size.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ControlMessage {
    region: String,
    cluster: String,
    task: String,
    container: String,
    command: Vec<String>,
    /// Whether to run the command even if the task was started without `enableExecuteCommand`.
    force: bool,
    columns: u32,
    rows: u32,
}

/// Upgrades a logged-in user's request to a terminal WebSocket.
pub(super) async fn connect(
    State(console): State<Arc<Console>>,
    upgrade: WebSocketUpgrade,
    request: Request,
) -> Response {
    let allowed = origin::check(request.headers()).and_then(|()| console.principal(request.headers()));
    let principal = match allowed {
        Ok(principal) => principal.with_origin(request.extensions()).with_headers(request.headers()),
        Err(fault) => return unauthenticated_response(&fault),
    };
    let from = request.extensions().get::<TcpConnectInfo>().cloned();
    let upgrade = upgrade.max_message_size(FRAME_BYTES).max_frame_size(FRAME_BYTES);
    upgrade.on_upgrade(async move |socket| console.begin(socket, principal, from)).into_response()
}

// === impl Console ===

impl Console {
    fn begin(self: Arc<Self>, socket: WebSocket, principal: Principal, from: Option<TcpConnectInfo>) {
        let token = self.shutdown.token().clone();
        self.shutdown.clone().spawn("terminal", OnError::Log, async move {
            token.run_until_cancelled(self.run(socket, principal, from)).await;
            Ok::<(), Infallible>(())
        });
    }

    async fn run(&self, socket: WebSocket, principal: Principal, from: Option<TcpConnectInfo>) {
        let (mut page, mut typed) = socket.split();
        let opening = tokio::time::timeout(OPENING_TIMEOUT, typed.next()).await;
        let Ok(Some(Ok(Frame::Text(opening)))) = opening else { return };
        let Ok(said) = serde_json::from_str::<ControlMessage>(opening.as_str()) else { return };
        let region = match self.region(Some(&said.region)) {
            Ok(region) => region,
            Err(fault) => return send_and_close(&mut page, &json!({ "error": fault.message })).await,
        };
        let (inputs, requests) = mpsc::channel(EXEC_CHUNKS_IN_FLIGHT);
        let opener = Opener { routes: self.routes.clone(), region, principal, granted_by: None, from };
        let start = said.start(format!("{:032x}", self.entropy.u128()));
        let outputs = match opener.open_stream(start, requests).await {
            Ok(outputs) => outputs,
            Err(status) => return send_and_close(&mut page, &json!({ "error": status.message() })).await,
        };
        tokio::select! {
            // Not cancel-safe, which is fine: the terminal closes when either direction ends.
            () = forward_output(outputs, &mut page) => {}
            () = forward_input(typed, inputs) => {}
        }
    }
}

// === impl ControlMessage ===

impl ControlMessage {
    fn start(self, session_id: String) -> ConduitStart {
        let size = self.size();
        let target = Target::Command(Command { arguments: self.command, tty: true, size });
        ConduitStart {
            cluster: self.cluster,
            task: self.task,
            container: self.container,
            target: Some(ConduitTarget { target: Some(target) }),
            force: self.force,
            session_id,
        }
    }

    fn size(&self) -> Option<TerminalSize> {
        (self.columns > 0 && self.rows > 0).then_some(TerminalSize { columns: self.columns, rows: self.rows })
    }
}

/// Sends the command's output to the page until the command ends.
async fn forward_output(mut outputs: Outputs, page: &mut SplitSink<WebSocket, Frame>) {
    while let Some(output) = outputs.next().await {
        let output = match output {
            Ok(output) if output.error.is_empty() => output,
            Ok(output) => return send_and_close(page, &json!({ "error": output.error })).await,
            Err(status) => return send_and_close(page, &json!({ "error": status.message() })).await,
        };
        if let Some(code) = output.exit_code {
            return send_and_close(page, &json!({ "exitCode": code })).await;
        }
        if page.send(Frame::Binary(output.bytes.into())).await.is_err() {
            return;
        }
    }
}

/// Forwards the page's input and terminal size to the command, until the page disconnects.
async fn forward_input(mut typed: SplitStream<WebSocket>, inputs: mpsc::Sender<ConduitRequest>) {
    while let Some(Ok(frame)) = typed.next().await {
        let input = match frame {
            Frame::Binary(bytes) => Input::Bytes(bytes.into()),
            Frame::Text(text) => {
                let said = serde_json::from_str::<ControlMessage>(text.as_str()).unwrap_or_default();
                let Some(size) = said.size() else { continue };
                Input::Size(size)
            }
            Frame::Ping(_) | Frame::Pong(_) => continue,
            Frame::Close(_) => return,
        };
        let message = conduit_request::Message::Input(ConduitInput { input: Some(input) });
        if inputs.send(ConduitRequest { message: Some(message) }).await.is_err() {
            // The command accepts no more input. Keep waiting, so that `show` can deliver its remaining output.
            return std::future::pending().await;
        }
    }
}

async fn send_and_close(page: &mut SplitSink<WebSocket, Frame>, document: &serde_json::Value) {
    // Sending fails only if the browser has disconnected, so ignore errors.
    let _ = page.send(Frame::Text(document.to_string().into())).await;
    let _ = page.close().await;
}
