//! Fuzzes the readers of `berth doctor`: any firewall rules give a verdict, and no text lets a token past the redaction.
#![no_main]

use std::net::Ipv4Addr;

use libfuzzer_sys::fuzz_target;

// Include the source by path, because the CLI has no library target.
#[path = "../../../ctl/src/cmd/debugging/doctor"]
#[allow(dead_code, reason = "the rest is used by the CLI")]
mod doctor {
    pub(crate) mod redact;
    pub(crate) mod rules;
}

use doctor::redact;
use doctor::rules::{Packet, Rules};

fuzz_target!(|text: &str| {
    let address = Ipv4Addr::new(10, 0, 0, 1);
    let rules = Rules { filter: Some(text.to_owned()), nat: None, nftables: serde_json::from_str(text).ok() };
    rules.drops(&Packet { link: "eth0", source: address, destination: address, protocol: "udp", port: 4789 });

    redact::environment(text);
    let planted = "0f9e8d7c6b5a";
    assert!(text.contains(planted) || !redact::text(&format!("{text} --token {planted}")).contains(planted));
});
