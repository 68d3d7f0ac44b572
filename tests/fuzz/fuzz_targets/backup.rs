//! Fuzzes the backup reader: any file is either read or rejected, without a panic.
#![no_main]

use berth_process::backup;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|file: &[u8]| {
    let _ = backup::read(file);
});
