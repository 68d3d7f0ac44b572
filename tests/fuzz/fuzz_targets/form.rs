//! Fuzzes decoding a URL-encoded form as any API message: the form is either decoded or rejected.
#![no_main]

use berth_controller::protocol::fuzz::form;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (u16, &[u8])| {
    let (place, text) = input;
    form(place, text);
});
