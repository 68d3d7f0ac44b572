//! Fuzzes the agent's DNS resolver: the response to any query can be parsed and is within the size limit.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (u64, &[u8])| {
    let (chance, question) = input;
    berth_agent::dns::fuzz::question(question, chance);
});
