//! Fuzzes JWT verification. The first line of the input is the token, and the rest is the key set. The two parts are
//! also verified as a host's token and key, and the first line is parsed as a pinned CA fingerprint.
#![no_main]

use berth_process::jwt::{KeySet, Token};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let (token, document) = text.split_once('\n').unwrap_or((text, text));
    let keys = KeySet::parse(document.as_bytes()).unwrap_or_default();
    let again = KeySet::parse(keys.to_json().as_bytes()).expect("a serialised key set parses");
    assert_eq!(again.to_json(), keys.to_json());
    let _ = berth_process::token::verify_host(token, document.as_bytes(), 0);
    if let Ok(pin) = token.parse::<berth_process::tls::Pin>() {
        assert_eq!(pin.to_string().parse(), Ok(pin));
    }
    if let Some(token) = Token::parse(token) {
        assert!(keys.verify(&token).is_none() || keys.has_key_for(&token));
    }
});
