//! Fuzzes the volume backup reader: any file is either read or rejected, without a panic.
#![no_main]

use berth_process::volume_archive;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|file: &[u8]| {
    let _ = volume_archive::verify(file, std::io::sink());
});
