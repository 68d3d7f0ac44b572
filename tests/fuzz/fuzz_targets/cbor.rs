//! Fuzzes decoding arbitrary CBOR as any API message.
#![no_main]

use berth_controller::protocol::fuzz::cbor;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (u16, &[u8])| {
    let (place, body) = input;
    cbor(place, body);
});
