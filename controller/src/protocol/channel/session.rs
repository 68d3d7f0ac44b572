//! One Session Manager session. It connects a command in a container to a client, which may lose its WebSocket and
//! reconnect.
//!
//! ```text
//!   handshake request ►  ◄ response   handshake complete ►   then output ► and input ◄, both in sequence
//! ```
//!
//! In-order input is acknowledged only after the exec stream has accepted it, and the command's output is not read
//! while the send window is full. Neither side can therefore make the session's buffers grow without bound.

use std::time::Duration;

use axum::extract::ws::Message as Frame;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_proto::admin::v1::{ConduitRequest, conduit_request};
use berth_proto::agent::v1::conduit_input::Input;
use berth_proto::agent::v1::{ConduitInput, ConduitOutput, TerminalSize};
use berth_raft::client_connection::ClientConnection;
use berth_raft::sessions::Outputs;
use bytes::Bytes;
use futures::StreamExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tracing::debug;

use super::content::{
    Acknowledgement, Closed, HandshakeComplete, HandshakeRequest, HandshakeResponse, Size, json,
};
use super::message::{Kind, Message, payload};
use super::sequence::{Arrival, ReceiveWindow, SendWindow};
use crate::api::auth::grant::SessionRegistration;
use crate::api::edge::RequestId;

/// The maximum payload of one output message, which is how much the client reads at a time.
const PAYLOAD_BYTES: usize = 4 << 10;
/// How long a disconnected client may take to reconnect.
const RESUME_WITHIN: Duration = Duration::from_secs(60);
/// How long the client may take to respond to the handshake, to accept a frame, or to acknowledge the final output.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between pings. A connection that receives nothing for `IDLE_TIMEOUT` is considered lost.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The flag with which a client requests the termination of its session.
const TERMINATE: u32 = 2;

/// A future that opens the exec stream. It is awaited once the handshake has succeeded.
pub(super) type OpenFuture = futures::future::BoxFuture<'static, Result<Outputs, Status>>;

/// A session whose client has connected, ready to run.
pub(super) struct Session {
    /// The session's registration on this controller.
    pub(super) registration: SessionRegistration,
    /// The handshake request to send to the client.
    pub(super) handshake: HandshakeRequest,
    /// The command's input. It is closed when the session ends.
    pub(super) inputs: mpsc::Sender<ConduitRequest>,
    pub(super) clock: Clock,
    pub(super) entropy: Entropy,
}

/// The state of the session's client connection.
struct Client {
    connection: Option<ClientConnection>,
    /// When the client connected or, if `line` is `None`, when it disconnected.
    since: Instant,
    last_received_at: Instant,
    pinged_at: Instant,
}

/// The lifecycle stage of a session.
enum Stage {
    /// Waiting for the client's response to the handshake, which was sent at this time.
    Handshake(Instant),
    Running(Outputs),
    /// The session is ending. Holds the reason and the time when it began to end. The reason is sent once the client
    /// has acknowledged all output.
    Ending(String, Instant),
}

struct RunningSession {
    session: Session,
    client: Client,
    stage: Stage,
    open: Option<OpenFuture>,
    outgoing: SendWindow,
    incoming: ReceiveWindow,
    /// Command output that has not been sent to the client yet.
    pending_output: Bytes,
}

/// An event that wakes the session's loop.
enum Event {
    Frame(Option<Result<Frame, axum::Error>>),
    Reconnected(ClientConnection),
    Output(Option<Result<ConduitOutput, Status>>),
    Terminated,
    /// The command's input channel has space again.
    InputReady,
    Timer,
}

// === impl Session ===

impl Session {
    /// Runs the session until the command ends, or the client disconnects and does not reconnect.
    pub(super) async fn run(self, line: ClientConnection, open_future: OpenFuture) {
        let now = Instant::now();
        let client = Client { connection: Some(line), since: now, last_received_at: now, pinged_at: now };
        let mut running = RunningSession {
            session: self,
            client,
            stage: Stage::Handshake(now),
            open: Some(open_future),
            outgoing: SendWindow::default(),
            incoming: ReceiveWindow::default(),
            pending_output: Bytes::new(),
        };
        let handshake = json(&running.session.handshake);
        running.send_sequenced(payload::HANDSHAKE_REQUEST, handshake).await;
        while running.step().await {}
    }
}

