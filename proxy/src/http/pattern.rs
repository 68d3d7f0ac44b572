//! Compiled patterns and CIDR blocks for rule conditions.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use regex::bytes::{Regex, RegexBuilder};
use tracing::warn;

use crate::limits::EXPRESSION_BYTES;

/// A set of compiled patterns. A text matches if any pattern matches.
#[derive(Debug, Default)]
pub(crate) struct Patterns(Vec<Regex>);

/// Whether matching is case-sensitive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Case {
    Sensitive,
    Insensitive,
}

/// A CIDR block. It contains only addresses of its own family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CidrBlock(IpNet);

// === impl Patterns ===

impl Patterns {
    /// Compiles wildcard patterns, in which `*` matches any text and `?` any one character, and regular expressions.
    pub(crate) fn new(patterns: &[String], expressions: &[String], case: Case) -> Self {
        let fixed = patterns.iter().map(|pattern| wildcards(pattern, Escape::Nothing));
        Self(fixed.chain(expressions.iter().cloned()).filter_map(|one| expression(&one, case)).collect())
    }

    /// Compiles one wildcard pattern in which a backslash makes the next character literal.
    pub(crate) fn escaped(pattern: &str, case: Case) -> Self {
        Self(expression(&wildcards(pattern, Escape::Backslash), case).into_iter().collect())
    }

    pub(crate) fn is_match(&self, text: &[u8]) -> bool {
        self.0.iter().any(|pattern| pattern.is_match(text))
    }
}

/// The escape character of a wildcard pattern, if it has one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Escape {
    Nothing,
    Backslash,
}

/// Translates a wildcard pattern into a regular expression.
fn wildcards(pattern: &str, escape: Escape) -> String {
    let mut text = String::from("(?s-u)^");
    let mut chars = pattern.chars();
    while let Some(char) = chars.next() {
        match char {
            '*' => text.push_str(".*"),
            '?' => text.push('.'),
            '\\' if escape == Escape::Backslash => {
                let meant = chars.next().unwrap_or('\\');
                text.push_str(&regex::escape(meant.encode_utf8(&mut [0; 4])));
            }
            other => text.push_str(&regex::escape(other.encode_utf8(&mut [0; 4]))),
        }
    }
    text.push('$');
    text
}

/// Compiles a regular expression. Controllers reject invalid expressions. If one arrives anyway, it is logged and
/// matches nothing.
pub(crate) fn expression(text: &str, case: Case) -> Option<Regex> {
    let mut builder = RegexBuilder::new(text);
    builder.case_insensitive(case == Case::Insensitive).size_limit(EXPRESSION_BYTES);
    let built = builder.build();
    built
        .inspect_err(
            |error| warn!(%error, expression = text, "invalid rule condition; it matches no request"),
        )
        .ok()
}

/// Converts the replacement text of a rewrite rule to the syntax of the regex crate. In the input, `$1` means the first
/// capture group regardless of the next character, and any other `$` is literal.
pub(crate) fn replacement(text: &str) -> String {
    let (mut read, mut chars) = (String::new(), text.chars().peekable());
    while let Some(char) = chars.next() {
        match (char, chars.peek()) {
            ('$', Some(digit)) if digit.is_ascii_digit() => {
                write!(read, "${{{digit}}}").expect("writing to a String cannot fail");
                chars.next();
            }
            ('$', _) => read.push_str("$$"),
            (other, _) => read.push(other),
        }
    }
    read
}

// === impl CidrBlock ===

impl CidrBlock {
    /// Creates the CIDR block `address/prefix`.
    pub(crate) const fn new(address: Ipv4Addr, prefix: u8) -> Self {
        Self(IpNet::V4(Ipv4Net::new_assert(address, prefix)))
    }

    /// Parses a block as controllers do. They accept a prefix such as `/008`, which `IpNet::from_str` rejects.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = text.split_once('/')?;
        IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok().map(|block| Self(block.trunc()))
    }

    /// Parses a list of blocks, and leaves out the invalid ones.
    pub(crate) fn parse_all(texts: &[String]) -> Vec<Self> {
        texts.iter().filter_map(|text| Self::parse(text)).collect()
    }

    pub(crate) fn prefix(self) -> u8 {
        self.0.prefix_len()
    }

    pub(crate) fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_text_and_other_characters_are_literal() {
        let rows = [
            ("*.example.com", "www.example.com", true),
            ("*.example.com", "example.com", false),
            ("*.example.com", "www.example.community", false),
            ("/img/?.png", "/img/a.png", true),
            ("/img/?.png", "/img/ab.png", false),
            ("/a+b", "/a+b", true),
            ("/a+b", "/aab", false),
            ("/a", "/A", false),
            ("/a", "/a\n", false),
        ];
        for (pattern, text, expected) in rows {
            let patterns = Patterns::new(&[pattern.to_owned()], &[], Case::Sensitive);
            assert_eq!(patterns.is_match(text.as_bytes()), expected, "{pattern} {text}");
        }
        assert!(Patterns::new(&["WWW.*".to_owned()], &[], Case::Insensitive).is_match(b"www.shop"));
        assert!(Patterns::new(&[], &["^/v[12]/".to_owned()], Case::Sensitive).is_match(b"/v2/x"));
        assert!(Patterns::escaped(r"a\*b*", Case::Insensitive).is_match(b"a*bc"));
        assert!(!Patterns::escaped(r"a\*b", Case::Insensitive).is_match(b"axb"));
    }

    #[test]
    fn a_group_reference_ends_after_one_digit() {
        let rewritten = |expression: &str, with: &str, text: &str| {
            let read = Regex::new(expression).expect("the regex is valid");
            let after = read.replace(text.as_bytes(), replacement(with).as_bytes()).into_owned();
            String::from_utf8(after).expect("the result is UTF-8")
        };
        assert_eq!(rewritten("^/v1/(.*)", "/api_$1_x", "/v1/a"), "/api_a_x");
        assert_eq!(rewritten("^/", "/$", "/a"), "/$a");
    }

    #[test]
    fn a_cidr_block_contains_only_its_addresses() {
        let has = |block: &str, address: &str| {
            CidrBlock::parse(block)
                .is_some_and(|block| block.contains(address.parse().expect("the address is valid")))
        };
        assert!(has("10.0.0.0/8", "10.255.0.1") && !has("10.0.0.0/8", "11.0.0.0"));
        assert!(has("0.0.0.0/0", "1.2.3.4") && has("1.2.3.4/32", "1.2.3.4") && !has("1.2.3.4/32", "1.2.3.5"));
        assert!(!has("10.0.0.0/33", "10.0.0.0") && !has("0.0.0.0/0", "::1"));
        assert!(has("fd00::/64", "fd00::7") && !has("fd00::/64", "fd01::7") && !has("::/0", "1.2.3.4"));
    }
}
