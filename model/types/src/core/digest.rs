//! Content digests in the format of the OCI image specification.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// A content digest: `sha256:HEX` or `sha512:HEX`, in lower case. It is safe to use as a file name or in a URL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Digest(Arc<str>);

/// The hash function of a digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Algorithm {
    Sha256,
    Sha512,
}

/// The error for a string that is not a valid digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a digest is sha256: or sha512: followed by the hash in lower-case hexadecimal")]
pub struct InvalidDigest;

/// The length of `sha256:` and of `sha512:`.
const PREFIX_LENGTH: usize = 7;

// === impl Algorithm ===

impl Algorithm {
    /// Returns the algorithm's name as it appears in a digest.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "sha256",
            Self::Sha512 => "sha512",
        }
    }
}

// === impl Digest ===

impl Digest {
    /// Creates a digest from the raw output of the hash function.
    pub fn new(algorithm: Algorithm, hash: &[u8]) -> Self {
        Self(format!("{}:{}", algorithm.name(), hex::encode(hash)).into())
    }

    pub fn algorithm(&self) -> Algorithm {
        if self.0.starts_with("sha512") { Algorithm::Sha512 } else { Algorithm::Sha256 }
    }

    /// Returns the hexadecimal hash, without the algorithm prefix.
    pub fn hex(&self) -> &str {
        &self.0[PREFIX_LENGTH..]
    }

    /// Returns the whole digest, including the algorithm prefix.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Digest {
    type Err = InvalidDigest;

    fn from_str(text: &str) -> Result<Self, InvalidDigest> {
        let (algorithm, hex) = text.split_once(':').ok_or(InvalidDigest)?;
        let is_valid = matches!((algorithm, hex.len()), ("sha256", 64) | ("sha512", 128))
            && hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        if is_valid { Ok(Self(text.into())) } else { Err(InvalidDigest) }
    }
}

impl TryFrom<String> for Digest {
    type Error = InvalidDigest;

    fn try_from(text: String) -> Result<Self, InvalidDigest> {
        text.parse()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_known_algorithms_in_lower_case_are_digests() {
        let hex = "a".repeat(64);
        assert_eq!(format!("sha256:{hex}").parse::<Digest>().unwrap().hex(), hex);
        let traversal = format!("sha256:{}a", "../".repeat(21));
        for text in
            [format!("sha512:{hex}"), format!("md5:{hex}"), format!("sha256:{}", "A".repeat(64)), traversal]
        {
            assert_eq!(text.parse::<Digest>(), Err(InvalidDigest), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_digest_round_trips_through_text(short: [u8; 32], long in prop::collection::vec(any::<u8>(), 64)) {
            for (algorithm, hash) in [(Algorithm::Sha256, &short[..]), (Algorithm::Sha512, &long[..])] {
                let digest = Digest::new(algorithm, hash);
                prop_assert_eq!(digest.algorithm(), algorithm);
                prop_assert_eq!(digest.as_str().parse(), Ok(digest.clone()));
            }
        }
    }
}
