//! Fuzzes what scheduled backups parse: a host's frames, the URL of a store, and the times in labels.
#![no_main]

use berth_backup::protocol::{self, Request};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(Some((request, body))) = protocol::take::<Request>(&mut bytes.into())
        && request.is_allowed_for_host(&body, true)
    {
        assert!(!format!("{request:?}").contains(".."));
    }
    let text = String::from_utf8_lossy(bytes);
    let _ = berth_types::backup::location::Location::parse(&text);
    let _ = berth_types::volume::label::parse_interval(&text);
});
