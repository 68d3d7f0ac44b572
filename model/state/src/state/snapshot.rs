//! The snapshot encoding of the state: a version byte, then MessagePack with field names, so that another version of
//! Berth can distinguish known fields from unknown ones.
//!
//! One map holds the fields of the home region and of the installation. Its entry `regions` has a map for each other
//! region.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_types::core::messagepack::{self, Malformed};
use serde::Serialize;

use super::{Installation, State};

/// The version of the snapshot layout. Raised only when an older Berth build would misread a snapshot, not when a field
/// is added.
const LAYOUT_VERSION: u8 = 2;

/// The layout version of a snapshot with only the home region. Builds that predate regions accept this version, and
/// would silently drop any other regions. So it must not be used for a snapshot with several regions.
const ONE_REGION: u8 = 1;

/// The error returned when this build cannot decode the bytes as a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("the snapshot is empty")]
    Empty,
    /// The snapshot was written by a newer build of Berth than this one.
    #[error("the snapshot has layout version {found}, this build reads {LAYOUT_VERSION}")]
    Version { found: u8 },
    /// The snapshot's body is not a valid MessagePack encoding of the state.
    #[error("the snapshot cannot be read")]
    Malformed(#[source] Malformed),
}

/// Empty fields that a snapshot includes for each region other than the home region. Earlier Berth versions used one
/// type for regions and the installation, and cannot read a region without these fields.
#[derive(Default, Serialize)]
struct RequiredByEarlierVersions {
    cluster_id: String,
    keys: BTreeMap<String, ()>,
}

/// The MessagePack markers of maps with a 16-bit and a 32-bit length. A map of up to 15 entries has its length in the
/// marker.
const MAP_16: u8 = 0xde;
const MAP_32: u8 = 0xdf;

// === impl Installation ===

impl Installation {
    /// Encodes the whole state as a snapshot. Equal states produce identical bytes.
    pub fn encode_snapshot(&self) -> Vec<u8> {
        let version = if self.regions.is_empty() { ONE_REGION } else { LAYOUT_VERSION };
        let mut bytes = vec![version];
        write_map(&mut bytes, |bytes| {
            let fields = write_fields(bytes, self) + write_fields(bytes, &*self.home);
            if self.regions.is_empty() {
                return fields;
            }
            messagepack::append(bytes, &"regions");
            write_map(bytes, |bytes| {
                for (name, region) in &*self.regions {
                    messagepack::append(bytes, name);
                    write_map(bytes, |bytes| {
                        write_fields(bytes, &RequiredByEarlierVersions::default())
                            + write_fields(bytes, region)
                    });
                }
                u32::try_from(self.regions.len()).expect("the number of regions is limited")
            });
            fields + 1
        });
        bytes
    }

    /// Decodes a snapshot written by [`Self::encode_snapshot`], and rebuilds the indexes.
    pub fn decode_snapshot(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (version, body) = bytes.split_first().ok_or(DecodeError::Empty)?;
        if ![ONE_REGION, LAYOUT_VERSION].contains(version) {
            return Err(DecodeError::Version { found: *version });
        }
        // Decode the body twice, once for the installation's fields and once for the home region's. `serde(flatten)`
        // would hold a second copy of the state in memory.
        let mut state: Self = messagepack::from_slice(body).map_err(DecodeError::Malformed)?;
        *state.home = Arc::new(messagepack::from_slice(body).map_err(DecodeError::Malformed)?);
        state.change_regions(State::rebuild_index);
        Ok(state)
    }

    /// Returns the size of the state's snapshot, accurate to 100 bytes per region. Reads the whole state without
    /// copying it.
    pub fn stored_bytes(&self) -> u64 {
        let regions: u64 = self.every_region().map(messagepack::encoded_len).sum();
        messagepack::encoded_len(self) + regions
    }
}

/// Writes a MessagePack map. The closure `entries` writes the entries and returns their number.
fn write_map(bytes: &mut Vec<u8>, entries: impl FnOnce(&mut Vec<u8>) -> u32) {
    bytes.push(MAP_32);
    let length = bytes.len()..bytes.len() + size_of::<u32>();
    bytes.resize(length.end, 0);
    let count = entries(bytes);
    bytes[length].copy_from_slice(&count.to_be_bytes());
}

/// Writes the fields of a struct as MessagePack map entries, without the map header. Returns the number of fields.
fn write_fields(bytes: &mut Vec<u8>, value: &impl Serialize) -> u32 {
    let start = bytes.len();
    messagepack::append(bytes, value);
    let (count, header) = match bytes[start] {
        MAP_16 => (u16::from_be_bytes([bytes[start + 1], bytes[start + 2]]), 3),
        marker => (u16::from(marker & 0x0f), 1),
    };
    bytes.drain(start..start + header);
    count.into()
}
