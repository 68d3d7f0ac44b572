//! Tests of a session against a scripted client.

use futures::Stream;
use futures::future::FutureExt as _;
use tokio_stream::wrappers::ReceiverStream;

use super::*;
use crate::api::auth::grant::Sessions;

/// The plugin's handshake response when it supports the requested session type.
const READY: &str =
    r#"{"ClientVersion":"1.2.0.0","ProcessedClientActions":[{"ActionType":"SessionType","ActionStatus":1}]}"#;

fn session(inputs: mpsc::Sender<ConduitRequest>) -> Session {
    Session {
        registration: Sessions::default()
            .register("ecs-execute-command-1")
            .expect("the session id is not registered yet"),
        handshake: HandshakeRequest::terminal(),
        inputs,
        clock: Clock::simulated(1),
        entropy: Entropy::seeded(1),
    }
}

/// Receives the next binary message, and returns its type and its payload type.
async fn next_message(frames: &mut (impl Stream<Item = Frame> + Unpin)) -> (Kind, u32) {
    loop {
        match frames.next().await.expect("the session is still open") {
            Frame::Binary(bytes) => {
                let message = Message::decode(bytes).expect("the frame is a valid message");
                return (message.kind, message.payload_type);
            }
            _ => continue,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_handshake_is_acknowledged_before_it_is_completed() {
    let (inputs, _requests) = mpsc::channel(1);
    let (client, typed) = mpsc::channel(4);
    let (line, frames) = ClientConnection::from_frames(ReceiverStream::new(typed));
    let open = std::future::ready(Ok(futures::stream::pending().boxed())).boxed();
    let talk = async {
        let mut frames = std::pin::pin!(frames);
        assert_eq!(next_message(&mut frames).await, (Kind::Output, payload::HANDSHAKE_REQUEST));
        let response = Message {
            kind: Kind::Input,
            sequence: 0,
            flags: 0,
            id: 7,
            payload_type: payload::HANDSHAKE_RESPONSE,
            payload: Bytes::from_static(READY.as_bytes()),
        };
        client.send(Frame::Binary(response.encode(1))).await.expect("the session is receiving frames");
        // After HandshakeComplete, the Session Manager plugin sets up port forwarding. If an acknowledgement arrives at
        // that point, the plugin stops reading for good.
        assert_eq!(next_message(&mut frames).await, (Kind::Acknowledge, 0));
        assert_eq!(next_message(&mut frames).await, (Kind::Output, payload::HANDSHAKE_COMPLETE));
    };
    tokio::select! {
        () = talk => {}
        () = session(inputs).run(line, open) => panic!("the session ended"),
    }
}
