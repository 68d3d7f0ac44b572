//! Any bytes, as files of metrics.
#![no_main]

use berth_controller::store::metrics::fuzz;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| fuzz(bytes));
