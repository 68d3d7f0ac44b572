//! Removes known secret values from text that may quote them, such as the error of a container engine.
//!
//! Mask text before truncating it, because a value that was cut is no longer found.

use std::collections::BTreeSet;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use serde_json::Value;

use super::http_url;

/// The placeholder for a secret. Source: CloudFormation's `NoEcho`.
pub const MASKED: &str = "****";
/// The feature level from which the URLs of alarms and API destinations are stored encrypted.
pub const SEALED_URL_LEVEL: u32 = 22;

/// The minimum length of a masked value. Shorter values would match inside ordinary words.
const VALUE_BYTES: usize = 4;
/// The minimum length of a line or a JSON member that is masked without the rest of its value.
const PART_BYTES: usize = 6;
/// The minimum length of a word with letters and digits that is taken for a token.
const TOKEN_BYTES: usize = 12;
/// The maximum number of parts of one value, which bounds the cost of a large file.
const PARTS: usize = 256;

/// Secret values and their parts, in their usual encodings and in lower case.
#[derive(Clone, Default)]
pub struct Mask(BTreeSet<String>);

/// Returns a URL with only its scheme and host, because the rest of a webhook's URL is often its password. Other text
/// is returned unchanged.
pub fn url(text: &str) -> String {
    match http_url::parse(text) {
        Some(url) => {
            format!("{}://{}/{MASKED}", url.scheme, url.authority.rsplit('@').next().unwrap_or_default())
        }
        None if http_url::has_scheme(text) => MASKED.to_owned(),
        None => text.to_owned(),
    }
}

// === impl Mask ===

impl Mask {
    pub fn of(values: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let mut mask = Self::default();
        for value in values {
            mask.add(value.as_ref());
        }
        mask
    }

    /// Adds a value, and the parts that a program may quote after parsing it.
    pub fn add(&mut self, value: &str) {
        self.add_encodings(value);
        self.add_encodings(value.trim_matches(|it: char| it.is_whitespace() || it.is_control()));
        self.add_encodings(password(value).unwrap_or_default());
        let document = serde_json::from_str(value).unwrap_or_default();
        let lines = value.split(|it: char| it.is_control() || it == ',').map(str::trim);
        let tokens = value.split(|it: char| !it.is_alphanumeric() && !"-_".contains(it)).filter(|word| {
            word.len() >= TOKEN_BYTES && word.contains(char::is_numeric) && word.contains(char::is_alphabetic)
        });
        let parts = strings(&document).into_iter().chain(lines).chain(tokens);
        for part in parts.filter(|part| part.len() >= PART_BYTES).take(PARTS) {
            self.add_encodings(part);
        }
    }

    /// Returns whether `text` contains a secret.
    pub fn matches(&self, text: &str) -> bool {
        let text = text.to_ascii_lowercase();
        self.0.iter().any(|form| text.contains(form))
    }

    /// Returns `text` with [`MASKED`] in place of each secret.
    pub fn apply(&self, text: &str) -> String {
        self.replace(text, MASKED)
    }

    /// Returns `text` with `placeholder` in place of each secret.
    pub fn replace(&self, text: &str, placeholder: &str) -> String {
        // Find all secrets first. Replacing them one by one would leave the rest of one that overlaps another.
        let lower = text.to_ascii_lowercase();
        let forms = self.0.iter().filter(|form| form.len() <= text.len());
        let found: BTreeSet<_> = forms
            .flat_map(|form| lower.match_indices(form))
            .map(|(at, form)| (at, at + form.len()))
            .collect();
        let (mut result, mut copied) = (String::new(), 0);
        for (start, end) in found {
            if start >= copied {
                result.extend([&text[copied..start], placeholder]);
            }
            copied = copied.max(end);
        }
        result + &text[copied..]
    }

    fn add_encodings(&mut self, value: &str) {
        if value.len() < VALUE_BYTES {
            return;
        }
        let unquoted = |quoted: String| quoted[1..quoted.len() - 1].to_owned();
        let json = unquoted(Value::from(value).to_string());
        let form: String = url::form_urlencoded::byte_serialize(value.as_bytes()).collect();
        let encodings = [
            value.to_owned(),
            unquoted(format!("{value:?}")),
            // Go's quoting, which Docker and runc use.
            json.replace("\\u00", "\\x"),
            json,
            form.replace('+', "%20"),
            form,
            STANDARD_NO_PAD.encode(value),
            URL_SAFE_NO_PAD.encode(value),
            hex::encode(value),
        ];
        self.0.extend(encodings.map(|text| text.to_ascii_lowercase()));
    }
}

impl fmt::Debug for Mask {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(MASKED)
    }
}

/// Returns the password of a URL as it is written. The URL may be invalid, which is when programs quote it.
fn password(url: &str) -> Option<&str> {
    Some(url.split_once("://")?.1.rsplit_once('@')?.0.split_once(':')?.1)
}

fn strings(document: &Value) -> Vec<&str> {
    match document {
        Value::String(text) => vec![text.as_str()],
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(members) => members.values().flat_map(strings).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn encodings_and_parts_are_masked() {
        let rows = [
            ("ab\0cd", r#"invalid "KEY=ab\x00cd""#, r#"invalid "KEY=****""#),
            ("a\"b c", r#"a\"b c, a%22b%20c, YSJiIGM="#, "****, ****, ****="),
            ("Hunter2\n", "no host hunter2.", "no host ****."),
            ("postgres://app:s3/t@db/shop", "postgres: bad password s3/t", "postgres: bad password ****"),
            (r#"{"password": "hunter2"}"#, "password hunter2", "password ****"),
            ("first line\nsecond line", "> second line", "> ****"),
            ("tcp://a1b2c3d4e5f6.example:1", "lookup a1b2c3d4e5f6.example", "lookup ****.example"),
            ("on", "connection", "connection"),
        ];
        for (secret, text, expected) in rows {
            assert_eq!(Mask::of([secret]).apply(text), expected);
        }
    }

    #[test]
    fn overlapping_secrets_leave_nothing() {
        assert_eq!(Mask::of(["abcd", "abcdef", "efgh"]).apply("<abcdefgh>"), "<****>");
    }

    #[test]
    fn a_url_keeps_only_its_host() {
        assert_eq!(url("https://a:b@chat.example:8443/hook?token"), "https://chat.example:8443/****");
        assert_eq!([url("http://a b/token"), url("arn:aws:sns")], ["****", "arn:aws:sns"]);
    }

    proptest! {
        #[test]
        fn no_secret_remains(secret in "[^*]{4,12}", before in ".{0,4}", after in ".{0,4}") {
            let masked = Mask::of([&secret]).apply(&[&*before, &*secret, &*after].concat());
            prop_assert!(!masked.contains(&secret));
        }
    }
}
