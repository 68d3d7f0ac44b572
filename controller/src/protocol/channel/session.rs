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
use super::sequence::{Arrival, Incoming, Outgoing};
use crate::api::auth::grant::Held;
use crate::api::edge::RequestId;
use crate::conduit::Outputs;
use crate::line::Line;

/// The maximum payload of one output message, which is how much the client reads at a time.
const PAYLOAD_BYTES: usize = 4 << 10;
/// How long a disconnected client may take to reconnect.
const RESUME_WITHIN: Duration = Duration::from_secs(60);
/// How long the client may take to respond to the handshake, to accept a frame, or to acknowledge the final output.
const PATIENCE: Duration = Duration::from_secs(30);
/// The interval between pings. A connection that receives nothing for `SILENT_FOR` is considered lost.
const PING_EVERY: Duration = Duration::from_secs(20);
const SILENT_FOR: Duration = Duration::from_secs(60);
/// The flag with which a client requests the termination of its session.
const TERMINATE: u32 = 2;

/// A future that opens the exec stream. It is awaited once the handshake has succeeded.
pub(super) type Open = futures::future::BoxFuture<'static, Result<Outputs, Status>>;

/// A session whose client has connected, ready to run.
pub(super) struct Session {
    /// The session's registration on this controller.
    pub(super) held: Held,
    /// The handshake request to send to the client.
    pub(super) handshake: HandshakeRequest,
    /// The command's input. It is closed when the session ends.
    pub(super) inputs: mpsc::Sender<ConduitRequest>,
    pub(super) clock: Clock,
    pub(super) entropy: Entropy,
}

/// The state of the session's client connection.
struct Client {
    line: Option<Line>,
    /// When the client connected or, if `line` is `None`, when it disconnected.
    since: Instant,
    heard_at: Instant,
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

struct Running {
    session: Session,
    client: Client,
    stage: Stage,
    open: Option<Open>,
    outgoing: Outgoing,
    incoming: Incoming,
    /// Command output that has not been sent to the client yet.
    printed: Bytes,
}

/// An event that wakes the session's loop.
enum Event {
    Frame(Option<Result<Frame, axum::Error>>),
    Return(Line),
    Output(Option<Result<ConduitOutput, Status>>),
    Terminated,
    /// The command's input channel has space again.
    Room,
    Time,
}

// === impl Session ===

impl Session {
    /// Runs the session until the command ends, or the client disconnects and does not reconnect.
    pub(super) async fn run(self, line: Line, open: Open) {
        let now = Instant::now();
        let client = Client { line: Some(line), since: now, heard_at: now, pinged_at: now };
        let mut running = Running {
            session: self,
            client,
            stage: Stage::Handshake(now),
            open: Some(open),
            outgoing: Outgoing::default(),
            incoming: Incoming::default(),
            printed: Bytes::new(),
        };
        let handshake = json(&running.session.handshake);
        running.say(payload::HANDSHAKE_REQUEST, handshake).await;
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
        let Some(line) = &mut self.line else { return };
        if !matches!(timeout(PATIENCE, line.send(frame)).await, Ok(Ok(()))) {
            self.lose();
        }
    }

    fn lose(&mut self) {
        self.line = None;
        self.since = Instant::now();
    }

    fn meet(&mut self, line: Line) {
        let now = Instant::now();
        *self = Self { line: Some(line), since: now, heard_at: now, pinged_at: now };
    }

    async fn recv(&mut self) -> Option<Result<Frame, axum::Error>> {
        match &mut self.line {
            Some(line) => line.recv().await,
            None => std::future::pending().await,
        }
    }

