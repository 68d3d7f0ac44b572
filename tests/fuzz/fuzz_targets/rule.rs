//! Fuzzes the conditions and rewrites of load balancer rules. The input has three lines: a pattern, a replacement and a
//! request URI.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let mut lines = text.splitn(3, '\n');
    let (first, second, third) = (
        lines.next().unwrap_or_default(),
        lines.next().unwrap_or_default(),
        lines.next().unwrap_or_default(),
    );
    berth_proxy::fuzz::pattern(first, third.as_bytes());
    berth_proxy::fuzz::rewrite(first, second, third);
});
