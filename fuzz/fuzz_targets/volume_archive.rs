//! Any file as a volume backup is rejected or read, without a panic.
#![no_main]

use berth_process::volume_archive;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|file: &[u8]| {
    let _ = volume_archive::verify(file, std::io::sink());
});
