//! Fuzzes the length checks on the request of any operation, and the YAML reader for AppSpec files and the CLI's input.
#![no_main]

use berth_yaml::core_schema::{Keys, to_json};
use libfuzzer_sys::fuzz_target;

// Remove libFuzzer's panic hook, which would abort on the YAML parser panic that the reader catches. An uncaught panic
// still aborts.
fuzz_target!(init: drop(std::panic::take_hook()), |input: (u16, &[u8])| {
    berth_controller::api::lengths::fuzz(input.0, input.1);
    if let Ok(document) = berth_yaml::parse_single(&String::from_utf8_lossy(input.1), &mut (1 << 20)) {
        let _ = (to_json(&document, Keys::Literal), to_json(&document, Keys::Merged));
    }
});
