//! A backup as a file: what it is of in a line that people can read, then the state of a cluster.
//!
//! ```text
//! BERTH BACKUP 1
//! {"clusterId":"…","takenAtMs":…,"sha256":"…"}
//! the state, to the end
//! ```

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// What a backup says of itself. Members are only ever added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Header {
    /// Whose state it is.
    pub cluster_id: String,
    /// Where that is.
    pub region: String,
    /// The account in its ARNs.
    pub account: String,
    /// How often the cluster was begun again from what was left of it.
    pub generation: u64,
    /// When it was taken, in milliseconds since 1970.
    pub taken_at_ms: i64,
    /// The revision of the state.
    pub revision: u64,
    /// The version of the controller that wrote it.
    pub version: String,
    /// Clusters in it.
    pub clusters: u64,
    /// Active services in it.
    pub services: u64,
    /// Tasks in it that ran.
    pub running_tasks: u64,
    /// Registered instances in it.
    pub instances: u64,
    /// Of the state, in hexadecimal digits.
    pub sha256: String,
}

/// Why bytes are not a backup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// They do not begin like one.
    #[error("it is not a Berth backup: it does not begin with `BERTH BACKUP`")]
    Foreign,
    /// A later Berth wrote them.
    #[error("it has format version {0}, but this release reads version 1: restore it with a newer release")]
    Version(String),
    /// The second line is not what it should be.
    #[error("it is damaged: its metadata cannot be read")]
    Description,
    /// The end is missing, or bytes have changed.
    #[error("it is damaged or truncated: checksum mismatch")]
    Checksum,
}

const MAGIC: &str = "BERTH BACKUP ";
const VERSION: &str = "1";

/// Longer first lines are not ours.
const LINE_BYTES: usize = 64 << 10;

/// What comes before the bytes of a state.
#[must_use]
pub fn head(header: Header, state: &[u8]) -> Vec<u8> {
    let header = Header { sha256: checksum(state), ..header };
    let line = serde_json::to_string(&header).expect("text and numbers are JSON");
    format!("{MAGIC}{VERSION}\n{line}\n").into_bytes()
}

/// What a backup says of itself, and the state in it. Everything is checked.
pub fn read(bytes: &[u8]) -> Result<(Header, &[u8]), Error> {
    let (first, rest) = line(bytes).ok_or(Error::Foreign)?;
    let version = first.strip_prefix(MAGIC).ok_or(Error::Foreign)?;
    if version != VERSION {
        return Err(Error::Version(version.chars().take(16).collect()));
    }
    let (second, state) = line(rest).ok_or(Error::Description)?;
    let header: Header = serde_json::from_str(second).map_err(|_malformed| Error::Description)?;
    if header.sha256 == checksum(state) { Ok((header, state)) } else { Err(Error::Checksum) }
}

fn line(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let end = bytes.iter().take(LINE_BYTES).position(|byte| *byte == b'\n')?;
    Some((std::str::from_utf8(&bytes[..end]).ok()?, &bytes[end + 1..]))
}

/// SHA-256 as text.
pub fn checksum(state: &[u8]) -> String {
    digest(&SHA256, state).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup() -> Vec<u8> {
        let header = Header { cluster_id: "c".to_owned(), revision: 7, ..Header::default() };
        [head(header, b"state\n"), b"state\n".to_vec()].concat()
    }

    #[test]
    fn what_is_written_is_read() {
        let backup = backup();
        let (header, state) = read(&backup).unwrap();
        assert_eq!((header.cluster_id.as_str(), header.revision, state), ("c", 7, &b"state\n"[..]));
    }

    #[test]
    fn what_is_cut_short_or_changed_is_refused() {
        let backup = backup();
        for length in 0..backup.len() {
            assert!(read(&backup[..length]).is_err(), "cut at {length}");
        }
        let mut changed = backup.clone();
        *changed.last_mut().unwrap() = b' ';
        assert_eq!(read(&changed), Err(Error::Checksum));
        assert_eq!(read(b"BERTH BACKUP 2\n{}\n"), Err(Error::Version("2".to_owned())));
        assert_eq!(read(b"PK\x03\x04"), Err(Error::Foreign));
    }
}
