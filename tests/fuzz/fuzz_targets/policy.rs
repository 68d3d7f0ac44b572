//! Fuzzes the IAM policy parser: any text is either rejected with the position of the error, or can be evaluated.
#![no_main]

use berth_types::fuzz::policy;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &str| {
    policy(input);
});
