//! Fuzzes the proxy's ARP parser with arbitrary Ethernet frames.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|frame: &[u8]| berth_proxy::fuzz::neighbour(frame));
