//! Fuzzes parsing the output of an `exec` driver.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|output: &[u8]| berth_driver::exec::fuzz(output));
