//! The credential file in the data directory. Renewed keys exist nowhere else, so the file has a checksum and a second
//! copy.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::checked_json;
use crate::identity::{self, file};
use crate::token::HostKey;

const KIND: &str = "credential";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredCredential {
    /// The key id, `HOST_ID/COMPONENT`, to which the stored keys belong.
    pub(super) key_id: String,
    /// The renewed host keys, newest first.
    pub(super) keys: Vec<HostKey>,
    /// A new key that the controllers may or may not have recorded.
    pub(super) pending: Option<HostKey>,
    /// The CA certificates last seen in the identity file. If the operator edits the certificates in that file, the
    /// edited ones replace `ca_pem`.
    pub(super) configured_ca_pem: String,
    pub(super) ca_pem: String,
    pub(super) ca_version: u64,
}

enum Content {
    Missing,
    Damaged,
    Whole(StoredCredential),
}

// === impl StoredCredential ===

impl StoredCredential {
    /// Reads the first copy that is whole, and changes no file. If there is none, the identity file's key is all that
    /// is left to try.
    pub(super) fn read(path: &Path) -> Result<Self, identity::Error> {
        for copy in copies(path) {
            if let Content::Whole(stored) = Content::of(&copy)? {
                return Ok(stored);
            }
        }
        Ok(Self::default())
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), identity::Error> {
        path.parent().map_or(Ok(()), file::create_directory)?;
        copies(path).iter().try_for_each(|copy| file::write_checked(KIND, copy, self))
    }
}

/// Sets damaged copies aside, and returns whether the two must be written again to be the same.
pub(super) fn needs_repair(path: &Path) -> bool {
    let [first, second] = copies(path).map(|copy| match Content::of(&copy) {
        Ok(Content::Whole(stored)) => Some(stored),
        Ok(Content::Damaged) => {
            let aside = copy.with_added_extension("damaged");
            let error = fs::rename(&copy, &aside).err().map(|error| error.to_string());
            warn!(kept = %aside.display(), error, "a copy of this host's credential is damaged");
            None
        }
        Ok(Content::Missing) | Err(_) => None,
    });
    first != second
}

fn copies(path: &Path) -> [PathBuf; 2] {
    [path.to_owned(), path.with_added_extension("copy")]
}

// === impl Content ===

impl Content {
    fn of(path: &Path) -> Result<Self, identity::Error> {
        match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::Missing),
            Ok(bytes) if checked_json::decode::<StoredCredential>(&bytes).is_err() => {
                return Ok(Self::Damaged);
            }
            Ok(_) | Err(_) => {}
        }
        file::read(KIND, path).map(Self::Whole)
    }
}