    /// Returns the time of the next ping or, while disconnected, the deadline for reconnecting.
    fn due(&self) -> Instant {
        if self.line.is_some() { self.pinged_at + PING_EVERY } else { self.since + RESUME_WITHIN }
    }
}

// === impl Running ===

impl Running {
    /// Waits for the next event and handles it. Returns whether the session continues.
    async fn step(&mut self) -> bool {
        let due = self.due();
        // The next message is still buffered if the command's input channel was full.
        let has_waiting = self.incoming.waiting().is_some();
        let may_print = self.outgoing.has_room() && self.printed.is_empty();
        let event = tokio::select! {
            // Cancel-safe: a partly read frame stays buffered in the connection.
            frame = self.client.recv() => Event::Frame(frame),
            // Cancel-safe: a connection that was not taken stays in the channel.
            Some(line) = self.session.held.returns.recv() => Event::Return(line),
            // Cancel-safe: a message that is half-read stays in the stream's buffer.
            output = printed(&mut self.stage), if may_print => Event::Output(output),
            // Cancel-safe: any capacity that was reserved in the channel is released.
            _ = self.session.inputs.reserve(), if has_waiting => Event::Room,
            // Cancel-safe: a cancellation token stays cancelled.
            () = self.session.held.end.cancelled(), if !matches!(self.stage, Stage::Ending(..)) => Event::Terminated,
            // Cancel-safe: the deadline is recomputed from stored times.
            () = tokio::time::sleep_until(due) => Event::Time,
        };
        match event {
            Event::Frame(Some(Ok(frame))) => self.hear(frame).await,
            Event::Frame(_) => self.client.lose(),
            Event::Return(line) => {
                self.client.meet(line);
                for bytes in self.outgoing.resend_all() {
                    self.client.send(bytes).await;
                }
            }
            Event::Output(output) => self.print(output),
            Event::Room => self.take_waiting().await,
            Event::Terminated => self.end("The session was terminated."),
            Event::Time => {
                if !self.look_after().await {
                    return false;
                }
            }
        }
        self.send_printed().await;
        !self.is_over().await
    }

    /// Returns the earliest deadline of the session's timers.
    fn due(&self) -> Instant {
        let patience = match &self.stage {
            Stage::Handshake(since) | Stage::Ending(_, since) => Some(*since + PATIENCE),
            Stage::Running(_) => None,
        };
        // While the client is disconnected, only the deadline for reconnecting applies.
        let is_connected = self.client.line.is_some();
        let moments = [patience, self.outgoing.resend_at()].into_iter().flatten().filter(|_| is_connected);
        moments.fold(self.client.due(), Instant::min)
    }

    /// Handles expired timers: pings, resends and timeouts. Returns whether the session continues.
    async fn look_after(&mut self) -> bool {
        let now = Instant::now();
        if self.client.line.is_none() {
            return now < self.client.since + RESUME_WITHIN;
        }
        if now >= self.client.heard_at + SILENT_FOR {
            self.client.lose();
            return true;
        }
        if now >= self.client.pinged_at + PING_EVERY {
            self.client.pinged_at = now;
            self.client.send_frame(Frame::Ping(Bytes::new())).await;
        }
        if self.outgoing.resend_at().is_some_and(|at| at <= now)
            && let Some(bytes) = self.outgoing.resend()
        {
            self.client.send(bytes).await;
        }
        if let Stage::Handshake(since) = &self.stage
            && now >= *since + PATIENCE
        {
            self.end("The client did not respond to the handshake.");
        }
        true
    }

