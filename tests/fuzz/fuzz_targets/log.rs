//! Fuzzes reading the Raft log's journal: any input is read up to its first incomplete or corrupt record.
#![no_main]

use libfuzzer_sys::fuzz_target;
use berth_raft::fuzz;

fuzz_target!(|input: (u64, &[u8])| {
    let (generation, bytes) = input;
    fuzz(bytes, generation);
});
