//! Fuzzes decoding Raft log entries: any input is either rejected or survives an encode and decode round trip.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| berth_validation::fuzz::entry(bytes));
