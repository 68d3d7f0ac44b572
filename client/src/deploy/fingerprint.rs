//! Names secrets and settings by their content.

use std::num::NonZeroU32;

use ring::pbkdf2;

/// The fingerprint in a secret's name is visible to anyone who can read the task definition. A slow, salted hash makes
/// guessing a password from it expensive.
const HASH_ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).expect("the constant is not zero");

/// Returns the name of the secret that holds one value of a service's file or variable. Another value gets another name, so
/// that a change is a deployment, and a rollback finds the earlier value.
pub(super) fn secret_name(family: &str, key: &str, content: &[u8]) -> String {
    let key = key.replace(|char: char| !char.is_ascii_alphanumeric() && !"._-".contains(char), "-");
    let prefix = format!("compose/{family}/{key}");
    // HMAC pads a short key with zeros, so the salt includes the length to distinguish "a" from "a\0".
    let salt = format!("{prefix} {}", content.len());
    format!("{prefix}-{}", fingerprint(&salt, content))
}

pub(super) fn fingerprint(salt: &str, content: &[u8]) -> String {
    let mut hash = [0; 8];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, HASH_ROUNDS, salt.as_bytes(), content, &mut hash);
    hex::encode(hash)
}

/// Returns a checksum of `text`, as 32 hexadecimal digits.
pub fn checksum(text: &str) -> String {
    berth_process::backup::checksum(text.as_bytes())[..32].to_owned()
}
