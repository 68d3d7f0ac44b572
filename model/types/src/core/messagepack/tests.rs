//! Tests that values round-trip through MessagePack, and that invalid input is rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{encoded_len, from_slice, to_vec as encode};
use crate::core::id::TaskId;
use crate::fixture::SeededRng;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Nothing;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Wrapped(u64);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Pair(i8, String);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Kind {
    Alone,
    One(Option<i64>),
    Two(u8, f32),
    Named { letter: char, within: Box<Kind> },
}

/// A test value with one field for each kind of type in the replicated state.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Everything {
    nothing: Nothing,
    wrapped: Wrapped,
    pair: Pair,
    kinds: Vec<Kind>,
    numbers: (u16, i16, u32, i32),
    ratio: f64,
    is_set: bool,
    texts: BTreeSet<String>,
    id: TaskId,
    by_number: BTreeMap<u64, Option<String>>,
    duration: Duration,
    array: [u8; 4],
    wide: (u128, i128),
    bytes: bytes::Bytes,
    address: core::net::IpAddr,
}

/// Returns a random number with a random bit width.
fn number(seeded_rng: &mut SeededRng) -> u64 {
    let shift = seeded_rng.below(64);
    seeded_rng.below(u64::MAX) >> shift
}

fn text(seeded_rng: &mut SeededRng) -> String {
    let length = [3, 31, 32, 255, 256, 70_000][usize::try_from(seeded_rng.below(6)).unwrap()];
    "aé€🦀".chars().cycle().take(usize::try_from(seeded_rng.below(length)).unwrap()).collect()
}

fn kind(seeded_rng: &mut SeededRng) -> Kind {
    match seeded_rng.below(5) {
        0 => Kind::Alone,
        1 => Kind::One(None),
        2 => Kind::One(Some(number(seeded_rng).cast_signed())),
        3 => Kind::Two(number(seeded_rng).to_le_bytes()[0], 0.1),
        _ => Kind::Named { letter: '€', within: Box::new(kind(seeded_rng)) },
    }
}

fn everything(seeded_rng: &mut SeededRng) -> Everything {
    let few = |seeded_rng: &mut SeededRng| 0..seeded_rng.below(20);
    Everything {
        nothing: Nothing,
        wrapped: Wrapped(number(seeded_rng)),
        pair: Pair(number(seeded_rng).to_le_bytes()[0].cast_signed(), text(seeded_rng)),
        kinds: few(seeded_rng).map(|_| kind(seeded_rng)).collect(),
        numbers: (300, -300, 70_000, -70_000),
        ratio: f64::from_bits(number(seeded_rng) >> 2),
        is_set: seeded_rng.below(2) == 0,
        texts: few(seeded_rng).map(|_| text(seeded_rng)).collect(),
        id: TaskId::new(number(seeded_rng).into()),
        by_number: few(seeded_rng)
            .map(|_| (number(seeded_rng), (seeded_rng.below(2) == 0).then(|| text(seeded_rng))))
            .collect(),
        duration: Duration::from_nanos(number(seeded_rng)),
        array: [0, 127, 128, 255],
        wide: (u128::from(number(seeded_rng)) << 60, -i128::from(number(seeded_rng))),
        bytes: text(seeded_rng).into(),
        address: [10, 0, 200, 1].into(),
    }
}

fn decode_error<T: DeserializeOwned + Debug>(bytes: &[u8]) -> String {
    from_slice::<T>(bytes).unwrap_err().to_string()
}

#[test]
fn values_round_trip_in_the_bytes_of_rmp_serde() {
    let mut dice = SeededRng::new(7);
    for _ in 0..200 {
        let value = everything(&mut dice);
        let bytes = encode(&value);
        assert_eq!(bytes, rmp_serde::to_vec_named(&value).unwrap());
        assert_eq!(encoded_len(&value), bytes.len() as u64);
        assert_eq!(from_slice::<Everything>(&bytes).unwrap(), value);
    }
}

#[test]
fn damaged_input_is_rejected_or_read_as_rmp_serde_reads_it() {
    let mut dice = SeededRng::new(8);
    let whole = encode(&(kind(&mut dice), everything(&mut dice).kinds, [number(&mut dice); 9]));
    for length in 0..whole.len() {
        from_slice::<(Kind, Vec<Kind>, [u64; 9])>(&whole[..length]).unwrap_err();
        let mut damaged = whole.clone();
        damaged[length] ^= 1 << dice.below(8);
        if let Ok(value) = from_slice::<(Kind, Vec<Kind>, [u64; 9])>(&damaged) {
            let expected: (Kind, Vec<Kind>, [u64; 9]) = rmp_serde::from_slice(&damaged).unwrap();
            assert_eq!(encode(&value), encode(&expected));
        }
    }
}

#[test]
fn unknown_fields_are_skipped() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Known {
        array: [u8; 4],
        #[serde(default)]
        added: u8,
    }
    let value = everything(&mut SeededRng::new(9));
    assert_eq!(from_slice::<Known>(&encode(&value)).unwrap(), Known { array: value.array, added: 0 });
}

#[test]
fn a_value_of_another_type_or_with_a_false_length_is_rejected() {
    assert!(decode_error::<Kind>(&encode(&"Other")).contains("unknown variant `Other`"));
    from_slice::<Kind>(&encode(&"Two")).unwrap_err();
    from_slice::<Vec<u8>>(&encode(&(1, "b"))).unwrap_err();
    from_slice::<(u8,)>(&encode(&[1, 2])).unwrap_err();
    from_slice::<((u8,), u8)>(&encode(&([1, 2], 3))).unwrap_err();
    from_slice::<String>(&[0xa1, 0xff]).unwrap_err();
    from_slice::<Vec<u64>>(&[0xdd, 0xff, 0xff, 0xff, 0xff]).unwrap_err();
}
