//! Fuzzes JWT verification, with a token on the first line of the input and a key set after it. The same text is also
//! tried as a host's token and key, and as a CA pin.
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
