//! Fuzzes the model's parsers for small languages, such as schedule expressions.
#![no_main]

use berth_validation::fuzz::text;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &str| {
    text(input);
    let _ = berth_validation::acm::settings::dns_host(input);
});
