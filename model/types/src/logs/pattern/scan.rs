//! The scanner that reads a filter pattern from left to right.

use regex::{Regex, RegexBuilder};

use super::PatternError;
use crate::core::limits::REGEX_DEPTH;

/// The maximum compiled size of a regular expression; a larger one is rejected.
const REGEX_BYTES: usize = 1 << 18;

/// A cursor over the text of a filter pattern.
pub(super) struct Scanner<'a> {
    text: &'a str,
    at: usize,
}

// === impl Scanner ===

impl<'a> Scanner<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    /// Skips white space and returns the remaining text.
    pub(super) fn rest(&mut self) -> &'a str {
        let rest = &self.text[self.at..];
        let rest = rest.trim_start();
        self.at = self.text.len() - rest.len();
        rest
    }

    /// Consumes `token` if it comes next, and returns whether it did.
    pub(super) fn eat(&mut self, token: &str) -> bool {
        let is_next = self.rest().starts_with(token);
        if is_next {
            self.at += token.len();
        }
        is_next
    }

    /// Consumes `word` if it is the next whole word, ignoring case, and returns whether it did.
    pub(super) fn eat_word(&mut self, word: &str) -> bool {
        let rest = self.rest();
        let is_next = rest.get(..word.len()).is_some_and(|found| found.eq_ignore_ascii_case(word))
            && !rest[word.len()..].starts_with(|next: char| next.is_alphanumeric());
        if is_next {
            self.at += word.len();
        }
        is_next
    }

    pub(super) fn expect(&mut self, token: &str) -> Result<(), PatternError> {
        if self.eat(token) { Ok(()) } else { Err(self.invalid(format!("expected {token}"))) }
    }

    /// Returns an error if any text other than white space remains.
    pub(super) fn finish(&mut self) -> Result<(), PatternError> {
        if self.rest().is_empty() { Ok(()) } else { Err(self.invalid("unexpected text".to_owned())) }
    }

    /// Consumes and returns the characters that satisfy `wanted`, which may be none. Does not skip white space first.
    pub(super) fn take_while(&mut self, wanted: impl Fn(char) -> bool) -> &'a str {
        let rest = &self.text[self.at..];
        let end = rest.find(|char: char| !wanted(char)).unwrap_or(rest.len());
        self.at += end;
        &rest[..end]
    }

    /// Consumes a string quoted with `mark` and returns its contents. A backslash escapes `mark` or another backslash.
    pub(super) fn quoted(&mut self, mark: char) -> Result<String, PatternError> {
        let begin = self.at;
        let rest = &self.text[self.at..];
        let mut chars = rest.char_indices().skip(1);
        let mut text = String::new();
        while let Some((offset, char)) = chars.next() {
            if char == mark {
                self.at += offset + char.len_utf8();
                return Ok(text);
            }
            match char {
                '\\' => match chars.next() {
                    Some((_, escaped)) if escaped == mark || escaped == '\\' => text.push(escaped),
                    Some((_, other)) => text.extend(['\\', other]),
                    None => break,
                },
                char => text.push(char),
            }
        }
        self.at = begin;
        Err(self.invalid(format!("unclosed {mark}")))
    }

    /// Consumes and compiles a regular expression between percent signs.
    pub(super) fn regex(&mut self) -> Result<Regex, PatternError> {
        let begin = self.at;
        let rest = &self.text[self.at + 1..];
        let Some(end) = rest.find('%') else {
            return Err(self.invalid("unclosed %".to_owned()));
        };
        self.at += end + 2;
        let compiled =
            RegexBuilder::new(&rest[..end]).size_limit(REGEX_BYTES).nest_limit(REGEX_DEPTH).build();
        compiled.map_err(|_| {
            self.at = begin;
            self.invalid("invalid regular expression".to_owned())
        })
    }

    pub(super) fn invalid(&self, message: String) -> PatternError {
        PatternError { message, at: self.text[..self.at].chars().count() + 1 }
    }
}
