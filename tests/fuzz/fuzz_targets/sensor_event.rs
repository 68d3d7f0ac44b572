//! Fuzzes the decoder of the runtime sensor's events: any record gives detections within the limits of the protocol.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    berth_agent::monitor::fuzz::record(bytes);
});
