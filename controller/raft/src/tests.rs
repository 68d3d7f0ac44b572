//! Runs openraft's storage test suite on the stores. The submodules test controllers over real connections and over a
//! simulated network.

mod cluster;
mod encoding;
pub(crate) mod harness;
mod level;
mod membership;
mod service;
mod simulated;
mod streams;
mod throttled_stream;

use std::sync::Arc;

use openraft::testing::{StoreBuilder, Suite};
use tempfile::TempDir;

use crate::disk::Disk;
use crate::log_store::LogStore;
use crate::memory::MemoryDisk;
use crate::snapshot_store::SnapshotStore;
use crate::state_machine::StateMachine;
use crate::{ControllerId, StorageError, TypeConfig};

struct OnDisk;

struct InMemory;

fn state_machine(snapshots: SnapshotStore) -> StateMachine {
    let (publisher, _feed) = crate::feed::channel();
    StateMachine::new(ControllerId::from(1), snapshots, None, publisher)
}

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError> {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(Disk::open(dir.path()).unwrap());
        let (snapshots, _newest) = SnapshotStore::open(dir.path()).unwrap();
        Ok((dir, LogStore::open(&disk).unwrap(), state_machine(snapshots)))
    }
}

impl StoreBuilder<TypeConfig, MemoryDisk, StateMachine, ()> for InMemory {
    async fn build(&self) -> Result<((), MemoryDisk, StateMachine), StorageError> {
        let disk = MemoryDisk::default();
        let (snapshots, _newest) = SnapshotStore::memory(Arc::clone(&disk.snapshot)).unwrap();
        Ok(((), disk, state_machine(snapshots)))
    }
}

#[test]
fn the_disk_stores_meet_openrafts_storage_contract() {
    Suite::test_all(OnDisk).unwrap();
}

#[test]
fn the_memory_stores_meet_openrafts_storage_contract() {
    Suite::test_all(InMemory).unwrap();
}
