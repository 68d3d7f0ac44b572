//! Fuzzes reading the files of the metrics store.
#![no_main]

use berth_controller::store::metrics::fuzz;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| fuzz(bytes));
