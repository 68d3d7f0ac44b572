//! Tests of the log store: reopening, large entries, corruption and crashes.

use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use openraft::CommittedLeaderId;
use openraft::storage::RaftLogStorageExt;

use super::*;
use crate::ControllerId;
use crate::limits::LOG_TAIL_BYTES;
use crate::proposal::Proposal;

mod crash;

fn log_id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(1, ControllerId::from(1)), index)
}

fn entry(index: u64, bytes: usize) -> Entry {
    let envelope = Bytes::from(vec![u8::try_from(index % 251).unwrap(); bytes]);
    Entry { log_id: log_id(index), payload: EntryPayload::Normal(Proposal::new([envelope])) }
}

fn entries(range: Range<u64>, bytes: usize) -> impl Iterator<Item = Entry> + Send {
    range.map(move |index| entry(index, bytes))
}

fn indexes(entries: &[Entry]) -> Vec<u64> {
    entries.iter().map(|entry| entry.log_id.index).collect()
}

fn envelope(entry: &Entry) -> Bytes {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.envelopes()[0].clone(),
        other => panic!("not a proposal: {other:?}"),
    }
}

/// Opens or reopens the log in `dir`.
fn open(dir: &Path) -> (Arc<Disk>, LogStore) {
    let disk = Arc::new(Disk::open(dir).unwrap());
    let store = LogStore::open(&disk).unwrap();
    (disk, store)
}

/// Returns a copy of the log's files as they would be if the process were killed now.
fn left_by_a_crash(dir: &Path) -> tempfile::TempDir {
    let left = tempfile::tempdir().unwrap();
    std::fs::create_dir(left.path().join("raft")).unwrap();
    copy([SYNCED, "raft/db", "raft/conf", "raft/journal"], dir, left.path());
    left
}

fn copy<const N: usize>(files: [&str; N], from: &Path, to: &Path) {
    for file in files {
        std::fs::copy(from.join(file), to.join(file)).unwrap();
    }
}

/// Flips a bit in the journal, in the byte that `position` selects.
fn corrupt_journal(dir: &Path, position: impl Fn(&[u8]) -> usize) {
    let path = dir.join("raft/journal");
    let mut bytes = std::fs::read(&path).unwrap();
    let position = position(&bytes);
    bytes[position] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

#[tokio::test]
async fn entries_survive_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut store) = open(dir.path());
    store.blocking_append(entries(0..20, 100)).await.unwrap();
    store.save_vote(&Vote::new(3, ControllerId::from(7))).await.unwrap();
    store.save_committed(Some(log_id(12))).await.unwrap();
    store.purge(log_id(4)).await.unwrap();
    store.truncate(log_id(15)).await.unwrap();
    drop((store, disk));
    let (_disk, mut store) = open(dir.path());
    let state = store.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(log_id(4)), Some(log_id(14))));
    assert_eq!(indexes(&store.try_get_log_entries(..).await.unwrap()), (5..15).collect::<Vec<_>>());
    assert_eq!(store.read_vote().await.unwrap(), Some(Vote::new(3, ControllerId::from(7))));
    assert_eq!(store.read_committed().await.unwrap(), Some(log_id(12)));
}

#[tokio::test]
async fn large_entries_keep_out_of_unsynced_blob_files() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut store) = open(dir.path());
    for index in 0..8 {
        store.blocking_append([entry(index, 1_500_000)]).await.unwrap();
    }
    store.blocking_append(entries(8..200, 5_000)).await.unwrap();
    store.truncate(log_id(190)).await.unwrap();
    let blobs = std::fs::read_dir(dir.path().join("raft/blobs")).unwrap().count();
    drop((store, disk));
    let (_disk, mut store) = open(dir.path());
    let read = store.try_get_log_entries(..).await.unwrap();
    assert_eq!(indexes(&read), (0..190).collect::<Vec<_>>());
    assert!(read[..8].iter().all(|entry| envelope(entry).len() == 1_500_000));
    assert_eq!(blobs, 0);
}

#[tokio::test]
async fn a_read_combines_entries_on_disk_and_in_memory() {
    let dir = tempfile::tempdir().unwrap();
    let (_disk, mut store) = open(dir.path());
    let size = LOG_TAIL_BYTES / 8;
    for index in 0..20 {
        store
            .blocking_append([entry(index, size / 2), entry(index + 100, 0)].into_iter().take(1))
            .await
            .unwrap();
    }
    let read = store.try_get_log_entries(1..=18).await.unwrap();
    assert_eq!(indexes(&read), (1..=18).collect::<Vec<_>>());
    assert!(read.iter().all(|read| envelope(read) == envelope(&entry(read.log_id.index, size / 2))));
    assert_eq!(
        store.limited_get_log_entries(0, 20).await.unwrap().len(),
        1,
        "one entry is more than a message"
    );
    assert_eq!(store.limited_get_log_entries(19, 20).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_partially_written_entry_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut store) = open(dir.path());
    store.blocking_append(entries(0..3, 30_000)).await.unwrap();
    drop((store, disk));
    let log = Disk::open(dir.path()).unwrap().tree(TREE).unwrap();
    let last_part = log.iter().keys().last().unwrap().unwrap();
    log.remove(last_part).unwrap();
    drop(log);
    // Remove the file that records how far the log was synced. A real machine crash tears only unsynced entries, which
    // that file would not cover.
    std::fs::remove_file(dir.path().join(SYNCED)).unwrap();
    let (disk, mut store) = open(dir.path());
    assert_eq!(store.get_log_state().await.unwrap().last_log_id, Some(log_id(1)));
    store.blocking_append([entry(2, 10), entry(3, 10)]).await.unwrap();
    drop((store, disk));
    let (_disk, mut store) = open(dir.path());
    assert_eq!(indexes(&store.try_get_log_entries(..).await.unwrap()), [0, 1, 2, 3]);
}

