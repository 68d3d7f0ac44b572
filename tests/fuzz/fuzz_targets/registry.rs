//! Fuzzes parsing the paths, ranges and authentication challenges of the OCI Distribution API.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &str| {
    berth_controller::registry::fuzz(input);
});
