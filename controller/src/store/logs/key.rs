//! The on-disk keys of log streams and events, encoded so that byte order equals read order.

use berth_types::logs::Position;

/// The length of an event's key, which holds the stream number, timestamp, order and origin.
pub(super) const EVENT_BYTES: usize = 32;

/// The key under which a slice stores the latest ingestion time of its events. It sorts before all events.
pub(super) const LAST_INGESTION: [u8; 1] = [0];

/// The key under which a slice stores the id of the only group that it is for. No range of events includes it.
pub(super) const OWNER: [u8; 1] = [1];

/// Encodes the key of a log event.
pub(super) fn event(stream: u64, at: Position) -> [u8; EVENT_BYTES] {
    let mut key = [0; EVENT_BYTES];
    key[..8].copy_from_slice(&stream.to_be_bytes());
    // Flip the sign bit, so that negative timestamps sort before positive ones.
    key[8..16].copy_from_slice(&(at.timestamp_ms.cast_unsigned() ^ 1 << 63).to_be_bytes());
    key[16..24].copy_from_slice(&at.order.to_be_bytes());
    key[24..].copy_from_slice(&at.origin.to_be_bytes());
    key
}

/// Decodes the position from an event's key. Returns `None` if the key is too short.
pub(super) fn position(key: &[u8]) -> Option<Position> {
    let number = |at: usize| Some(u64::from_be_bytes(key.get(at..at + 8)?.try_into().ok()?));
    Some(Position {
        timestamp_ms: (number(8)? ^ 1 << 63).cast_signed(),
        order: number(16)?,
        origin: number(24)?,
    })
}

/// Encodes the key of a log stream.
pub(super) fn stream(group: u64, name: &str) -> Vec<u8> {
    [&group.to_be_bytes(), name.as_bytes()].concat()
}

/// Decodes the first eight bytes of a key as a big-endian number. In a stream's key, this is the log group's id.
pub(super) fn group(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.get(..8)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_in_position_order() {
        let positions = [
            Position::at(i64::MIN),
            Position::at(-1),
            Position::at(0),
            Position { order: 1, ..Position::at(0) },
            Position { order: 1, origin: 1, ..Position::at(0) },
            Position::at(1),
        ];
        let keys: Vec<_> = positions.iter().map(|at| event(7, *at)).collect();
        assert!(keys.is_sorted());
        for (at, key) in positions.iter().zip(&keys) {
            assert_eq!(position(key), Some(*at));
        }
        assert!(event(8, positions[0]) > keys[5]);
        assert_eq!(group(&stream(9, "a/b")), Some(9));
    }
}
