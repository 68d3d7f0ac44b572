//! The backup file format: a version line, a human-readable JSON header line, and then the state of the installation.
//!
//! ```text
//! BERTH BACKUP 1
//! {"clusterId":"…","takenAtMs":…,"sha256":"…"}
//! the state, up to the end of the file
//! ```
//!
//! A backup with images has version 2. Its header gives the length of the state, and [`Blobs`] follow the state.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read as _};
use std::path::Path;

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

mod blobs;

pub use blobs::{Blobs, blob_head, end};

/// The metadata of a backup. Fields may be added, but never renamed or removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Header {
    /// The id of the installation that was backed up.
    pub cluster_id: String,
    /// The installation's home region.
    pub region: String,
    /// The account id in the installation's ARNs.
    pub account: String,
    /// The number of times that the installation has been restored from a backup or recovered from one controller.
    pub generation: u64,
    /// When the backup was taken, in milliseconds since the Unix epoch.
    pub taken_at_ms: i64,
    /// The revision of the replicated state in the backup.
    pub revision: u64,
    /// The version of the controller that wrote the backup.
    pub version: String,
    /// The number of ECS clusters in the backup.
    pub clusters: u64,
    /// The number of active services in the backup.
    pub services: u64,
    /// The number of tasks that were running when the backup was taken.
    pub running_tasks: u64,
    /// The number of registered container instances in the backup.
    pub instances: u64,
    /// The number of blobs that the state references. Blobs hold the content of images and S3 objects.
    pub blobs: u64,
    /// The total size of the referenced blobs.
    pub blob_bytes: u64,
    /// Whether the file contains the blobs after the state.
    pub includes_images: bool,
    /// The length of the encoded state.
    pub state_bytes: u64,
    /// The SHA-256 of the encoded state, in hexadecimal.
    pub sha256: String,
}

/// What a backup file says about itself. Its content is not verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub header: Header,
    /// The number of referenced blobs that the file lacks. `None` for a backup without images.
    pub missing_blobs: Option<u64>,
}

/// An error in reading a backup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("it is not a Berth backup: it does not begin with `BERTH BACKUP`")]
    NotABackup,
    /// The backup was written by a later release of Berth.
    #[error(
        "it has format version {0}, but this release reads versions 1 and 2: restore it with a newer release"
    )]
    Version(String),
    /// The JSON header line is missing or invalid.
    #[error("it is damaged: its metadata cannot be read")]
    InvalidHeader,
    #[error("it is damaged or truncated: checksum mismatch")]
    Checksum,
    #[error("it cannot be read: {0}")]
    Read(String),
}

const MAGIC: &str = "BERTH BACKUP ";
/// The format version of a backup without images. Berth releases that predate image backups can still read this format.
const VERSION: &str = "1";
const VERSION_WITH_IMAGES: &str = "2";

/// The maximum length of a text line in a backup. A longer line makes the file invalid.
const LINE_BYTES: u64 = 64 << 10;

/// Returns the version line and header line that precede `state` in a backup. Fills in the state's checksum and length.
#[must_use]
pub fn head(header: Header, state: &[u8]) -> Vec<u8> {
    let header = Header { sha256: checksum(state), state_bytes: state.len() as u64, ..header };
    let version = if header.includes_images { VERSION_WITH_IMAGES } else { VERSION };
    let line = serde_json::to_string(&header).expect("strings and numbers always serialise to JSON");
    format!("{MAGIC}{version}\n{line}\n").into_bytes()
}

/// Parses an in-memory backup and returns its header and state. Verifies the checksums of the state and of all blobs.
pub fn read(bytes: &[u8]) -> Result<(Header, &[u8]), Error> {
    let mut rest = bytes;
    let header = read_header(&mut rest)?;
    let length =
        if header.includes_images { usize::try_from(header.state_bytes).ok() } else { Some(rest.len()) };
    let (state, rest) = length.and_then(|length| rest.split_at_checked(length)).ok_or(Error::Checksum)?;
    check(&header, state)?;
    Blobs::new(header.includes_images.then_some(rest)).verify()?;
    Ok((header, state))
}

/// Opens a backup as a stream. Returns the header, the verified state, and a reader for the blobs, which have not been
/// read yet.
pub fn open<R: BufRead>(mut input: R) -> Result<(Header, Vec<u8>, Blobs<R>), Error> {
    let (header, mut state) = (read_header(&mut input)?, Vec::new());
    let length = if header.includes_images { header.state_bytes } else { u64::MAX };
    input.by_ref().take(length).read_to_end(&mut state)?;
    check(&header, &state)?;
    let blobs = Blobs::new(header.includes_images.then_some(input));
    Ok((header, state, blobs))
}

