//! Encrypts what browsers keep of a login, and splits a session over cookies.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use berth_process::entropy::Entropy;
use http::{HeaderMap, HeaderValue};
use prost::Message;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;

use crate::http::cookie;
use crate::limits::{SESSION_COOKIE_BYTES, SESSION_COOKIES};

/// Encrypts messages for one context. They cannot be decrypted in any other.
pub(crate) struct Cipher(LessSafeKey);

/// Joins the cookies `NAME-0`, `NAME-1` and so on.
pub(crate) fn read_cookies(headers: &HeaderMap, name: &str) -> Vec<u8> {
    let mut text = Vec::new();
    for number in 0..SESSION_COOKIES {
        let name = format!("{name}-{number}");
        let part = cookie::request_values(headers, &name).next().unwrap_or_default();
        text.extend_from_slice(part);
        if part.len() < SESSION_COOKIE_BYTES {
            break;
        }
    }
    text
}

/// Returns the `Set-Cookie` values that store `text` and delete the unused parts, or `None` if it is too long.
pub(crate) fn write_cookies(
    name: &str,
    text: &str,
    seconds: i64,
    same_site: &str,
) -> Option<Vec<HeaderValue>> {
    let (mut rest, mut cookies) = (text, Vec::new());
    for number in 0..SESSION_COOKIES {
        let (part, more) = rest.split_at_checked(rest.len().min(SESSION_COOKIE_BYTES))?;
        let seconds = if part.is_empty() { 0 } else { seconds };
        cookies.push(secure_cookie(&format!("{name}-{number}"), part, seconds, same_site)?);
        rest = more;
    }
    rest.is_empty().then_some(cookies)
}

pub(crate) fn secure_cookie(name: &str, value: &str, seconds: i64, same_site: &str) -> Option<HeaderValue> {
    format!("{name}={value}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite={same_site}")
        .try_into()
        .ok()
}

// === impl Cipher ===

impl Cipher {
    pub(crate) fn new(key: &[u8], context: &[&str]) -> Self {
        let mut derived = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
        for part in context {
            derived.update(&(part.len() as u64).to_be_bytes());
            derived.update(part.as_bytes());
        }
        let key = UnboundKey::new(&CHACHA20_POLY1305, derived.sign().as_ref());
        Self(LessSafeKey::new(key.expect("a SHA-256 tag has the length of a key")))
    }

    pub(crate) fn seal(&self, message: &impl Message, entropy: &Entropy) -> String {
        let (mut nonce, mut bytes) = ([0; NONCE_LEN], message.encode_to_vec());
        entropy.fill(&mut nonce);
        self.0
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes)
            .expect("a message is far shorter than the cipher's limit");
        URL_SAFE_NO_PAD.encode([nonce.as_slice(), &bytes].concat())
    }

    pub(crate) fn open<M: Message + Default>(&self, text: &[u8]) -> Option<M> {
        let mut bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (nonce, rest) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let opened = self.0.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), rest).ok()?;
        M::decode(&*opened).ok()
    }
}

#[cfg(test)]
mod tests {
    use http::header::COOKIE;

    use super::*;

    #[test]
    fn only_an_unchanged_message_opens_and_only_in_its_context() {
        let cipher = Cipher::new(b"k", &["a", "b"]);
        let text = cipher.seal(&"alice".to_owned(), &Entropy::seeded(1)).into_bytes();
        assert_eq!(cipher.open::<String>(&text).unwrap(), "alice");
        assert_eq!(Cipher::new(b"k", &["ab", ""]).open::<String>(&text), None);
        assert_eq!(Cipher::new(b"l", &["a", "b"]).open::<String>(&text), None);
        for at in 0..text.len() {
            let mut changed = text.clone();
            changed[at] ^= 1;
            assert_eq!((cipher.open::<String>(&changed), cipher.open::<String>(&text[..at])), (None, None));
        }
    }

    #[test]
    fn a_session_is_split_over_at_most_four_cookies() {
        for length in [1, 4_000, 4_001, 16_000] {
            let text = "x".repeat(length);
            let cookies = write_cookies("S", &text, 1, "Lax").unwrap();
            let headers: HeaderMap = cookies.into_iter().map(|it| (COOKIE, it)).collect();
            assert_eq!(read_cookies(&headers, "S"), text.as_bytes());
        }
        assert_eq!(write_cookies("S", &"x".repeat(16_001), 1, "Lax"), None);
    }
}
