//! Fuzzes the transcoder with any document as any API message: a document that decodes also survives an encode and
//! decode round trip.
#![no_main]

use berth_controller::protocol::fuzz::transcoder;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (u16, &[u8])| {
    let (place, document) = input;
    transcoder(place, document);
});
