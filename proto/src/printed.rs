//! Messages in logs and errors: with the names of enum values, and without what the schema calls a secret.

use std::fmt::{Debug, DebugStruct, Formatter, Result};

generated!("printed");

/// A message up to its end.
fn members<'a, 'b>(
    formatter: &'a mut Formatter<'b>,
    message: &str,
    names: &[&str],
    values: &[&dyn Debug],
) -> DebugStruct<'a, 'b> {
    let mut printed = formatter.debug_struct(message);
    for (name, value) in names.iter().zip(values) {
        printed.field(name, value);
    }
    printed
}

/// A value of the enum `E`. One that only a later version knows stays a number.
fn named<E: TryFrom<i32> + Debug>(number: &i32) -> impl Debug {
    std::fmt::from_fn(|formatter| -> Result {
        match E::try_from(*number) {
            Ok(value) => value.fmt(formatter),
            Err(_) => number.fmt(formatter),
        }
    })
}
