//! Fuzzes EventBridge event patterns and input templates, together with the event that they are applied to.
#![no_main]

use berth_validation::fuzz::event_pattern;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &str| {
    event_pattern(input);
});