// === impl Client ===

impl Client {
    async fn send(&mut self, bytes: Bytes) {
        self.send_frame(Frame::Binary(bytes)).await;
    }

    /// Sends a frame. If that fails or times out, the connection is considered lost.
    async fn send_frame(&mut self, frame: Frame) {
        let Some(line) = &mut self.connection else { return };
        if !matches!(timeout(CLIENT_TIMEOUT, line.send(frame)).await, Ok(Ok(()))) {
            self.disconnect();
        }
    }

    fn disconnect(&mut self) {
        self.connection = None;
        self.since = Instant::now();
    }

    fn reconnect(&mut self, line: ClientConnection) {
        let now = Instant::now();
        *self = Self { connection: Some(line), since: now, last_received_at: now, pinged_at: now };
    }

    async fn recv(&mut self) -> Option<Result<Frame, axum::Error>> {
        match &mut self.connection {
            Some(line) => line.recv().await,
            None => std::future::pending().await,
        }
    }

    /// Returns the time of the next ping or, while disconnected, the deadline for reconnecting.
    fn due(&self) -> Instant {
        if self.connection.is_some() { self.pinged_at + PING_INTERVAL } else { self.since + RESUME_WITHIN }
    }
}

// === impl Running ===

impl RunningSession {
    /// Waits for the next event and handles it. Returns whether the session continues.
    async fn step(&mut self) -> bool {
        let due = self.due();
        // If the next message in sequence is still buffered, it is waiting for space in the command's input channel.
        let has_waiting = self.incoming.next_buffered().is_some();
        let may_print = self.outgoing.has_room() && self.pending_output.is_empty();
        let event = tokio::select! {
            // Cancel-safe: a partly read frame stays buffered in the connection.
            frame = self.client.recv() => Event::Frame(frame),
            // Cancel-safe: a connection that was not taken stays in the channel.
            Some(line) = self.session.registration.reconnects.recv() => Event::Reconnected(line),
            // Cancel-safe: a message that is half-read stays in the stream's buffer.
            output = next_output(&mut self.stage), if may_print => Event::Output(output),
            // Cancel-safe: any capacity that was reserved in the channel is released.
            _ = self.session.inputs.reserve(), if has_waiting => Event::InputReady,
            // Cancel-safe: a cancellation token stays cancelled.
            () = self.session.registration.end.cancelled(), if !matches!(self.stage, Stage::Ending(..)) => Event::Terminated,
            // Cancel-safe: the deadline is recomputed from stored times.
            () = tokio::time::sleep_until(due) => Event::Timer,
        };
        match event {
            Event::Frame(Some(Ok(frame))) => self.on_frame(frame).await,
            Event::Frame(_) => self.client.disconnect(),
            Event::Reconnected(line) => {
                self.client.reconnect(line);
                for bytes in self.outgoing.resend_all() {
                    self.client.send(bytes).await;
                }
            }
            Event::Output(output) => self.on_output(output),
            Event::InputReady => self.drain_buffered().await,
            Event::Terminated => self.end("The session was terminated."),
            Event::Timer => {
                if !self.on_timer().await {
                    return false;
                }
            }
        }
        self.flush_output().await;
        !self.is_over().await
    }

    /// Returns the earliest deadline of the session's timers.
    fn due(&self) -> Instant {
        let timeout = match &self.stage {
            Stage::Handshake(since) | Stage::Ending(_, since) => Some(*since + CLIENT_TIMEOUT),
            Stage::Running(_) => None,
        };
        // While the client is disconnected, only the deadline for reconnecting applies.
        let is_connected = self.client.connection.is_some();
        let moments = [timeout, self.outgoing.resend_at()].into_iter().flatten().filter(|_| is_connected);
        moments.fold(self.client.due(), Instant::min)
    }