/// Reads only the start and the end of a backup file, so its size does not matter.
pub fn summarize(path: &Path) -> Result<Summary, Error> {
    let mut input = BufReader::new(File::open(path)?);
    let header = read_header(&mut input)?;
    let included = header.includes_images.then(|| blobs::read_count(&mut input)).transpose()?;
    Ok(Summary { missing_blobs: included.map(|included| header.blobs.saturating_sub(included)), header })
}

fn read_header(input: &mut impl BufRead) -> Result<Header, Error> {
    let first = read_line(input)?.ok_or(Error::NotABackup)?;
    let version = first.strip_prefix(MAGIC).ok_or(Error::NotABackup)?;
    if ![VERSION, VERSION_WITH_IMAGES].contains(&version) {
        return Err(Error::Version(version.chars().take(16).collect()));
    }
    let second = read_line(input)?.ok_or(Error::InvalidHeader)?;
    let header: Header = serde_json::from_str(&second).map_err(|_malformed| Error::InvalidHeader)?;
    if header.includes_images == (version == VERSION_WITH_IMAGES) {
        Ok(header)
    } else {
        Err(Error::InvalidHeader)
    }
}

fn check(header: &Header, state: &[u8]) -> Result<(), Error> {
    if header.sha256 == checksum(state) { Ok(()) } else { Err(Error::Checksum) }
}

/// Reads one line. Returns `None` unless it is valid UTF-8 and ends with a newline within `LINE_BYTES`.
fn read_line(input: &mut impl BufRead) -> io::Result<Option<String>> {
    let mut line = Vec::new();
    input.take(LINE_BYTES).read_until(b'\n', &mut line)?;
    Ok(line.pop().filter(|last| *last == b'\n').and_then(|_| String::from_utf8(line).ok()))
}

/// Returns the SHA-256 of `state` in hexadecimal.
pub fn checksum(state: &[u8]) -> String {
    hex::encode(digest(&SHA256, state))
}

// === impl Error ===

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Read(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::Entropy;

    fn backup() -> Vec<u8> {
        let header = Header { cluster_id: "c".to_owned(), revision: 7, ..Header::default() };
        [head(header, b"state\n"), b"state\n".to_vec()].concat()
    }

    #[test]
    fn backup_round_trips() {
        let backup = backup();
        let (header, state) = read(&backup).unwrap();
        assert_eq!((header.cluster_id.as_str(), header.revision, state), ("c", 7, &b"state\n"[..]));
    }

    #[test]
    fn truncated_or_modified_backup_is_rejected() {
        let backup = backup();
        for length in 0..backup.len() {
            assert!(read(&backup[..length]).is_err(), "cut at {length}");
        }
        let mut changed = backup.clone();
        *changed.last_mut().unwrap() = b' ';
        assert_eq!(read(&changed), Err(Error::Checksum));
        assert_eq!(read(b"BERTH BACKUP 3\n{}\n"), Err(Error::Version("3".to_owned())));
        assert_eq!(read(b"PK\x03\x04"), Err(Error::NotABackup));
    }

    #[test]
    fn backup_from_before_image_support_is_readable() {
        let old = format!("BERTH BACKUP 1\n{{\"sha256\":\"{}\"}}\nstate", checksum(b"state"));
        let (header, state, blobs) = open(old.as_bytes()).unwrap();
        assert_eq!((header.includes_images, &state[..], blobs.verify()), (false, &b"state"[..], Ok(0)));
    }

    #[test]
    fn blobs_round_trip_and_truncation_or_corruption_is_detected() {
        for seed in 0..300 {
            let entropy = Entropy::seeded(seed);
            let below = |bound: usize| usize::try_from(entropy.below(bound as u64)).unwrap();
            let mut contents: Vec<_> = (0..below(4)).map(|_| vec![0; below(40)]).collect();
            contents.iter_mut().for_each(|content| entropy.fill(content));
            let mut file = head(Header { includes_images: true, ..Header::default() }, b"state");
            let header_bytes = file.len();
            file.extend(b"state");
            for content in &contents {
                file.extend(blob_head(&format!("sha256:{}", checksum(content)), content.len() as u64));
                file.extend(content);
            }
            file.extend(end(contents.len() as u64));
            assert_eq!(read(&file).unwrap().1, b"state");
            let (_, _, mut blobs) = open(&file[..]).unwrap();
            for content in &contents {
                assert_eq!(blobs.next_blob(), Ok(Some(format!("sha256:{}", checksum(content)))));
                assert_eq!(&blobs.next_chunk().unwrap().unwrap_or_default(), content);
            }
            assert_eq!(blobs.verify(), Ok(contents.len() as u64));

            assert!(read(&file[..below(file.len())]).is_err(), "seed {seed}");
            let at = header_bytes + below(file.len() - header_bytes);
            file[at] ^= 1 << below(8);
            assert!(read(&file).is_err(), "seed {seed}");
        }
    }
}