    async fn hear(&mut self, frame: Frame) {
        self.client.heard_at = Instant::now();
        let bytes = match frame {
            Frame::Binary(bytes) => bytes,
            Frame::Close(_) => return self.client.lose(),
            Frame::Text(_) | Frame::Ping(_) | Frame::Pong(_) => return,
        };
        match Message::decode(bytes) {
            Ok(message) => self.receive(message).await,
            // A malformed message is not acknowledged, so the client resends it.
            Err(error) => {
                debug!(session = self.session.held.id, %error, "invalid message on a data channel")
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
            Kind::Input => match self.incoming.arrive(&message) {
                Arrival::Next => {
                    // Acknowledge the handshake response before sending HandshakeComplete. After that message the
                    // plugin sets up port forwarding, and stops reading permanently if anything arrives meanwhile.
                    let is_handshake = message.payload_type == payload::HANDSHAKE_RESPONSE;
                    if is_handshake {
                        self.acknowledge(&message).await;
                    }
                    if !self.take(&message).await {
                        return;
                    }
                    if !is_handshake {
                        self.acknowledge(&message).await;
                    }
                    self.take_waiting().await;
                }
                Arrival::Noted => self.acknowledge(&message).await,
                Arrival::Dropped => {}
            },
            Kind::Output | Kind::Closed | Kind::Other => {}
        }
    }

    /// Processes buffered messages in sequence while the command's input has space. They are already acknowledged, so
    /// the client will not resend them.
    async fn take_waiting(&mut self) {
        while let Some(early) = self.incoming.waiting() {
            if !self.take(&early).await {
                break;
            }
        }
    }

    /// Processes the next message in sequence. Returns false if the command's input channel is full.
    async fn take(&mut self, message: &Message) -> bool {
        let content = &message.payload;
        let is_taken = match message.payload_type {
            payload::OUTPUT => self.pass_on(Input::Bytes(content.to_vec())),
            payload::SIZE => match serde_json::from_slice::<Size>(content) {
                Ok(size) => self.pass_on(Input::Size(TerminalSize { columns: size.cols, rows: size.rows })),
                Err(_) => true,
            },
            payload::HANDSHAKE_RESPONSE => {
                self.shake_hands(content).await;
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
            self.incoming.took();
        }
        is_taken
    }

    /// Forwards input to the command. Returns false only if the channel is full: input for a closed channel is dropped.
    fn pass_on(&self, input: Input) -> bool {
        let message = conduit_request::Message::Input(ConduitInput { input: Some(input) });
        let sent = self.session.inputs.try_send(ConduitRequest { message: Some(message) });
        !matches!(sent, Err(mpsc::error::TrySendError::Full(_)))
    }

    /// Handles the client's handshake response: opens the exec stream, or ends the session if the client reports a
    /// failure.
    async fn shake_hands(&mut self, content: &[u8]) {
        let Stage::Handshake(since) = &self.stage else { return };
        let elapsed = since.elapsed();
        let response = serde_json::from_slice::<HandshakeResponse>(content);
        let failure = response.as_ref().ok().and_then(HandshakeResponse::failure).map(str::to_owned);
        if let Some(failure) = failure {
            return self.end(format!("The client handshake failed: {failure}."));
        }
        self.say(payload::HANDSHAKE_COMPLETE, json(&HandshakeComplete::after(elapsed))).await;
        let Some(open) = self.open.take() else { return };
        match open.await {
            Ok(outputs) => self.stage = Stage::Running(outputs),
            Err(status) => self.end(status.message()),
        }
    }

    /// Buffers the command's output, or ends the session if the exec stream has ended.
    fn print(&mut self, output: Option<Result<ConduitOutput, Status>>) {
        match output {
            Some(Ok(output)) if !output.error.is_empty() => self.end(output.error),
            Some(Ok(output)) if output.exit_code.is_some() => self.end(""),
            Some(Ok(output)) => self.printed = output.bytes.into(),
            Some(Err(status)) => self.end(status.message()),
            None => self.end("The connection to the task's agent was lost."),
        }
    }

    async fn send_printed(&mut self) {
        while !self.printed.is_empty() && self.outgoing.has_room() {
            let piece = self.printed.split_to(self.printed.len().min(PAYLOAD_BYTES));
            self.say(payload::OUTPUT, piece).await;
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
        let has_all = self.printed.is_empty() && self.outgoing.is_empty();
        if !has_all && since.elapsed() < PATIENCE {
            return false;
        }
        let id = RequestId::new(self.session.entropy.u128());
        let content = Closed {
            message_id: id.to_string(),
            created_date: self.session.clock.unix_ms().to_string(),
            destination_id: &self.session.held.id,
            session_id: &self.session.held.id,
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
    async fn say(&mut self, payload_type: u32, content: Bytes) {
        let bytes = self.message(Kind::Output, self.outgoing.next(), (payload_type, content));
        self.outgoing.keep(bytes.clone());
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

async fn printed(stage: &mut Stage) -> Option<Result<ConduitOutput, Status>> {
    match stage {
        Stage::Running(outputs) => outputs.next().await,
        Stage::Handshake(_) | Stage::Ending(..) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
