//! Fuzzes the image archive reader: any file is either rejected or has all its layers within the file's bounds.
#![no_main]

use libfuzzer_sys::fuzz_target;

// Include the source by path, so that the rest of the library is not instrumented.
#[path = "../../../client/src/image"]
#[allow(dead_code, reason = "the rest is used by the CLI")]
mod image {
    pub(crate) mod archive;
}

fuzz_target!(|file: &[u8]| {
    let images = image::archive::read(std::io::Cursor::new(file)).unwrap_or_default();
    for layer in images.iter().flat_map(|image| &image.layers) {
        assert!(layer.extent.offset + layer.extent.size <= file.len() as u64);
    }
});
