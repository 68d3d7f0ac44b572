//! Any text as an IAM policy: it is rejected with a position, or it can be evaluated.
#![no_main]

use berth_model::fuzz::policy;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &str| {
    policy(input);
});
