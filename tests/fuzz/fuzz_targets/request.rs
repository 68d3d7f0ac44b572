//! Fuzzes the proxy's handling of request paths, and of arbitrary bytes on an HTTP/1 connection.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let Some((read_size, rest)) = bytes.split_first() else { return };
    berth_proxy::fuzz::path(rest);
    berth_proxy::fuzz::login(rest);
    berth_proxy::fuzz::forwarded_for(rest);
    berth_proxy::fuzz::statuses(rest);
    berth_proxy::fuzz::request_stream(rest, *read_size);
});
