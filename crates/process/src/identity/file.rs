//! Reads and writes files with secrets: versioned JSON, replaced atomically.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The file format version. Raised when an older Berth release could misinterpret a file.
const VERSION: u32 = 1;

const OWNER_ONLY: u32 = 0o600;
const OWNER_ONLY_DIRECTORY: u32 = 0o700;

/// An error in reading or writing an identity file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file system operation failed.
    #[error("cannot {operation} {path}")]
    Io {
        /// The operation that failed, as a verb such as `read`.
        operation: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{path} is not a valid identity of kind {kind:?}")]
    Malformed {
        path: PathBuf,
        /// The expected kind of identity, such as `agent`.
        kind: &'static str,
        #[source]
        source: serde_json::Error,
    },
    /// The file holds another kind of identity than expected.
    #[error("{path} holds an identity of kind {found:?}, not {kind:?}")]
    Kind {
        path: PathBuf,
        /// The expected kind of identity.
        kind: &'static str,
        /// The kind of identity in the file.
        found: String,
    },
    /// The file was written by a later release of Berth.
    #[error("{path} has version {found}; this Berth knows up to {VERSION}")]
    Version { path: PathBuf, found: u32 },
}

/// The fields that every identity file has: its format version and its kind.
#[derive(Deserialize)]
struct Header {
    version: u32,
    kind: String,
}

#[derive(Serialize)]
struct Document<'a, T> {
    version: u32,
    kind: &'a str,
    #[serde(flatten)]
    identity: &'a T,
}

pub(crate) fn read<T: DeserializeOwned>(kind: &'static str, path: &Path) -> Result<T, Error> {
    let text = fs::read(path).map_err(io_error("read", path))?;
    let malformed = |source| Error::Malformed { path: path.to_owned(), kind, source };
    let header: Header = serde_json::from_slice(&text).map_err(malformed)?;
    if header.version > VERSION {
        return Err(Error::Version { path: path.to_owned(), found: header.version });
    }
    if header.kind != kind {
        return Err(Error::Kind { path: path.to_owned(), kind, found: header.kind });
    }
    serde_json::from_slice(&text).map_err(malformed)
}

pub(crate) fn write<T: Serialize>(kind: &'static str, path: &Path, identity: &T) -> Result<(), Error> {
    replace(path, &encode(kind, identity))
}

/// Like [`write()`], with a checksum. It is for files that people do not edit.
pub(crate) fn write_checked<T: Serialize>(
    kind: &'static str,
    path: &Path,
    identity: &T,
) -> Result<(), Error> {
    let text = crate::checked_json::encode(&Document { version: VERSION, kind, identity });
    replace(path, &text.map_err(io_error("write", path))?)
}

pub(super) fn encode<T: Serialize>(kind: &'static str, identity: &T) -> Vec<u8> {
    let document = Document { version: VERSION, kind, identity };
    let mut text =
        serde_json::to_vec_pretty(&document).expect("strings and structs always serialise to JSON");
    text.push(b'\n');
    text
}

/// Replaces a file atomically: writes and syncs a temporary file, renames it, and syncs the directory. After a power
/// failure the file has either the old or the new content.
pub(super) fn replace(path: &Path, text: &[u8]) -> Result<(), Error> {
    let beside = path.with_added_extension("tmp");
    write_synced(&beside, text).map_err(io_error("write", &beside))?;
    fs::rename(&beside, path).map_err(io_error("replace", path))?;
    let directory = parent(path);
    File::open(directory).and_then(|opened| opened.sync_all()).map_err(io_error("sync", directory))
}

/// Creates `directory` if it is missing, and locks it against other writers until the returned file is dropped.
pub(super) fn lock(directory: &Path) -> Result<File, Error> {
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(OWNER_ONLY_DIRECTORY);
    builder.create(directory).map_err(io_error("create", directory))?;
    let opened = File::open(directory).map_err(io_error("open", directory))?;
    opened.lock().map_err(io_error("lock", directory))?;
    Ok(opened)
}

pub(crate) fn create_directory(directory: &Path) -> Result<(), Error> {
    fs::create_dir_all(directory).map_err(io_error("create", directory))
}

pub(super) fn exists(path: &Path) -> Result<bool, Error> {
    path.try_exists().map_err(io_error("look for", path))
}

fn write_synced(path: &Path, text: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(OWNER_ONLY).open(path)?;
    // A temporary file left by a crash may have the wrong permissions, and `mode` does not apply to an existing file.
    file.set_permissions(fs::Permissions::from_mode(OWNER_ONLY))?;
    file.write_all(text)?;
    file.sync_all()
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

fn io_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
    let path = path.to_owned();
    move |source| Error::Io { operation, path, source }
}
