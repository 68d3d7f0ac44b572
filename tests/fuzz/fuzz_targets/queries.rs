//! Fuzzes CloudWatch metric math: evaluating any expression is bounded, and paging does not change the result.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    berth_validation::fuzz::queries(text);
});
