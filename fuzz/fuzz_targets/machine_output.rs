//! Fuzzes parsing the output of `virsh`, and of a machine in an `ssh` driver's pool.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|output: &str| {
    berth_driver::fuzz_virsh(output);
    berth_driver::fuzz_ssh(output);
});
