//! Loads configuration files, and defines the value types that configurations use.
//!
//! A component has a `Config` that derives `Deserialize` and has a default for every field; [`load_file`] reads it from
//! TOML. Environment variables and command-line flags override the file, and clap parses them into the same types.
//! Durations and sizes are written with a unit and cannot be zero.
//!
//! All errors in a file are reported at once. Unknown keys are not errors, because a file must still load after a
//! downgrade to an older Berth. They are returned instead, so that startup can warn about them and `--check-config` can
//! reject them.

mod all_errors;
mod duration;
mod quantity;
mod size;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

pub use duration::NonZeroDuration;
pub use quantity::ParseError;
pub use size::NonZeroBytes;

/// An error in loading a configuration file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The file is not valid TOML, or contains invalid values.
    #[error("{path} is invalid:\n{}", mistakes.join("\n"))]
    Invalid {
        path: PathBuf,
        /// Every error in the file, with its line and column.
        mistakes: Vec<String>,
    },
}

/// Reads a `T` from the TOML file at `path`. Also returns the unknown keys, as dotted paths such as
/// `session.lost_after`.
pub fn load_file<T: DeserializeOwned + Default>(path: &Path) -> Result<(T, Vec<String>), Error> {
    let text = fs::read_to_string(path).map_err(|source| Error::Read { path: path.to_owned(), source })?;
    load_text(&text).map_err(|mistakes| Error::Invalid { path: path.to_owned(), mistakes })
}

/// Like [`load_file`], but parses a string. On failure, returns every error in `text`.
pub fn load_text<T: DeserializeOwned + Default>(text: &str) -> Result<(T, Vec<String>), Vec<String>> {
    all_errors::load(text)
}

#[cfg(test)]
mod tests;
