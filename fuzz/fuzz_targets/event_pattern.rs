//! Any text, as an event pattern or an input template, and the event for it.
#![no_main]

use berth_model::fuzz::event_pattern;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &str| {
    event_pattern(input);
});