/// A log becomes too short when sled drops everything after an unreadable record, or when the disk is restored from an
/// older copy.
#[tokio::test]
async fn a_log_shorter_than_its_watermark_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (database, older) = (dir.path().join("raft"), dir.path().join("older"));
    let append = async |range| {
        let (_disk, mut store) = open(dir.path());
        store.blocking_append(entries(range, 100)).await.unwrap();
    };
    append(0..50).await;
    drop(Disk::open(dir.path()).unwrap());
    std::fs::create_dir(&older).unwrap();
    for file in std::fs::read_dir(&database).unwrap().map(Result::unwrap) {
        if file.file_type().unwrap().is_file() {
            std::fs::copy(file.path(), older.join(file.file_name())).unwrap();
        }
    }
    append(50..80).await;
    drop(Disk::open(dir.path()).unwrap());
    std::fs::remove_dir_all(&database).unwrap();
    std::fs::rename(&older, &database).unwrap();
    let disk = Arc::new(Disk::open(dir.path()).unwrap());
    let opened = LogStore::open(&disk).map(drop);
    assert!(matches!(opened, Err(DiskError::Truncated { last: Some(49), synced: 79 })), "{opened:?}");
}

#[tokio::test]
async fn journal_only_entries_are_replayed_and_their_loss_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let (_disk, mut store) = open(dir.path());
    store.blocking_append(entries(0..30, 100)).await.unwrap();
    let (whole, damaged) = (left_by_a_crash(dir.path()), left_by_a_crash(dir.path()));
    store.blocking_append(entries(30..50, 100)).await.unwrap();
    // The record of how far the log is synced is written only after the append is acknowledged, so wait for it.
    while WatermarkFile::open(dir.path()).unwrap().recorded().last < Some(49) {
        tokio::task::yield_now().await;
    }
    // sled writes to its file at arbitrary times. To simulate that it has written nothing since the earlier copy of its
    // files, copy only the journal and the file that records how far the log is synced.
    for left in [&whole, &damaged] {
        copy([SYNCED, "raft/journal"], dir.path(), left.path());
    }
    assert_eq!(indexes(&open(whole.path()).1.try_get_log_entries(..).await.unwrap()).len(), 50);
    corrupt_journal(damaged.path(), |journal| journal.iter().rposition(|byte| *byte != 0).unwrap() - 50);
    let opened = LogStore::open(&Arc::new(Disk::open(damaged.path()).unwrap())).map(drop);
    assert!(matches!(opened, Err(DiskError::Truncated { last: Some(29), synced: 49 })), "{opened:?}");
}

#[tokio::test]
async fn records_behind_a_corrupt_one_are_not_revived_by_a_new_record() {
    let vote = |term| Vote::new(term, ControllerId::from(7));
    let dir = tempfile::tempdir().unwrap();
    let (_disk, mut store) = open(dir.path());
    for term in [3, 4] {
        store.save_vote(&vote(term)).await.unwrap();
    }
    let damaged = left_by_a_crash(dir.path());
    corrupt_journal(damaged.path(), |_journal| 20);
    std::fs::remove_file(damaged.path().join(SYNCED)).unwrap();
    let (_disk, mut store) = open(damaged.path());
    store.save_vote(&vote(2)).await.unwrap();
    let again = left_by_a_crash(damaged.path());
    assert_eq!(open(again.path()).1.read_vote().await.unwrap(), Some(vote(2)));
}

#[tokio::test]
async fn a_gap_in_the_log_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut store) = open(dir.path());
    store.blocking_append(entries(0..5, 10)).await.unwrap();
    drop((store, disk));
    let disk = Arc::new(Disk::open(dir.path()).unwrap());
    disk.tree(TREE).unwrap().remove(entry_format::key(2)).unwrap();
    assert!(matches!(LogStore::open(&disk), Err(DiskError::Gap { before: 3 })));
}

#[tokio::test]
async fn purged_entries_are_never_seen_again() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut store) = open(dir.path());
    store.blocking_append(entries(0..2_000, 10)).await.unwrap();
    store.purge(log_id(1_990)).await.unwrap();
    assert_eq!(indexes(&store.try_get_log_entries(..).await.unwrap()), (1_991..2_000).collect::<Vec<_>>());
    // Reinsert purged entries, as if their deletion had not been synced before a power loss.
    entries(700..800, 10)
        .for_each(|entry| entry_format::insert(&store.log, &entry_format::encode(&entry)).unwrap());
    drop((store, disk));
    let (_disk, mut store) = open(dir.path());
    assert_eq!(
        indexes(&store.try_get_log_entries(0..3_000).await.unwrap()),
        (1_991..2_000).collect::<Vec<_>>()
    );
    assert_eq!(store.last_purged(), Some(log_id(1_990)));
}

/// A controller appends and purges for its whole life, so the files must not grow without limit.
#[tokio::test]
async fn endless_appending_and_purging_stays_within_bounds() {
    const ENTRIES: u64 = 200_000;
    const AT_ONCE: u64 = 200;
    const KEPT: u64 = 5_000;
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut store) = open(dir.path());
    let mut largest = 0;
    for start in (0..ENTRIES).step_by(usize::try_from(AT_ONCE).unwrap()) {
        store.blocking_append(entries(start..start + AT_ONCE, 120)).await.unwrap();
        if start % KEPT == 0 && start >= KEPT {
            store.purge(log_id(start - KEPT)).await.unwrap();
            largest = largest.max(disk.size_bytes().unwrap());
        }
    }
    assert!(largest < 96 << 20, "{largest} bytes for {KEPT} entries of 200 bytes");
}
