//! The gRPC runtime for the schema's services.
//!
//! tonic's generated code instantiates the whole call path for every operation. With hundreds of operations, that makes
//! up a third of the controller binary. Here only the code that depends on the message type is instantiated, and tonic
//! handles raw bytes.

pub mod client;
pub mod server;

use std::marker::PhantomData;

use prost::bytes::{Buf as _, BufMut as _, Bytes};
use prost::encoding::{DecodeContext, WireType, decode_key};
use prost::{DecodeError, Message};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// A message of the schema. Its decoding and encoding are compiled once in this crate, instead of in every crate that
/// uses them.
pub trait Portable: Message + Default + 'static {
    /// Decodes a message from the whole of `bytes`.
    fn read(bytes: &[u8]) -> Result<Self, DecodeError>;

    /// Returns the encoded message.
    fn written(&self) -> Vec<u8>;
}

macro_rules! portable {
    ($message:ty $(, $attribute:meta)?) => {
        impl Portable for $message {
            $(#[$attribute])?
            fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
                let mut message = Self::default();
                merge(bytes, &mut |tag, wire_type, rest, context| {
                    message.merge_field(tag, wire_type, rest, context)
                })?;
                Ok(message)
            }

            $(#[$attribute])?
            fn written(&self) -> Vec<u8> {
                self.encode_to_vec()
            }
        }
    };
}

generated!("portable");

portable!(prost_types::Value);

/// A callback that decodes one field of a message from the front of the buffer.
type Field<'a> = dyn FnMut(u32, WireType, &mut &[u8], DecodeContext) -> Result<(), DecodeError> + 'a;

/// Calls `field` for each field of an encoded message. This is prost's decoding loop, compiled once for all message
/// types.
fn merge(mut rest: &[u8], field: &mut Field<'_>) -> Result<(), DecodeError> {
    while !rest.is_empty() {
        let (tag, wire_type) = decode_key(&mut rest)?;
        field(tag, wire_type, &mut rest, DecodeContext::default())?;
    }
    Ok(())
}

/// A pass-through codec for messages of any type. Incoming messages stay encoded, and outgoing messages are already
/// encoded.
#[derive(Clone, Copy, Debug)]
struct Whole;

/// A codec that encodes outgoing messages of type `O` and decodes incoming messages of type `I`.
#[derive(Debug)]
struct Typed<O, I>(PhantomData<(O, I)>);

/// Decodes an incoming message.
fn read<M: Portable>(message: &[u8]) -> Result<M, Status> {
    M::read(message).map_err(unreadable)
}

#[expect(clippy::needless_pass_by_value, reason = "map_err passes the error by value")]
fn unreadable(error: DecodeError) -> Status {
    Status::internal(error.to_string())
}

// === impl Whole ===

impl Codec for Whole {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for Whole {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Whole {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

// === impl Typed ===

impl<O, I> Typed<O, I> {
    const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<O: Portable, I: Portable> Codec for Typed<O, I> {
    type Encode = O;
    type Decode = I;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::new()
    }

    fn decoder(&mut self) -> Self {
        Self::new()
    }
}

impl<O: Portable, I> Encoder for Typed<O, I> {
    type Item = O;
    type Error = Status;

    fn encode(&mut self, message: O, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        Whole.encode(message.written(), buffer)
    }
}

impl<O, I: Portable> Decoder for Typed<O, I> {
    type Item = I;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<I>, Status> {
        read(&buffer.copy_to_bytes(buffer.remaining())).map(Some)
    }
}
