//! Fuzzes parsing the user data of a launch template.
#![no_main]

use berth_model::fuzz::user_data;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    user_data(input);
});
