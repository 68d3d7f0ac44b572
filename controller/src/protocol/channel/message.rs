//! The binary messages of a Session Manager data channel: a fixed-length header and a payload.
//!
//! ```text
//!   0  4  length of the header, 116        80 32  SHA-256 of the payload
//!   4 32  type, padded with spaces        112  4  type of the payload
//!  36  4  version of the schema, 1        116  4  length of the payload
//!  40  8  creation time, in ms            120     payload
//!  48  8  sequence number
//!  56  8  flags: 1 begin, 2 end
//!  64 16  id, low 64 bits first
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ring::digest::{SHA256, digest};

/// The size of the header, up to but excluding the payload length field.
const HEADER_BYTES: u32 = 116;
/// The offset of the payload: the header plus the payload length field.
const PREFIX_BYTES: usize = 120;
const TYPE_BYTES: usize = 32;
const SCHEMA_VERSION: u32 = 1;

/// The type of a data channel message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Input data from the client, with a sequence number.
    Input,
    /// Data sent to the client, with a sequence number.
    Output,
    /// The acknowledgement of a message, from either side.
    Acknowledge,
    /// Notifies the client that the session has ended.
    Closed,
    /// An unknown message type, which is ignored.
    Other,
}

/// The payload types of sequenced messages.
pub(super) mod payload {
    /// Stream data: the session's input or output.
    pub(crate) const OUTPUT: u32 = 1;
    /// The size of the client's terminal.
    pub(crate) const SIZE: u32 = 3;
    /// The server's handshake request.
    pub(crate) const HANDSHAKE_REQUEST: u32 = 5;
    /// The client's response to the handshake request.
    pub(crate) const HANDSHAKE_RESPONSE: u32 = 6;
    /// The server's confirmation that the handshake is complete.
    pub(crate) const HANDSHAKE_COMPLETE: u32 = 7;
    /// A numeric control flag, such as the request to terminate the session.
    pub(crate) const FLAG: u32 = 10;
}

/// A decoded data channel message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) kind: Kind,
    pub(super) sequence: i64,
    pub(super) flags: u64,
    pub(super) id: u128,
    pub(super) payload_type: u32,
    pub(super) payload: Bytes,
}

/// The reason why a data channel message cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Malformed {
    #[error("the message header must be {HEADER_BYTES} bytes")]
    Header,
    #[error("the message length does not match its header")]
    Length,
    #[error("the message digest does not match its payload")]
    Digest,
}

// === impl Kind ===

impl Kind {
    const ALL: [Self; 4] = [Self::Input, Self::Output, Self::Acknowledge, Self::Closed];

    /// Returns the type's name, as used in message headers and in JSON payloads.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Input => "input_stream_data",
            Self::Output => "output_stream_data",
            Self::Acknowledge => "acknowledge",
            Self::Closed => "channel_closed",
            Self::Other => "",
        }
    }
}

// === impl Message ===

impl Message {
    /// Encodes the message, with `now_unix_ms` as its creation time.
    pub(super) fn encode(&self, now_unix_ms: i64) -> Bytes {
        let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + self.payload.len());
        bytes.put_u32(HEADER_BYTES);
        let name = self.kind.name();
        bytes.put_slice(name.as_bytes());
        bytes.put_bytes(b' ', TYPE_BYTES - name.len());
        bytes.put_u32(SCHEMA_VERSION);
        bytes.put_i64(now_unix_ms);
        bytes.put_i64(self.sequence);
        bytes.put_u64(self.flags);
        bytes.put_u128(self.id.rotate_left(64));
        bytes.put_slice(digest(&SHA256, &self.payload).as_ref());
        bytes.put_u32(self.payload_type);
        bytes
            .put_u32(u32::try_from(self.payload.len()).expect("payloads are split into pieces of a few KiB"));
        bytes.put_slice(&self.payload);
        bytes.freeze()
    }

    /// Decodes a message, and verifies its length and digest.
    pub(super) fn decode(mut bytes: Bytes) -> Result<Self, Malformed> {
        if bytes.len() < PREFIX_BYTES || bytes.get_u32() != HEADER_BYTES {
            return Err(Malformed::Header);
        }
        let name = bytes.split_to(TYPE_BYTES);
        let name = name.trim_ascii_end();
        let kind = Kind::ALL.into_iter().find(|kind| kind.name().as_bytes() == name).unwrap_or(Kind::Other);
        bytes.advance(4 + 8);
        let (sequence, flags) = (bytes.get_i64(), bytes.get_u64());
        let id = bytes.get_u128().rotate_left(64);
        let expected = bytes.split_to(32);
        let payload_type = bytes.get_u32();
        if usize::try_from(bytes.get_u32()) != Ok(bytes.len()) {
            return Err(Malformed::Length);
        }
        if digest(&SHA256, &bytes).as_ref() != &expected[..] {
            return Err(Malformed::Digest);
        }
        Ok(Self { kind, sequence, flags, id, payload_type, payload: bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message() -> Message {
        Message {
            kind: Kind::Output,
            sequence: 7,
            flags: 1,
            id: 0x0011_2233_4455_6677_8899_aabb_ccdd_eeff,
            payload_type: payload::OUTPUT,
            payload: Bytes::from_static(b"hello"),
        }
    }

    #[test]
    fn the_encoding_has_the_layout_that_the_plugin_expects() {
        let bytes = message().encode(0x0102);
        assert_eq!(&bytes[..4], &[0, 0, 0, 116]);
        assert_eq!(&bytes[4..36], b"output_stream_data              ");
        assert_eq!(&bytes[36..40], &[0, 0, 0, 1]);
        assert_eq!(&bytes[40..48], &[0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(&bytes[48..56], &[0, 0, 0, 0, 0, 0, 0, 7]);
        assert_eq!(&bytes[56..64], &[0, 0, 0, 0, 0, 0, 0, 1]);
        assert_eq!(&bytes[64..72], &[0x88, 0x99, 0xaa, 0xbb, 0xcc, 0xdd, 0xee, 0xff], "the lower half first");
        assert_eq!(&bytes[72..80], &[0x00, 0x11, 0x22, 0x33, 0x44, 0x55, 0x66, 0x77]);
        assert_eq!(&bytes[80..84], &[0x2c, 0xf2, 0x4d, 0xba], "SHA-256 of hello");
        assert_eq!(&bytes[112..120], &[0, 0, 0, 1, 0, 0, 0, 5]);
        assert_eq!(&bytes[120..], b"hello");
        assert_eq!(Message::decode(bytes), Ok(message()));
    }

    #[test]
    fn truncated_or_modified_messages_are_rejected() {
        let bytes = message().encode(0);
        for length in 0..bytes.len() {
            assert!(Message::decode(bytes.slice(..length)).is_err(), "{length}");
        }
        let mut changed = bytes.to_vec();
        *changed.last_mut().unwrap() ^= 1;
        assert_eq!(Message::decode(changed.into()), Err(Malformed::Digest));
    }
}
