//! Any bytes as the request of any operation, against its limits, and as an AppSpec file in YAML.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (u16, &[u8])| {
    berth_controller::api::lengths::fuzz(input.0, input.1);
    let _ = berth_controller::document::yaml(&String::from_utf8_lossy(input.1));
});
