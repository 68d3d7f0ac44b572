//! The frames of smux version 1, with which AWS's session-manager-plugin multiplexes connections over one data channel.
//!
//! ```text
//!   0 1  version, 1
//!   1 1  type: 0 opens a connection, 1 closes it, 2 is data, 3 is a no-op
//!   2 2  payload length, little-endian
//!   4 4  connection id, little-endian
//!   8    payload
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 8;
/// The maximum payload of one frame. Source: the default of smux.
const PAYLOAD_BYTES: usize = 32 << 10;

const SYN: u8 = 0;
const FIN: u8 = 1;
const PSH: u8 = 2;
const NOP: u8 = 3;

/// An smux frame from the client, with the id of its connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Frame {
    /// The client opened a connection.
    Begin(u32),
    /// The client closed a connection.
    End(u32),
    /// The client sent data on a connection.
    Bytes(u32, Bytes),
}

/// The error for client data that is not smux frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the client does not support multiplexing: use session-manager-plugin 1.2 or newer")]
pub(super) struct InvalidFrame;

/// A buffer of received bytes that have not been decoded into frames yet.
#[derive(Debug, Default)]
pub(super) struct FrameDecoder(BytesMut);

// === impl FrameDecoder ===

impl FrameDecoder {
    /// Appends received bytes to the buffer.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// Decodes the next frame. Returns `None` until a complete frame has arrived.
    pub(super) fn next(&mut self) -> Result<Option<Frame>, InvalidFrame> {
        loop {
            let Some(mut header) = self.0.get(..HEADER_BYTES) else { return Ok(None) };
            let (version, kind) = (header.get_u8(), header.get_u8());
            let (length, number) = (usize::from(header.get_u16_le()), header.get_u32_le());
            if version != VERSION || kind > NOP {
                return Err(InvalidFrame);
            }
            if self.0.len() < HEADER_BYTES + length {
                return Ok(None);
            }
            self.0.advance(HEADER_BYTES);
            let bytes = self.0.split_to(length).freeze();
            match kind {
                SYN => return Ok(Some(Frame::Begin(number))),
                FIN => return Ok(Some(Frame::End(number))),
                PSH => return Ok(Some(Frame::Bytes(number, bytes))),
                _ => {}
            }
        }
    }
}

/// Encodes data from connection `number` as frames for the client.
pub(super) fn encode_data(number: u32, bytes: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(bytes.len() + HEADER_BYTES);
    for piece in bytes.chunks(PAYLOAD_BYTES) {
        let length = u16::try_from(piece.len()).expect("a chunk is at most 32 KiB");
        header(&mut out, PSH, length, number);
        out.put_slice(piece);
    }
    out.freeze()
}

/// Encodes the frame that closes connection `number`.
pub(super) fn encode_fin(number: u32) -> Bytes {
    let mut out = BytesMut::with_capacity(HEADER_BYTES);
    header(&mut out, FIN, 0, number);
    out.freeze()
}

fn header(out: &mut BytesMut, kind: u8, length: u16, number: u32) {
    out.put_u8(VERSION);
    out.put_u8(kind);
    out.put_u16_le(length);
    out.put_u32_le(number);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_decoded_however_the_input_is_split() {
        let sent = [
            &[1, 0, 0, 0, 3, 0, 0, 0][..],
            &[1, 2, 5, 0, 3, 0, 0, 0],
            b"hello",
            &[1, 3, 0, 0, 0, 0, 0, 0],
            &[1, 1, 0, 0, 3, 0, 0, 0],
        ]
        .concat();
        let expected = [Frame::Begin(3), Frame::Bytes(3, Bytes::from_static(b"hello")), Frame::End(3)];
        for size in 1..=sent.len() {
            let (mut frames, mut read) = (FrameDecoder::default(), Vec::new());
            for piece in sent.chunks(size) {
                frames.push(piece);
                while let Some(frame) = frames.next().unwrap() {
                    read.push(frame);
                }
            }
            assert_eq!(read, expected, "in pieces of {size}");
        }
    }

    #[test]
    fn encoded_frames_round_trip() {
        let long = vec![7; PAYLOAD_BYTES + 1];
        let mut frames = FrameDecoder::default();
        frames.push(&encode_data(5, &long));
        frames.push(&encode_fin(5));
        let Ok(Some(Frame::Bytes(5, first))) = frames.next() else { panic!("bytes") };
        let Ok(Some(Frame::Bytes(5, second))) = frames.next() else { panic!("the rest") };
        assert_eq!([first, second].concat(), long);
        assert_eq!((frames.next(), frames.next()), (Ok(Some(Frame::End(5))), Ok(None)));
        assert!(encode_data(5, b"").is_empty());
    }

    #[test]
    fn data_that_is_not_smux_is_an_error() {
        let mut frames = FrameDecoder::default();
        frames.push(b"GET / HTTP/1.1\r\n");
        assert_eq!(frames.next(), Err(InvalidFrame));
    }
}
