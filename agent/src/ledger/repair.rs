//! Opens the ledger of a data directory, and replaces one that is damaged.
//!
//! The ledger is a copy of what the controllers and the container runtime know, except for the instance's identity. That is
//! therefore also in a file of its own, and each repairs the other.

use std::panic::catch_unwind;
use std::path::Path;
use std::{fs, io};

use berth_process::telemetry::chain;
use serde::{Deserialize, Serialize};

use super::disk::DiskStore;
use super::{Error, Store as _};
use crate::stored_file;

const LEDGER: &str = "ledger";
/// The last damaged ledger, for a bug report.
const SET_ASIDE: &str = "ledger.damaged";
const IDENTITY: &str = "instance.json";
/// Grows by one byte with each attempt to read the ledger that did not return. Damage can make sled abort the process.
const ATTEMPTS: &str = "ledger.opening";
const MAX_ATTEMPTS: usize = 3;

#[derive(Serialize, Deserialize)]
struct Identity {
    proof: String,
}

/// Why the ledger cannot be read.
enum Failure {
    Damaged(String),
    /// The disk is full or read-only, or another agent has the ledger. A new ledger would not help.
    Other(Error),
}

/// Opens the ledger in `data_dir`. If it is damaged or missing, the result is an empty one with the same identity.
pub fn open(data_dir: &Path) -> Result<DiskStore, Error> {
    let identity_file = data_dir.join(IDENTITY);
    let identity = stored_file::read_json::<Identity>(&identity_file);
    let is_first_start = matches!(identity, Ok(None));
    let known = identity.ok().flatten().map(|identity| identity.proof);
    let lost = || Error::IdentityLost { path: identity_file.display().to_string() };
    let (mut store, proof) = match read_counting_attempts(data_dir) {
        Ok(opened) => opened,
        Err(Failure::Other(error)) => return Err(error),
        Err(Failure::Damaged(_)) if known.is_none() => return Err(lost()),
        Err(Failure::Damaged(cause)) => {
            tracing::warn!(cause, "the ledger is damaged; setting it aside");
            (replace(data_dir)?, String::new())
        }
    };
    match known {
        Some(known) if proof.is_empty() => store.restore_proof(&known)?,
        None if proof.is_empty() && !is_first_start => return Err(lost()),
        _ if proof.is_empty() || known.as_ref() == Some(&proof) => {}
        // The ledger is right, because earlier versions write only that.
        _ => {
            if let Err(error) = write_identity(&identity_file, &proof) {
                tracing::info!(%error, "cannot store a second copy of this host's identity");
            }
        }
    }
    store.identity_file = Some(identity_file);
    Ok(store)
}

pub(super) fn write_identity(file: &Path, proof: &str) -> io::Result<()> {
    stored_file::write_json(file, &Identity { proof: proof.to_owned() })
}

fn read_counting_attempts(data_dir: &Path) -> Result<(DiskStore, String), Failure> {
    let counter = data_dir.join(ATTEMPTS);
    let attempts = fs::read(&counter).unwrap_or_default().len();
    let result = if attempts < MAX_ATTEMPTS {
        // Without the count, only an abort goes unrepaired.
        let _ = fs::write(&counter, ".".repeat(attempts + 1));
        read(&data_dir.join(LEDGER))
    } else {
        Err(Failure::Damaged(format!("{attempts} attempts to read it did not end")))
    };
    let _ = fs::remove_file(counter);
    result
}

/// Reads every record, and returns the store with the identity that it holds.
fn read(dir: &Path) -> Result<(DiskStore, String), Failure> {
    let read_all = || {
        let store = DiskStore::open(dir)?;
        let proof = store.load()?.proof;
        Ok((store, proof))
    };
    match catch_unwind(read_all) {
        Ok(Ok(opened)) => Ok(opened),
        Ok(Err(error)) if is_damage(&error) => Err(Failure::Damaged(chain(&error).to_string())),
        Ok(Err(error)) => Err(Failure::Other(error)),
        Err(_) => Err(Failure::Damaged("the database cannot parse it".to_owned())),
    }
}

