//! Fuzzes the length checks on the request of any operation, and the YAML parser for AppSpec files.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (u16, &[u8])| {
    berth_controller::api::lengths::fuzz(input.0, input.1);
    let _ = berth_controller::document::yaml(&String::from_utf8_lossy(input.1));
});
