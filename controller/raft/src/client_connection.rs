//! The connection to a Session Manager client: either its WebSocket, or the frames relayed by the controller that holds
//! the WebSocket.

use std::fmt;
use std::pin::Pin;

use axum::Error;
use axum::extract::ws::{Message as Frame, WebSocket};
use berth_proto::peer::v1 as pb;
use futures::stream::{BoxStream, Stream, StreamExt as _};
use futures::{Sink, SinkExt as _};
use pb::channel_frame::Frame as Passed;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::PollSender;

/// A bidirectional stream of WebSocket frames to a Session Manager client. Dropping it closes the connection.
pub struct ClientConnection {
    frames: BoxStream<'static, Result<Frame, Error>>,
    sink: Pin<Box<dyn Sink<Frame, Error = Error> + Send>>,
}

/// The maximum number of frames buffered between two controllers. When the buffer is full, the sender waits.
const FRAMES_IN_FLIGHT: usize = 16;

// === impl ClientConnection ===

impl ClientConnection {
    /// Wraps a WebSocket.
    pub fn from_socket(socket: WebSocket) -> Self {
        let (sink, frames) = socket.split();
        Self { frames: frames.boxed(), sink: Box::pin(sink) }
    }

    /// Creates a connection that receives `frames`. Also returns the stream of the frames that are sent on it.
    pub fn from_frames(
        frames: impl Stream<Item = Frame> + Send + 'static,
    ) -> (Self, impl Stream<Item = Frame> + Send + 'static) {
        let (sender, sent) = mpsc::channel(FRAMES_IN_FLIGHT);
        let sink = PollSender::new(sender).sink_map_err(Error::new);
        (Self { frames: frames.map(Ok).boxed(), sink: Box::pin(sink) }, ReceiverStream::new(sent))
    }

    /// Receives the next frame. Cancel-safe: a partly read frame stays buffered.
    pub async fn recv(&mut self) -> Option<Result<Frame, Error>> {
        self.frames.next().await
    }

    pub async fn send(&mut self, frame: Frame) -> Result<(), Error> {
        self.sink.send(frame).await
    }

    /// Splits the connection, for relaying to another controller. Returns its incoming frames as peer messages, and a
    /// sink for the replies.
    pub fn into_relay(
        self,
    ) -> (impl Stream<Item = pb::ChannelFrame> + Send + 'static, impl Sink<Frame, Error = Error> + Send) {
        let open = self.frames.take_while(|frame| std::future::ready(frame.is_ok()));
        (open.filter_map(async |frame| to_message(frame.ok()?)), self.sink)
    }
}

impl fmt::Debug for ClientConnection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Line")
    }
}

/// Converts a WebSocket frame into a peer message. Returns `None` for text and close frames, which are not relayed.
pub(crate) fn to_message(frame: Frame) -> Option<pb::ChannelFrame> {
    let frame = match frame {
        Frame::Binary(bytes) => Passed::Binary(bytes.into()),
        Frame::Ping(bytes) => Passed::Ping(bytes.into()),
        Frame::Pong(bytes) => Passed::Pong(bytes.into()),
        Frame::Text(_) | Frame::Close(_) => return None,
    };
    Some(pb::ChannelFrame { frame: Some(frame), ..pb::ChannelFrame::default() })
}

/// Converts a peer message back into a WebSocket frame. It is the inverse of [`to_message`].
pub fn from_message(message: pb::ChannelFrame) -> Option<Frame> {
    Some(match message.frame? {
        Passed::Binary(bytes) => Frame::Binary(bytes.into()),
        Passed::Ping(bytes) => Frame::Ping(bytes.into()),
        Passed::Pong(bytes) => Frame::Pong(bytes.into()),
    })
}