fn is_damage(error: &Error) -> bool {
    let Some(cause) = std::error::Error::source(error) else { return false };
    let of_disk = match cause.downcast_ref::<sled::Error>() {
        Some(sled::Error::Io(error)) => Some(error),
        _ => cause.downcast_ref::<io::Error>(),
    };
    of_disk.is_none_or(|error| {
        use io::ErrorKind::{InvalidData, InvalidInput, NotFound, UnexpectedEof};
        matches!(error.kind(), InvalidData | InvalidInput | NotFound | UnexpectedEof)
    })
}

fn replace(data_dir: &Path) -> Result<DiskStore, Error> {
    let dir = data_dir.join(LEDGER);
    let aside = data_dir.join(SET_ASIDE);
    // If an earlier one cannot be removed, the rename fails and says so.
    let _ = fs::remove_dir_all(&aside);
    fs::rename(&dir, &aside)
        .map_err(|error| Error::Open { path: dir.display().to_string(), source: error.into() })?;
    DiskStore::open(&dir)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use berth_process::entropy::Entropy;
    use berth_proto::agent::v1 as wire;

    use super::super::Ledger;
    use super::*;

    async fn start(data_dir: &Path) -> Result<Ledger, Error> {
        Ok(Ledger::open(Box::new(open(data_dir)?), Arc::default(), &Entropy::system()).await?.0)
    }

    async fn used(data_dir: &Path) -> String {
        let ledger = start(data_dir).await.unwrap();
        ledger.accept(wire::Manifest { generation: 5, ..Default::default() }).await.unwrap();
        ledger.instance_id().to_owned()
    }

    #[tokio::test]
    async fn the_identity_survives_damage_to_any_one_file() {
        type Damage = fn(Vec<u8>) -> Option<Vec<u8>>;
        let damages: [Damage; 4] = [
            |_| None,
            |_| Some(Vec::new()),
            |bytes| Some(bytes[..bytes.len().min(40) / 2].to_vec()),
            |mut bytes| {
                bytes[30] ^= 1;
                Some(bytes)
            },
        ];
        for file in ["ledger/db", "ledger/conf", IDENTITY] {
            for damage in damages {
                let dir = tempfile::tempdir().unwrap();
                let id = used(dir.path()).await;
                let path = dir.path().join(file);
                match damage(fs::read(&path).unwrap()) {
                    Some(bytes) => fs::write(&path, bytes).unwrap(),
                    None => fs::remove_file(&path).unwrap(),
                }
                assert_eq!(used(dir.path()).await, id, "{file}");
                fs::remove_dir_all(dir.path().join(LEDGER)).unwrap();
                assert_eq!(used(dir.path()).await, id, "{file} was repaired");
            }
        }
    }

    #[tokio::test]
    async fn a_ledger_that_has_lost_its_end_is_not_believed() {
        let dir = tempfile::tempdir().unwrap();
        used(dir.path()).await;
        let database = dir.path().join("ledger/db");
        let older = fs::read(&database).unwrap();
        let ledger = start(dir.path()).await.unwrap();
        ledger.accept(wire::Manifest { generation: 9, ..Default::default() }).await.unwrap();
        drop(ledger);
        fs::write(database, older).unwrap();
        assert_eq!(start(dir.path()).await.unwrap().manifest().generation, 0);
    }

    #[tokio::test]
    async fn a_ledger_that_ends_the_process_is_set_aside_at_the_fourth_attempt() {
        let dir = tempfile::tempdir().unwrap();
        used(dir.path()).await;
        for (attempts, generation) in [("..", 5), ("...", 0)] {
            fs::write(dir.path().join(ATTEMPTS), attempts).unwrap();
            assert_eq!(start(dir.path()).await.unwrap().manifest().generation, generation);
        }
        assert!(dir.path().join(SET_ASIDE).join("db").exists());
    }

    #[tokio::test]
    async fn a_host_that_has_lost_both_copies_takes_no_new_identity_by_itself() {
        let dir = tempfile::tempdir().unwrap();
        used(dir.path()).await;
        fs::remove_dir_all(dir.path().join(LEDGER)).unwrap();
        fs::write(dir.path().join(IDENTITY), "").unwrap();
        assert!(matches!(start(dir.path()).await, Err(Error::IdentityLost { .. })));
    }
}