    /// Handles expired timers: pings, resends and timeouts. Returns whether the session continues.
    async fn on_timer(&mut self) -> bool {
        let now = Instant::now();
        if self.client.connection.is_none() {
            return now < self.client.since + RESUME_WITHIN;
        }
        if now >= self.client.last_received_at + IDLE_TIMEOUT {
            self.client.disconnect();
            return true;
        }
        if now >= self.client.pinged_at + PING_INTERVAL {
            self.client.pinged_at = now;
            self.client.send_frame(Frame::Ping(Bytes::new())).await;
        }
        if self.outgoing.resend_at().is_some_and(|at| at <= now)
            && let Some(bytes) = self.outgoing.resend()
        {
            self.client.send(bytes).await;
        }
        if let Stage::Handshake(since) = &self.stage
            && now >= *since + CLIENT_TIMEOUT
        {
            self.end("The client did not respond to the handshake.");
        }
        true
    }

    async fn on_frame(&mut self, frame: Frame) {
        self.client.last_received_at = Instant::now();
        let bytes = match frame {
            Frame::Binary(bytes) => bytes,
            Frame::Close(_) => return self.client.disconnect(),
            Frame::Text(_) | Frame::Ping(_) | Frame::Pong(_) => return,
        };
        match Message::decode(bytes) {
            Ok(message) => self.receive(message).await,
            // A malformed message is not acknowledged, so the client resends it.
            Err(error) => {
                debug!(session = self.session.registration.id, %error, "invalid message on a data channel")
            }
        }
    }

    async fn receive(&mut self, message: Message) {
        match message.kind {
            Kind::Acknowledge => {
                if let Ok(content) = serde_json::from_slice::<Acknowledgement>(&message.payload) {
                    self.outgoing.acknowledge(content.acknowledged_message_sequence_number);
                }
            }
            Kind::Input => match self.incoming.classify(&message) {
                Arrival::Next => {
                    // Acknowledge the handshake response before sending HandshakeComplete. Once the plugin receives
                    // HandshakeComplete it sets up port forwarding, and it stops reading permanently if anything
                    // arrives during that setup.
                    let is_handshake = message.payload_type == payload::HANDSHAKE_RESPONSE;
                    if is_handshake {
                        self.acknowledge(&message).await;
                    }
                    if !self.try_consume(&message).await {
                        return;
                    }
                    if !is_handshake {
                        self.acknowledge(&message).await;
                    }
                    self.drain_buffered().await;
                }
                Arrival::DuplicateOrBuffered => self.acknowledge(&message).await,
                Arrival::Dropped => {}
            },
            Kind::Output | Kind::Closed | Kind::Other => {}
        }
    }

    /// Processes buffered messages in sequence while the command's input has space. They are already acknowledged, so
    /// the client will not resend them.
    async fn drain_buffered(&mut self) {
        while let Some(early) = self.incoming.next_buffered() {
            if !self.try_consume(&early).await {
                break;
            }
        }
    }

    /// Processes the next message in sequence. Returns false if the command's input channel is full.
    async fn try_consume(&mut self, message: &Message) -> bool {
        let content = &message.payload;
        let is_taken = match message.payload_type {
            payload::OUTPUT => self.forward_input(Input::Bytes(content.to_vec())),
            payload::SIZE => match serde_json::from_slice::<Size>(content) {
                Ok(size) => {
                    self.forward_input(Input::Size(TerminalSize { columns: size.cols, rows: size.rows }))
                }
                Err(_) => true,
            },
            payload::HANDSHAKE_RESPONSE => {
                self.complete_handshake(content).await;
                true
            }
            payload::FLAG => {
                if content.as_ref() == TERMINATE.to_be_bytes() {
                    self.end("");
                }
                true
            }
            _ => true,
        };
        if is_taken {
            self.incoming.advance();
        }
        is_taken
    }

    /// Forwards input to the command. Returns false only if the channel is full: input for a closed channel is dropped.
    fn forward_input(&self, input: Input) -> bool {
        let message = conduit_request::Message::Input(ConduitInput { input: Some(input) });
        let sent = self.session.inputs.try_send(ConduitRequest { message: Some(message) });
        !matches!(sent, Err(mpsc::error::TrySendError::Full(_)))
    }

