//! Fuzzes the Compose loader: any project either loads or produces an error message. NUL bytes in the input separate
//! the project's files.
#![no_main]

use std::io::ErrorKind;
use std::path::Path;

use libfuzzer_sys::fuzz_target;

// Include the source by path, so that the rest of the library is not instrumented.
#[path = "../../../client/src/deploy/compose"]
#[allow(dead_code, unused_imports, reason = "the rest is used by the CLI")]
mod compose {
    pub(crate) mod load;
}

#[path = "../../../client/src/json"]
mod json {
    pub(crate) mod nearest;
}

use compose::load::{Host, Options, load_from};

const FILES: [&str; 4] = ["/p/compose.yaml", "/p/.env", "/p/compose.override.yaml", "/p/a"];

// Remove libFuzzer's panic hook, which would abort on the YAML parser panic that the loader catches. An uncaught panic
// still aborts.
fuzz_target!(init: drop(std::panic::take_hook()), |input: &[u8]| {
    let read = |path: &Path| {
        let found = FILES.iter().zip(input.split(|byte| *byte == 0)).find(|(name, _)| Path::new(name) == path);
        found.map(|(_, content)| content.to_vec()).ok_or_else(|| ErrorKind::NotFound.into())
    };
    let host = Host { current_dir: "/p".into(), environment: [].into(), read: &read };
    match load_from(&Options::default(), &host) {
        Ok(project) => assert!(project.printable()["services"].is_object()),
        Err(errors) => assert!(!errors.is_empty()),
    }
});
