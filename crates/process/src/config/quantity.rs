//! Parses and formats numbers with a unit: `10s`, `1h30m`, `64MiB`.

/// An error in parsing a duration or a size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The text is not a sequence of numbers with units.
    #[error("{text:?} is not a {what}: write it as {example}")]
    Malformed {
        text: String,
        /// The kind of quantity: `duration` or `size`.
        what: &'static str,
        /// Examples of valid values.
        example: &'static str,
    },
    /// The value is zero, which is ambiguous: it could mean never, immediately or unlimited.
    #[error("{text:?} is zero: a {what} must be greater than zero")]
    Zero {
        text: String,
        /// The kind of quantity: `duration` or `size`.
        what: &'static str,
    },
    /// The value overflows a `u64` in the smallest unit.
    #[error("{text:?} is too large for a {what}")]
    TooLarge {
        text: String,
        /// The kind of quantity: `duration` or `size`.
        what: &'static str,
    },
}

/// The syntax of one kind of quantity, such as durations or sizes.
pub(super) struct Notation {
    pub(super) what: &'static str,
    pub(super) example: &'static str,
    /// The unit names and their factors, from largest to smallest. The last unit must have the factor 1.
    pub(super) units: &'static [(&'static str, u64)],
}

// === impl Notation ===

impl Notation {
    /// Parses text such as `1h30m`, and returns the sum of its parts in the smallest unit. Zero is an error.
    pub(super) fn parse(&self, text: &str) -> Result<u64, ParseError> {
        let (mut rest, mut total) = (text.trim(), 0_u64);
        if rest.is_empty() {
            return Err(self.malformed(text));
        }
        while !rest.is_empty() {
            let (number, after) = split(rest, |c| c.is_ascii_digit());
            let (unit, after) = split(after, |c| c.is_ascii_alphabetic());
            let known = self.units.iter().find(|(name, _)| *name == unit);
            let (Some((_, factor)), false) = (known, number.is_empty()) else {
                return Err(self.malformed(text));
            };
            let part = number.parse::<u64>().ok().and_then(|number| number.checked_mul(*factor));
            total = part.and_then(|part| total.checked_add(part)).ok_or_else(|| self.too_large(text))?;
            rest = after;
        }
        if total == 0 {
            return Err(ParseError::Zero { text: text.to_owned(), what: self.what });
        }
        Ok(total)
    }

    /// Formats `count` in the largest unit that divides it exactly.
    pub(super) fn render(&self, count: u64) -> String {
        let exact = self.units.iter().find(|(_, factor)| count.is_multiple_of(*factor));
        let (unit, factor) = exact.expect("the smallest unit has the factor 1");
        format!("{}{unit}", count / factor)
    }

    pub(super) fn too_large(&self, text: &str) -> ParseError {
        ParseError::TooLarge { text: text.to_owned(), what: self.what }
    }

    fn malformed(&self, text: &str) -> ParseError {
        ParseError::Malformed { text: text.to_owned(), what: self.what, example: self.example }
    }
}

fn split(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}
