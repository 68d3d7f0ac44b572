//! A chunk: the binary encoding of two hours of one metric. A bitmap of the minutes with data is followed by their
//! counts, sums, minimums and maximums.
//!
//! Values are rounded to five significant digits, which users do not notice and which makes chunks several times
//! smaller.

use std::io::{self, Read as _, Write as _};

use berth_types::cloudwatch::metric::Stats;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;

/// The number of minutes that one block of stored metrics covers.
pub(super) const MINUTES: u32 = 120;
const MAP_BYTES: usize = 15;
/// The number of values stored per minute: count, sum, minimum and maximum.
const VALUES_PER_MINUTE: usize = 4;
const MAX_DECODED_BYTES: u64 = 4_096;

/// A metric's data points in one block, each with its minute relative to the start of the block.
pub(super) type Minutes = Vec<(u32, Stats)>;

/// Encodes data points as a compressed chunk. `minutes` must be sorted by minute.
pub(super) fn encode(minutes: &[(u32, Stats)]) -> io::Result<Vec<u8>> {
    let mut map = [0_u8; MAP_BYTES];
    for (minute, _) in minutes {
        map[usize::try_from(minute / 8).unwrap_or(0) % MAP_BYTES] |= 1 << (minute % 8);
    }
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(&map)?;
    let figures: [fn(&Stats) -> f64; VALUES_PER_MINUTE] =
        [|stats| stats.count, |stats| stats.sum, |stats| stats.min, |stats| stats.max];
    for figure in figures {
        let values: Vec<[u8; 4]> =
            minutes.iter().map(|(_, stats)| to_f32(figure(stats)).to_le_bytes()).collect();
        // Write byte 0 of every value, then byte 1, and so on. Bytes in the same position are similar, so they compress
        // better together.
        for byte in 0..4 {
            encoder.write_all(&values.iter().map(|value| value[byte]).collect::<Vec<u8>>())?;
        }
    }
    encoder.finish()
}

/// Decodes a chunk written by [`encode`], with values rounded to five significant digits. Returns an error if the bytes
/// are not a valid chunk.
pub(super) fn decode(bytes: &[u8]) -> io::Result<Minutes> {
    let mut plain = Vec::new();
    DeflateDecoder::new(bytes).take(MAX_DECODED_BYTES).read_to_end(&mut plain)?;
    let wrong = || io::Error::new(io::ErrorKind::InvalidData, "a metric chunk has the wrong length");
    let (map, figures) = plain.split_at_checked(MAP_BYTES).ok_or_else(wrong)?;
    let minutes: Vec<u32> = (0..MINUTES)
        .filter(|minute| map[usize::try_from(minute / 8).unwrap_or(0)] & 1 << (minute % 8) != 0)
        .collect();
    let count = minutes.len();
    if figures.len() != count * 4 * VALUES_PER_MINUTE {
        return Err(wrong());
    }
    let figure = |which: usize, at: usize| {
        let byte = |byte: usize| figures[(which * 4 + byte) * count + at];
        rounded(f64::from(f32::from_le_bytes([byte(0), byte(1), byte(2), byte(3)])))
    };
    let stats =
        |at| Stats { count: figure(0, at), sum: figure(1, at), min: figure(2, at), max: figure(3, at) };
    Ok(minutes.into_iter().enumerate().map(|(at, minute)| (minute, stats(at))).collect())
}

/// Rounds a value and converts it to `f32`, clamping values that are out of range.
#[expect(clippy::cast_possible_truncation, reason = "it is clamped")]
fn to_f32(value: f64) -> f32 {
    rounded(value).clamp(f64::from(f32::MIN), f64::from(f32::MAX)) as f32
}

/// Rounds a value to five significant digits.
fn rounded(value: f64) -> f64 {
    if value == 0.0 || !value.is_finite() { value } else { format!("{value:.4e}").parse().unwrap_or(value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_round_trips_to_five_significant_digits() {
        let stats = |value: f64| Stats { count: 3.0, sum: value * 3.0, min: value, max: value * 2.0 };
        let minutes: Minutes = [(0, 0.1), (7, 12_345.0), (8, 0.0), (119, -2.5e30)]
            .into_iter()
            .map(|(minute, value)| (minute, stats(value)))
            .collect();
        let back = decode(&encode(&minutes).unwrap()).unwrap();
        assert_eq!(back.len(), 4);
        assert_eq!((back[0].0, back[0].1.min, back[0].1.sum), (0, 0.1, 0.3));
        assert_eq!((back[1].0, back[1].1.min), (7, 12_345.0));
        assert_eq!((back[3].0, back[3].1.min), (119, -2.5e30));
        for wrong in [&b""[..], b"nonsense", &encode(&minutes).unwrap()[..9]] {
            assert!(decode(wrong).is_err());
        }
    }
}