    /// Handles the client's handshake response: opens the exec stream, or ends the session if the client reports a
    /// failure.
    async fn complete_handshake(&mut self, content: &[u8]) {
        let Stage::Handshake(since) = &self.stage else { return };
        let elapsed = since.elapsed();
        let response = serde_json::from_slice::<HandshakeResponse>(content);
        let failure = response.as_ref().ok().and_then(HandshakeResponse::failure).map(str::to_owned);
        if let Some(failure) = failure {
            return self.end(format!("The client handshake failed: {failure}."));
        }
        self.send_sequenced(payload::HANDSHAKE_COMPLETE, json(&HandshakeComplete::after(elapsed))).await;
        let Some(open) = self.open.take() else { return };
        match open.await {
            Ok(outputs) => self.stage = Stage::Running(outputs),
            Err(status) => self.end(status.message()),
        }
    }

    /// Buffers the command's output, or ends the session if the exec stream has ended.
    fn on_output(&mut self, output: Option<Result<ConduitOutput, Status>>) {
        match output {
            Some(Ok(output)) if !output.error.is_empty() => self.end(output.error),
            Some(Ok(output)) if output.exit_code.is_some() => self.end(""),
            Some(Ok(output)) => self.pending_output = output.bytes.into(),
            Some(Err(status)) => self.end(status.message()),
            None => self.end("The connection to the task's agent was lost."),
        }
    }

    async fn flush_output(&mut self) {
        while !self.pending_output.is_empty() && self.outgoing.has_room() {
            let piece = self.pending_output.split_to(self.pending_output.len().min(PAYLOAD_BYTES));
            self.send_sequenced(payload::OUTPUT, piece).await;
        }
    }

    fn end(&mut self, reason: impl Into<String>) {
        if !matches!(self.stage, Stage::Ending(..)) {
            self.stage = Stage::Ending(reason.into(), Instant::now());
        }
    }

    /// Closes an ending session once the client has acknowledged all output, or after a timeout. Returns whether it was
    /// closed.
    async fn is_over(&mut self) -> bool {
        let Stage::Ending(reason, since) = &self.stage else { return false };
        let has_all = self.pending_output.is_empty() && self.outgoing.is_empty();
        if !has_all && since.elapsed() < CLIENT_TIMEOUT {
            return false;
        }
        let id = RequestId::new(self.session.entropy.u128());
        let content = Closed {
            message_id: id.to_string(),
            created_date: self.session.clock.unix_ms().to_string(),
            destination_id: &self.session.registration.id,
            session_id: &self.session.registration.id,
            message_type: Kind::Closed.name(),
            schema_version: 1,
            output: reason,
        };
        let closed = self.message(Kind::Closed, 0, (0, json(&content)));
        self.client.send(closed).await;
        self.client.send_frame(Frame::Close(None)).await;
        true
    }

    /// Sends a sequenced message, and retains it until it is acknowledged.
    async fn send_sequenced(&mut self, payload_type: u32, content: Bytes) {
        let bytes = self.message(Kind::Output, self.outgoing.next(), (payload_type, content));
        self.outgoing.push(bytes.clone());
        self.client.send(bytes).await;
    }

    async fn acknowledge(&mut self, message: &Message) {
        let content = json(&Acknowledgement::of(message));
        let bytes = self.message(Kind::Acknowledge, 0, (0, content));
        self.client.send(bytes).await;
    }

    fn message(&self, kind: Kind, sequence: i64, (payload_type, payload): (u32, Bytes)) -> Bytes {
        let id = self.session.entropy.u128();
        Message { kind, sequence, flags: 0, id, payload_type, payload }.encode(self.session.clock.unix_ms())
    }
}

async fn next_output(stage: &mut Stage) -> Option<Result<ConduitOutput, Status>> {
    match stage {
        Stage::Running(outputs) => outputs.next().await,
        Stage::Handshake(_) | Stage::Ending(..) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
