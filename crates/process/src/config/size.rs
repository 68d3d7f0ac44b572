//! Human-readable byte sizes in configuration, such as `64MiB`.

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::quantity::{Notation, ParseError};

/// A positive number of bytes, written as `512B`, `64KiB`, `64MiB`, `2GiB` or `1TiB`. Decimal units are rejected,
/// because `64MB` is ambiguous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NonZeroBytes(NonZeroU64);

const NOTATION: Notation = Notation {
    what: "size",
    example: "512B, 64KiB, 64MiB or 2GiB",
    units: &[("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)],
};

// === impl NonZeroBytes ===

impl NonZeroBytes {
    /// Creates a size in bytes. Returns `None` if `bytes` is zero.
    pub const fn new(bytes: u64) -> Option<Self> {
        match NonZeroU64::new(bytes) {
            Some(bytes) => Some(Self(bytes)),
            None => None,
        }
    }

    /// Creates a size in MiB, for default values. Zero is a compile error in a constant, and panics elsewhere.
    pub const fn from_mib(mib: u64) -> Self {
        Self::new(mib << 20).expect("a default is above zero")
    }

    /// Returns the number of bytes.
    pub const fn get(self) -> u64 {
        self.0.get()
    }
}

impl FromStr for NonZeroBytes {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let bytes = NOTATION.parse(text)?;
        Ok(Self::new(bytes).expect("the parser rejects zero"))
    }
}

impl TryFrom<String> for NonZeroBytes {
    type Error = ParseError;

    fn try_from(text: String) -> Result<Self, ParseError> {
        text.parse()
    }
}

impl fmt::Display for NonZeroBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&NOTATION.render(self.get()))
    }
}

impl From<NonZeroBytes> for String {
    fn from(bytes: NonZeroBytes) -> Self {
        bytes.to_string()
    }
}
