//! The binary format of a snapshot, on disk and on the wire.
//!
//! | Bytes | Content |
//! |---|---|
//! | 8 | `BERTHSNP` |
//! | 4 | version of this layout, big-endian |
//! | 32 | SHA-256 of everything after it |
//! | 4 | length of the metadata, big-endian |
//! | | openraft's snapshot metadata, as MessagePack with field names |
//! | | the state, to the end, in the model's own format |

use berth_types::core::messagepack;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

use crate::SnapshotMeta;

/// The reason why bytes are not a valid snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// The bytes do not start with the snapshot magic number.
    #[error("it has no snapshot header")]
    MissingHeader,
    /// The snapshot was written by a newer Berth release.
    #[error("it has layout version {found}, this build reads {VERSION}")]
    Version {
        /// The layout version in the snapshot's header.
        found: u32,
    },
    #[error("it is truncated or damaged: checksum mismatch")]
    Checksum,
    /// The checksum matches, but the metadata cannot be decoded.
    #[error("its metadata cannot be read")]
    Metadata,
}

const MAGIC: [u8; 8] = *b"BERTHSNP";
const VERSION: u32 = 1;
const CHECKSUM_AT: usize = MAGIC.len() + size_of::<u32>();
const BODY_AT: usize = CHECKSUM_AT + SHA256_OUTPUT_LEN;

/// Builds the header that precedes the encoded state. The state is only hashed and not copied, because it may be large.
pub(super) fn header(meta: &SnapshotMeta, state: &[u8]) -> Vec<u8> {
    let description = messagepack::to_vec(meta);
    let length = u32::try_from(description.len()).expect("the metadata lists only a handful of controllers");
    let mut checksum = Context::new(&SHA256);
    for part in [&length.to_be_bytes()[..], &description, state] {
        checksum.update(part);
    }
    let mut bytes = Vec::with_capacity(BODY_AT + size_of::<u32>() + description.len());
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&VERSION.to_be_bytes());
    bytes.extend_from_slice(checksum.finish().as_ref());
    bytes.extend_from_slice(&length.to_be_bytes());
    bytes.extend_from_slice(&description);
    bytes
}

/// Verifies a snapshot's header and checksum, and returns its metadata and the encoded state.
pub(super) fn decode(bytes: &[u8]) -> Result<(SnapshotMeta, &[u8]), FormatError> {
    let rest = bytes.strip_prefix(&MAGIC).ok_or(FormatError::MissingHeader)?;
    let (version, rest) = rest.split_first_chunk().ok_or(FormatError::Checksum)?;
    let version = u32::from_be_bytes(*version);
    if version != VERSION {
        return Err(FormatError::Version { found: version });
    }
    let (expected, body) = rest.split_at_checked(SHA256_OUTPUT_LEN).ok_or(FormatError::Checksum)?;
    if ring::digest::digest(&SHA256, body).as_ref() != expected {
        return Err(FormatError::Checksum);
    }
    let (length, body) = body.split_first_chunk().ok_or(FormatError::Metadata)?;
    let length = usize::try_from(u32::from_be_bytes(*length)).map_err(|_too_long| FormatError::Metadata)?;
    let (description, state) = body.split_at_checked(length).ok_or(FormatError::Metadata)?;
    let meta = messagepack::from_slice(description).map_err(|_malformed| FormatError::Metadata)?;
    Ok((meta, state))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(meta: &SnapshotMeta, state: &[u8]) -> Vec<u8> {
        [&header(meta, state), state].concat()
    }

    fn meta() -> SnapshotMeta {
        SnapshotMeta { snapshot_id: "7-3".to_owned(), ..SnapshotMeta::default() }
    }

    #[test]
    fn a_snapshot_round_trips() {
        let bytes = encode(&meta(), b"state");
        assert_eq!(decode(&bytes), Ok((meta(), &b"state"[..])));
    }

    #[test]
    fn every_torn_or_damaged_snapshot_is_rejected() {
        let bytes = encode(&meta(), b"state");
        for length in 0..bytes.len() {
            assert!(decode(&bytes[..length]).is_err(), "cut at {length}");
        }
        for position in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[position] ^= 1;
            assert!(decode(&damaged).is_err(), "damaged at {position}");
        }
    }

    #[test]
    fn a_newer_layout_version_is_reported() {
        let mut bytes = encode(&meta(), b"state");
        bytes[MAGIC.len() + 3] = 9;
        assert_eq!(decode(&bytes), Err(FormatError::Version { found: 9 }));
    }
}
