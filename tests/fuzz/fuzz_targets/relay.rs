//! Fuzzes the proxy's HTTP relay by comparing it with hyper on the same request and response. The input consists of one
//! byte that sets the read size, then the request, a zero byte and the response.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let [read_size, rest @ ..] = input else { return };
    let mut parts = rest.splitn(2, |byte| *byte == 0);
    let (first, second) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    if !berth_proxy::fuzz::relay(first, second, *read_size) {
        // Most inputs are not valid requests, so reuse them to test response parsing.
        let response = [b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n", rest].concat();
        berth_proxy::fuzz::relay(b"GET / HTTP/1.1\r\n\r\n", &response, *read_size);
    }
});
