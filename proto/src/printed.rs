//! `Debug` output of messages, for logs and errors. It shows enum values by name, and omits fields that the schema
//! marks as secret.

use std::fmt::{Debug, DebugStruct, Formatter, Result};

generated!("printed");

/// Formats a message's name and fields. The caller finishes the returned `DebugStruct`.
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

/// Formats a value of the enum `E` by name. An unknown value, such as one from a later Berth version, is formatted as a
/// number.
fn named<E: TryFrom<i32> + Debug>(number: &i32) -> impl Debug {
    std::fmt::from_fn(|formatter| -> Result {
        match E::try_from(*number) {
            Ok(value) => value.fmt(formatter),
            Err(_) => number.fmt(formatter),
        }
    })
}
