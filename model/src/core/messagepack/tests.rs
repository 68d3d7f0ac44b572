//! Tests that values round-trip through MessagePack, and that invalid input is rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::from_slice;
use crate::command::Command;
use crate::core::id::TaskId;
use crate::fixture::Dice;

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
}

/// Returns a random number with a random bit width.
fn number(dice: &mut Dice) -> u64 {
    let shift = dice.below(64);
    dice.below(u64::MAX) >> shift
}

fn text(dice: &mut Dice) -> String {
    let length = [3, 31, 32, 255, 256, 70_000][usize::try_from(dice.below(6)).unwrap()];
    "aé€🦀".chars().cycle().take(usize::try_from(dice.below(length)).unwrap()).collect()
}

fn kind(dice: &mut Dice) -> Kind {
    match dice.below(5) {
        0 => Kind::Alone,
        1 => Kind::One(None),
        2 => Kind::One(Some(number(dice).cast_signed())),
        3 => Kind::Two(number(dice).to_le_bytes()[0], 0.1),
        _ => Kind::Named { letter: '€', within: Box::new(kind(dice)) },
    }
}

fn everything(dice: &mut Dice) -> Everything {
    let few = |dice: &mut Dice| 0..dice.below(20);
    Everything {
        nothing: Nothing,
        wrapped: Wrapped(number(dice)),
        pair: Pair(number(dice).to_le_bytes()[0].cast_signed(), text(dice)),
        kinds: few(dice).map(|_| kind(dice)).collect(),
        numbers: (300, -300, 70_000, -70_000),
        ratio: f64::from_bits(number(dice) >> 2),
        is_set: dice.below(2) == 0,
        texts: few(dice).map(|_| text(dice)).collect(),
        id: TaskId::new(number(dice).into()),
        by_number: few(dice).map(|_| (number(dice), (dice.below(2) == 0).then(|| text(dice)))).collect(),
        duration: Duration::from_nanos(number(dice)),
        array: [0, 127, 128, 255],
    }
}

fn written(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec_named(value).unwrap()
}

fn refusal<T: DeserializeOwned + Debug>(bytes: &[u8]) -> String {
    from_slice::<T>(bytes).unwrap_err().to_string()
}

#[test]
fn values_round_trip() {
    let mut dice = Dice::new(7);
    for _ in 0..200 {
        let value = everything(&mut dice);
        assert_eq!(from_slice::<Everything>(&written(&value)).unwrap(), value);
    }
}

#[test]
fn truncated_or_corrupted_input_never_panics() {
    let mut dice = Dice::new(8);
    let whole = written(&(kind(&mut dice), everything(&mut dice).kinds, [number(&mut dice); 9]));
    for length in 0..whole.len() {
        from_slice::<(Kind, Vec<Kind>, [u64; 9])>(&whole[..length]).unwrap_err();
        let mut damaged = whole.clone();
        damaged[length] ^= 1 << dice.below(8);
        let _ = from_slice::<(Kind, Vec<Kind>, [u64; 9])>(&damaged);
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
    let value = everything(&mut Dice::new(9));
    assert_eq!(from_slice::<Known>(&written(&value)).unwrap(), Known { array: value.array, added: 0 });
}

#[test]
fn a_value_of_another_type_or_with_a_false_length_is_rejected() {
    assert!(refusal::<Kind>(&written(&"Other")).contains("unknown variant `Other`"));
    from_slice::<Kind>(&written(&"Two")).unwrap_err();
    from_slice::<Vec<u8>>(&written(&(1, "b"))).unwrap_err();
    from_slice::<(u8,)>(&written(&[1, 2])).unwrap_err();
    from_slice::<String>(&[0xa1, 0xff]).unwrap_err();
    from_slice::<Vec<u64>>(&[0xdd, 0xff, 0xff, 0xff, 0xff]).unwrap_err();
}

#[test]
fn deep_nesting_is_rejected_before_the_stack_overflows() {
    let nested = |depth: usize| {
        [b"\x81\xa8Together\x91".repeat(depth), written(&Command::Together(Vec::new()))].concat()
    };
    from_slice::<Command>(&nested(20)).unwrap();
    assert_eq!(refusal::<Command>(&nested(10_000)), "depth limit exceeded");
    assert_eq!(refusal::<serde::de::IgnoredAny>(&nested(10_000)), "depth limit exceeded");
}
