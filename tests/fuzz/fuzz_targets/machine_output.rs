//! Fuzzes parsing the output of `virsh`, of a machine in an `ssh` driver's pool, and of the kernel.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../../agent/src/kernel_table.rs"]
mod kernel_table;

fuzz_target!(|output: &str| {
    berth_driver::fuzz_virsh(output);
    berth_driver::fuzz_ssh(output);
    if let Some(number) = kernel_table::field(output, "anon") {
        assert!(output.contains(&number.to_string()));
    }
});
