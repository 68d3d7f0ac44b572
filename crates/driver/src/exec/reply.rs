//! Finds the reply in the output of an `exec` driver: the last line that starts with `{`.
//!
//! If that line is malformed, the call fails. An earlier line is never used instead, because it could be a progress
//! message or an empty page of results.

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::contract::{Description, Error, Machine, State};
use crate::{limits, validate};

#[derive(Debug, PartialEq)]
pub(super) enum Reply<T> {
    Success(T),
    Error(Error),
    Invalid(String),
    Missing,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Page {
    /// This field is required, so that the reply `{}` is not mistaken for an empty list.
    pub(super) machines: Vec<Machine>,
    pub(super) next_token: Option<String>,
}

#[derive(Debug, PartialEq, Deserialize)]
pub(super) struct Deleted {
    pub(super) state: State,
}

#[derive(Deserialize)]
pub(super) struct Console {
    pub(super) text: String,
}

/// Parses and validates `output` as each kind of reply, and panics if a result exceeds its limits.
#[doc(hidden)]
pub fn fuzz(output: &[u8]) {
    let is_line = |text: &str| text.len() <= limits::MESSAGE_BYTES && !text.contains(char::is_control);
    match parse(output, false) {
        Reply::Success(Page { machines, .. }) => {
            for machine in validate::machines(machines, "c").unwrap_or_default() {
                assert!(
                    machine.belongs_to("c") && validate::is_token(&machine.token) && is_line(&machine.id)
                );
            }
        }
        Reply::Error(error) => assert!(is_line(&validate::error(error).message)),
        Reply::Invalid(_) | Reply::Missing => {}
    }
    if let Reply::Success(description) = parse::<Description>(output, true)
        && validate::description(&description).is_ok()
    {
        assert!(description.shapes.iter().all(|shape| shape.cpu > 0.0 && is_line(&shape.name)));
    }
    if let Reply::Success(Console { text }) = parse(output, false) {
        assert!(!validate::console(&text).contains('\u{1b}'));
    }
}

/// Parses the reply in a driver's output. If `is_truncated` is set, the first line is incomplete and is ignored.
pub(super) fn parse<T: DeserializeOwned>(output: &[u8], is_truncated: bool) -> Reply<T> {
    #[derive(Deserialize)]
    struct Envelope {
        error: Option<Error>,
    }
    let lines = output.split(|byte| *byte == b'\n').skip(usize::from(is_truncated));
    let Some(line) = lines.filter(|line| line.trim_ascii_start().starts_with(b"{")).last() else {
        return Reply::Missing;
    };
    let parsed = serde_json::from_slice(line).and_then(|Envelope { error }| match error {
        Some(error) => Ok(Reply::Error(error)),
        None => serde_json::from_slice(line).map(Reply::Success),
    });
    parsed.unwrap_or_else(|error| match error.is_eof() {
        true => Reply::Invalid("it must be a complete JSON object on a single line".to_owned()),
        false => Reply::Invalid(error.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::contract::Code;

    const PAGE: &str = r#"{"machines":[{"id":"1","token":"i-1","state":"running","tags":{"berth:cluster":"c"}}],"nextToken":"n"}"#;

    #[test]
    fn a_reply_without_a_valid_machine_list_is_not_an_empty_list() {
        for text in
            ["{}", "{\"machines\":null}", "{\n\"machines\": []\n}", "{\"machines\":[],\"error\":\"no\"}"]
        {
            assert!(matches!(parse::<Page>(text.as_bytes(), false), Reply::Invalid(_)), "{text}");
        }
        assert_eq!(parse::<Page>(b"[]\nnull\n", false), Reply::Missing);
        assert_eq!(parse::<Page>(b"{\"machines\":[]}\n", true), Reply::Missing);
        let error = br#"{"machines":[],"error":{"code":"new","message":"m"}}"#;
        assert_eq!(parse::<Page>(error, false), Reply::Error(Error::new(Code::Unknown, "m")));
    }

    proptest! {
        #[test]
        fn noise_does_not_change_the_reply(before in any::<Vec<u8>>(), after in "([^{\\s][^\n]{0,20}\n){0,3}") {
            let output = [&before[..], b"\n{\"machines\":[]}\n ", PAGE.as_bytes(), b"\r\n", after.as_bytes()].concat();
            prop_assert_eq!(parse::<Page>(&output, false), Reply::Success(serde_json::from_str(PAGE).unwrap()));
        }

        #[test]
        fn an_incomplete_reply_is_not_replaced_by_an_earlier_line(length in 1..PAGE.len()) {
            let output = format!("{{\"machines\":[]}}\n{}", &PAGE[..length]);
            prop_assert!(matches!(parse::<Page>(output.as_bytes(), false), Reply::Invalid(_)));
        }

        #[test]
        fn a_damaged_reply_stays_within_the_limits(at in 0..PAGE.len(), text in "[ -~]{0,3}|\\\\u001b") {
            fuzz([&PAGE[..at], text.as_str(), &PAGE[at..]].concat().as_bytes());
        }
    }
}
