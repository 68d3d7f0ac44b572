//! Fuzzes parsing the user data of a launch template.
#![no_main]

use berth_types::fuzz::user_data;
use libfuzzer_sys::fuzz_target;

// Remove libFuzzer's panic hook, which would abort on the YAML parser panic that the reader catches. An uncaught panic
// still aborts.
fuzz_target!(init: drop(std::panic::take_hook()), |input: &[u8]| {
    user_data(input);
});
