//! A wrapper for storing a whole protobuf message in the state.
//!
//! Many fields of a request are only ever echoed back to clients. They stay in the original message, behind an `Arc`,
//! instead of being copied into fields that nothing reads. The fields that planners need are parsed once and stored
//! next to the message.

use std::ops::Deref;
use std::sync::Arc;

use berth_proto::rpc::Portable;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A shared, immutable protobuf message. It is stored as protobuf bytes, so adding fields to the message needs no
/// migration.
#[derive(Clone, Debug)]
pub struct Wire<M>(Arc<M>);

// === impl Wire ===

impl<M> Wire<M> {
    pub fn new(message: M) -> Self {
        Self(Arc::new(message))
    }
}

impl<M: Clone> Wire<M> {
    /// Returns an owned copy of the message.
    pub fn to_owned_message(&self) -> M {
        (*self.0).clone()
    }
}

impl<M: PartialEq> PartialEq for Wire<M> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl<M: Default> Default for Wire<M> {
    fn default() -> Self {
        Self::new(M::default())
    }
}

impl<M> Deref for Wire<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.0
    }
}

impl<M: Portable> Serialize for Wire<M> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0.written())
    }
}

impl<'de, M: Portable> Deserialize<'de> for Wire<M> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(BytesVisitor).and_then(|bytes| {
            M::read(&bytes)
                .map(Self::new)
                .map_err(|error| de::Error::custom(format!("invalid protobuf message: {error}")))
        })
    }
}

struct BytesVisitor;

impl<'de> de::Visitor<'de> for BytesVisitor {
    type Value = Vec<u8>;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("the bytes of a protobuf message")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
        Ok(bytes.to_vec())
    }

    fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Vec<u8>, E> {
        Ok(bytes)
    }
}
