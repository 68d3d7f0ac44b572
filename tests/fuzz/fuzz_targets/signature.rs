//! Fuzzes request signature verification: any signature is rejected, without a panic.
#![no_main]

use berth_controller::protocol::fuzz::signature;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (&str, &str, &[u8])| {
    let (value, date, body) = input;
    signature(value, date, body);
});
