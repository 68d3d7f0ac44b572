//! Multiplexed port forwarding: many connections to one port of a container share a data channel, and each has a
//! separate exec stream.
//!
//! The session sees all connections as a single byte stream. A connection that does not read its input therefore blocks
//! the client's input to all connections. It does not block their output.

use std::collections::BTreeMap;

use berth_proto::admin::v1::{ConduitRequest, conduit_request};
use berth_proto::agent::v1::conduit_input::Input;
use berth_proto::agent::v1::{ConduitInput, ConduitOutput};
use berth_raft::sessions::Outputs;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, SelectAll, StreamExt};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::smux::{self, Frame, FrameDecoder};
use crate::limits::{CHANNEL_CONNECTIONS, EXEC_CHUNKS_IN_FLIGHT};
use crate::relay::exec_stream::error_output;

/// A function that opens the connection with the given id. It takes the connection's input, and returns its output.
pub(super) type Dial =
    Box<dyn Fn(u32, mpsc::Receiver<ConduitRequest>) -> BoxFuture<'static, Result<Outputs, Status>> + Send>;

/// One forwarded connection.
struct Connection {
    sender: mpsc::Sender<ConduitRequest>,
    /// Cancelled when the connection is dropped, which ends its output stream.
    end: CancellationToken,
}

/// A connection's id and a chunk of its output. `None` marks the end of the output.
type OutputChunk = (u32, Option<Bytes>);

struct Ports {
    dial: Dial,
    frames: FrameDecoder,
    connections: BTreeMap<u32, Connection>,
    outputs: SelectAll<BoxStream<'static, OutputChunk>>,
    /// Client data that is waiting for space in its connection's input channel.
    waiting: Option<(mpsc::Sender<ConduitRequest>, Bytes)>,
}

/// Demultiplexes the client's frames to its connections and multiplexes their output, until the client disconnects.
pub(super) fn multiplex(dial: Dial, mut requests: mpsc::Receiver<ConduitRequest>) -> Outputs {
    let joined = async_stream::stream! {
        let mut ports = Ports {
            dial,
            frames: FrameDecoder::default(),
            connections: BTreeMap::new(),
            outputs: SelectAll::new(),
            waiting: None,
        };
        loop {
            match ports.read() {
                Ok(response) if response.is_empty() => {}
                Ok(response) => yield Ok(out(response)),
                Err(error) => {
                    yield Ok(error_output(format!("{error}.")));
                    return;
                }
            }
            let response = tokio::select! {
                // Cancel-safe: a request that was not taken stays in the channel.
                request = requests.recv(), if ports.waiting.is_none() => match request {
                    Some(request) => {
                        ports.buffer_input(request);
                        continue;
                    }
                    None => return,
                },
                // Cancel-safe: the pending data is removed only after the channel has space for it.
                () = send_pending(&mut ports.waiting) => continue,
                // Cancel-safe: an output chunk that was not returned stays in its stream.
                Some(piece) = ports.outputs.next() => ports.encode_output(piece),
            };
            if !response.is_empty() {
                yield Ok(out(response));
            }
        }
    };
    joined.boxed()
}

fn out(bytes: Bytes) -> ConduitOutput {
    ConduitOutput { bytes: bytes.into(), ..ConduitOutput::default() }
}

/// Sends the pending data once its connection has space. If the connection has closed, the data is dropped.
async fn send_pending(waiting: &mut Option<(mpsc::Sender<ConduitRequest>, Bytes)>) {
    let Some((sender, bytes)) = waiting else { return std::future::pending().await };
    if let Ok(permit) = sender.reserve().await {
        let input = ConduitInput { input: Some(Input::Bytes(bytes.to_vec())) };
        permit.send(ConduitRequest { message: Some(conduit_request::Message::Input(input)) });
    }
    *waiting = None;
}

/// Waits until a connection is open, and streams its output. The stream always finishes with an end marker.
fn output_chunks(
    number: u32,
    opening: BoxFuture<'static, Result<Outputs, Status>>,
) -> BoxStream<'static, OutputChunk> {
    let pieces = async_stream::stream! {
        if let Ok(mut outputs) = opening.await {
            while let Some(Ok(output)) = outputs.next().await {
                let is_last = output.end || output.exit_code.is_some() || !output.error.is_empty();
                if !output.bytes.is_empty() {
                    yield (number, Some(Bytes::from(output.bytes)));
                }
                if is_last {
                    break;
                }
            }
        }
        yield (number, None);
    };
    pieces.boxed()
}

// === impl Ports ===

impl Ports {
    fn buffer_input(&mut self, request: ConduitRequest) {
        if let Some(conduit_request::Message::Input(ConduitInput { input: Some(Input::Bytes(bytes)) })) =
            request.message
        {
            self.frames.push(&bytes);
        }
    }

    /// Processes buffered frames until one has to wait for its connection. Returns the bytes to send to the client.
    fn read(&mut self) -> Result<Bytes, smux::InvalidFrame> {
        while self.waiting.is_none() {
            match self.frames.next()? {
                None => break,
                Some(Frame::Begin(number)) if self.connections.len() >= CHANNEL_CONNECTIONS => {
                    return Ok(smux::encode_fin(number));
                }
                Some(Frame::Begin(number)) => self.begin(number),
                Some(Frame::End(number)) => drop(self.connections.remove(&number)),
                Some(Frame::Bytes(number, bytes)) => {
                    let connection = self.connections.get(&number);
                    self.waiting = connection.map(|connection| (connection.sender.clone(), bytes));
                }
            }
        }
        Ok(Bytes::new())
    }

    fn begin(&mut self, number: u32) {
        let (sender, requests) = mpsc::channel(EXEC_CHUNKS_IN_FLIGHT);
        let end = CancellationToken::new();
        let ended = end.clone().cancelled_owned();
        self.outputs.push(output_chunks(number, (self.dial)(number, requests)).take_until(ended).boxed());
        self.connections.insert(number, Connection { sender, end });
    }

    /// Encodes a connection's output, or its end, as frames for the client.
    fn encode_output(&mut self, (number, piece): OutputChunk) -> Bytes {
        match piece {
            _ if !self.connections.contains_key(&number) => Bytes::new(),
            Some(bytes) => smux::encode_data(number, &bytes),
            None => {
                self.connections.remove(&number);
                smux::encode_fin(number)
            }
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.end.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input(bytes: Bytes) -> ConduitRequest {
        let input = ConduitInput { input: Some(Input::Bytes(bytes.into())) };
        ConduitRequest { message: Some(conduit_request::Message::Input(input)) }
    }

    fn begin(number: u32) -> Bytes {
        let mut frame = smux::encode_fin(number).to_vec();
        frame[1] = 0;
        frame.into()
    }

    /// Returns a dialler whose connections send their id, and then echo their input until they receive `bye`.
    fn echo() -> Dial {
        Box::new(|number, mut requests| {
            let outputs = async_stream::stream! {
                yield Ok(out(Bytes::from(number.to_string())));
                while let Some(request) = requests.recv().await {
                    let Some(conduit_request::Message::Input(ConduitInput { input: Some(Input::Bytes(bytes)) })) =
                        request.message
                    else {
                        continue;
                    };
                    if bytes == b"bye" {
                        break;
                    }
                    yield Ok(out(bytes.into()));
                }
                yield Ok(ConduitOutput { exit_code: Some(0), ..ConduitOutput::default() });
            };
            Box::pin(std::future::ready(Ok(outputs.boxed())))
        })
    }

    async fn next(outputs: &mut Outputs) -> Bytes {
        outputs
            .next()
            .await
            .expect("the output stream is still open")
            .expect("the output is not an error")
            .bytes
            .into()
    }

    #[tokio::test]
    async fn connections_share_a_channel_and_close_independently() {
        let (sender, requests) = mpsc::channel(16);
        let mut outputs = multiplex(echo(), requests);
        sender.send(input([begin(3), begin(5)].concat().into())).await.unwrap();
        let mut greeted = [next(&mut outputs).await, next(&mut outputs).await];
        greeted.sort();
        assert_eq!(greeted, [smux::encode_data(3, b"3"), smux::encode_data(5, b"5")]);
        sender.send(input(smux::encode_data(5, b"hello"))).await.unwrap();
        assert_eq!(next(&mut outputs).await, smux::encode_data(5, b"hello"));
        sender.send(input(smux::encode_data(5, b"bye"))).await.unwrap();
        assert_eq!(next(&mut outputs).await, smux::encode_fin(5));
        sender.send(input(smux::encode_data(3, b"still here"))).await.unwrap();
        assert_eq!(next(&mut outputs).await, smux::encode_data(3, b"still here"));
        drop(sender);
        assert!(outputs.next().await.is_none(), "it ends with its client");
    }

    #[tokio::test]
    async fn a_failed_connection_does_not_affect_the_others() {
        let (sender, requests) = mpsc::channel(16);
        let refuse: Dial = Box::new(|number, requests| match number {
            3 => Box::pin(std::future::ready(Err(Status::unavailable("nobody listens")))),
            _ => echo()(number, requests),
        });
        let mut outputs = multiplex(refuse, requests);
        sender.send(input(begin(3))).await.unwrap();
        assert_eq!(next(&mut outputs).await, smux::encode_fin(3));
        sender.send(input(begin(5))).await.unwrap();
        assert_eq!(next(&mut outputs).await, smux::encode_data(5, b"5"));
    }

    #[tokio::test]
    async fn invalid_frames_end_the_session_with_an_error() {
        let (sender, requests) = mpsc::channel(16);
        let mut outputs = multiplex(echo(), requests);
        sender.send(input(Bytes::from_static(b"GET / HTTP/1.1"))).await.unwrap();
        let last = outputs.next().await.unwrap().unwrap();
        assert!(last.error.contains("session-manager-plugin"), "{}", last.error);
        assert!(outputs.next().await.is_none());
    }

    #[tokio::test]
    async fn a_stalled_connection_does_not_block_output_of_others() {
        let (sender, requests) = mpsc::channel(16);
        // Connection 3 never reads its input, and connection 5 produces output endlessly.
        let mixed: Dial = Box::new(|number, requests| {
            let outputs: Outputs = match number {
                3 => futures::stream::pending().boxed(),
                _ => futures::stream::repeat_with(|| Ok(out(Bytes::from_static(b"x")))).boxed(),
            };
            let held = futures::stream::once(async move {
                let _requests = requests;
                std::future::pending::<Result<ConduitOutput, Status>>().await
            });
            let joined = futures::stream::select(outputs, held).boxed();
            Box::pin(std::future::ready(Ok(joined)))
        });
        let mut outputs = multiplex(mixed, requests);
        sender.send(input([begin(3), begin(5)].concat().into())).await.unwrap();
        for _ in 0..2 * EXEC_CHUNKS_IN_FLIGHT {
            if sender.try_send(input(smux::encode_data(3, b"into the void"))).is_err() {
                break;
            }
            assert_eq!(next(&mut outputs).await, smux::encode_data(5, b"x"));
        }
        for _ in 0..100 {
            assert_eq!(next(&mut outputs).await, smux::encode_data(5, b"x"));
        }
    }
}
