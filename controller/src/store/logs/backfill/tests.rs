//! Tests of copying the log archive to controllers that join later.

use std::sync::Arc;

use parking_lot::Mutex;

use super::*;
use crate::store::logs::catch_up::PendingWrite;
use crate::store::logs::tests::{MIB, RunningDisk, all, batch, texts};

const OWN_ID: u64 = 9;
const NOW_MS: i64 = 10_000_000;

/// Fake peer controllers, whose disks are called directly instead of over the network.
#[derive(Clone, Default)]
struct FakePeers {
    voters: Arc<Mutex<Voters>>,
    disks: Arc<Mutex<BTreeMap<String, Disk>>>,
    /// The number of pages left to serve before all requests fail.
    pages: Arc<Mutex<usize>>,
}

impl FakePeers {
    fn of(number: u64, others: &[(u64, &RunningDisk)]) -> Self {
        let table = Self { pages: Arc::new(Mutex::new(usize::MAX)), ..Self::default() };
        let addresses = others.iter().map(|(id, _)| (*id, id.to_string())).collect();
        *table.voters.lock() = Voters { number, includes_self: true, others: addresses };
        let disks = others.iter().map(|(id, running)| (id.to_string(), running.disk.clone()));
        *table.disks.lock() = disks.collect();
        table
    }
}

#[async_trait]
impl ArchivePeers for FakePeers {
    fn own_id(&self) -> u64 {
        OWN_ID
    }

    fn now_ms(&self) -> i64 {
        NOW_MS
    }

    fn voters(&self) -> Voters {
        self.voters.lock().clone()
    }

    async fn page(
        &self,
        address: &str,
        request: pb::CopyLogsRequest,
    ) -> Result<pb::CopyLogsResponse, Unavailable> {
        let disk = self.disks.lock().get(address).cloned();
        let pages = self.pages.lock().checked_sub(1).ok_or_else(|| Unavailable("cut off".into()))?;
        *self.pages.lock() = pages;
        let disk = disk.ok_or_else(|| Unavailable("gone".into()))?;
        disk.page(request).await.map_err(|error| Unavailable(error.to_string()))
    }
}

fn complete_mark(voters: u32) -> Mark {
    Mark { is_whole: true, voters, voters_since: 0 }
}

async fn opened(dir: &tempfile::TempDir, mark: Option<Mark>) -> RunningDisk {
    let running = RunningDisk::open(dir.path(), 64 * MIB);
    if let Some(mark) = mark {
        running.disk.submit(Change::Mark(mark)).await.unwrap();
    }
    running
}

#[tokio::test]
async fn the_first_controller_is_complete_and_a_removed_one_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let first = opened(&dir, None).await;
    assert!(!first.disk.mark().is_whole);
    round(&first.disk, &FakePeers::of(1, &[])).await.unwrap();
    assert_eq!(first.disk.mark(), complete_mark(1));
    first.close().await;
    let first = opened(&dir, None).await;
    assert_eq!(first.disk.mark(), complete_mark(1), "it is written down");
    // Remove the controller from the voters. It may rejoin later, after it has missed writes.
    let table = FakePeers::of(2, &[(2, &first)]);
    table.voters.lock().includes_self = false;
    round(&first.disk, &table).await.unwrap();
    assert!(!first.disk.mark().is_whole);
}

#[tokio::test]
async fn a_replacement_copies_events_that_only_one_peer_has() {
    let dirs: [_; 3] = std::array::from_fn(|_| tempfile::tempdir().unwrap());
    let one = opened(&dirs[0], Some(complete_mark(3))).await;
    let other = opened(&dirs[1], Some(complete_mark(3))).await;
    let new = opened(&dirs[2], None).await;
    one.put("a", &[(10, "of both"), (30, "of one")]).await;
    other.put("a", &[(10, "of both"), (20, "of the other")]).await;
    one.put("empty", &[]).await;
    other.put("gone", &[(5, "deleted where it was heard of")]).await;
    let delete = pb::StoreLogsRequest { deleted: true, at_ms: 150, ..batch("gone", &[]) };
    one.disk.store(delete).await.unwrap();

    let table = FakePeers::of(9, &[(1, &one), (2, &other)]);
    table.disks.lock().remove("2");
    assert!(matches!(round(&new.disk, &table).await, Err(CopyError::Source(_))));
    assert!(!new.disk.mark().is_whole, "one of two is not enough");
    let table = FakePeers::of(9, &[(1, &one), (2, &other)]);
    round(&new.disk, &table).await.unwrap();
    assert_eq!(new.disk.mark(), complete_mark(3));
    assert_eq!(new.messages(all()).await, ["of both", "of the other", "of one"]);
    let streams = pb::ListLogStreamsRequest { group_id: 7, limit: 10, ..Default::default() };
    let streams = new.disk.streams(streams).await.unwrap().streams;
    let streams: Vec<_> =
        streams.iter().map(|it| (it.name.as_str(), it.deleted_at_ms, it.stored_bytes)).collect();
    assert_eq!(
        streams,
        [("a", 0, 25), ("empty", 0, 0), ("gone", 150, 0)],
        "counted once, though copied twice"
    );
    round(&new.disk, &table).await.unwrap();
}

#[tokio::test]
async fn a_copied_disk_rejects_writes_for_an_older_membership() {
    let dirs: [_; 2] = std::array::from_fn(|_| tempfile::tempdir().unwrap());
    let old = opened(&dirs[0], Some(complete_mark(1))).await;
    let new = opened(&dirs[1], None).await;
    let write = |membership, text| pb::StoreLogsRequest {
        membership,
        ..batch("a", &[(membership.cast_signed(), text)])
    };
    old.disk.store(write(4, "before")).await.unwrap();
    round(&new.disk, &FakePeers::of(5, &[(1, &old)])).await.unwrap();
    let refused = old.disk.store(write(4, "late")).await;
    assert!(matches!(refused, Err(WriteError::Outdated { membership: 4, least: 5 })), "{refused:?}");
    old.disk.store(write(5, "after")).await.unwrap();
    assert_eq!(new.messages(all()).await, ["before"]);
    old.close().await;
    let old = opened(&dirs[0], None).await;
    assert!(old.disk.store(write(4, "late")).await.is_err(), "after a restart as well");
}

#[tokio::test]
async fn an_interrupted_copy_resumes_and_respects_the_page_size() {
    const EVENTS: usize = 400;
    let dirs: [_; 2] = std::array::from_fn(|_| tempfile::tempdir().unwrap());
    let old = opened(&dirs[0], Some(complete_mark(1))).await;
    let text = "x".repeat(16 << 10);
    for stream in ["a", "b", "c"] {
        let events: Vec<(i64, &str)> = (0..EVENTS).map(|at| (i64::try_from(at).unwrap(), &*text)).collect();
        for events in events.chunks(50) {
            old.put(stream, events).await;
        }
    }
    let table = FakePeers::of(1, &[(1, &old)]);
    let (mut rounds, mut largest) = (0, 0);
    loop {
        // Reopen the disk in each iteration, as a restarted process would.
        let new = opened(&dirs[1], None).await;
        if new.disk.mark().is_whole {
            let found = new.disk.read(pb::ReadLogEventsRequest { limit: 1, ..all() }).await.unwrap();
            assert_eq!(texts(&found).len(), 1);
            for stream in ["a", "b", "c"] {
                let records = pb::ListLogStreamsRequest {
                    group_id: 7,
                    prefix: stream.into(),
                    limit: 1,
                    ..Default::default()
                };
                let record = new.disk.streams(records).await.unwrap().streams.remove(0);
                assert_eq!(record.stored_bytes, u64::try_from(EVENTS * text.len()).unwrap(), "each once");
            }
            break;
        }
        let copied = new.disk.copied().remove(&1).and_then(|progress| progress.next);
        largest = largest.max(copied.map_or(0, |next| next.slice));
        *table.pages.lock() = 4;
        let _ = round(&new.disk, &table).await;
        rounds += 1;
        new.close().await;
    }
    assert!((3..12).contains(&rounds), "18 MiB came in {rounds} rounds of four pages");
    assert!(largest > 0);
}

#[tokio::test]
async fn remaining_voters_copy_from_each_other_when_a_voter_leaves() {
    let dirs: [_; 2] = std::array::from_fn(|_| tempfile::tempdir().unwrap());
    let one = opened(&dirs[0], Some(complete_mark(3))).await;
    let other = opened(&dirs[1], Some(complete_mark(3))).await;
    other.put("a", &[(10, "known to one of those who are left")]).await;
    round(&one.disk, &FakePeers::of(7, &[(2, &other)])).await.unwrap();
    assert_eq!((one.disk.mark(), one.messages(all()).await.len()), (complete_mark(2), 1));
}

#[tokio::test]
async fn a_voter_copies_the_writes_that_it_missed_and_no_older_ones() {
    let dirs: [_; 3] = std::array::from_fn(|_| tempfile::tempdir().unwrap());
    let one = opened(&dirs[0], Some(complete_mark(3))).await;
    let other = opened(&dirs[1], Some(complete_mark(3))).await;
    let own = opened(&dirs[2], Some(complete_mark(3))).await;
    let (table, mut catch_up) = (FakePeers::of(1, &[(1, &one), (2, &other)]), CatchUp::default());
    let miss = async |position, text, ingested_at_ms| {
        let mut write = batch("a", &[(position, text)]);
        write.events[0].ingested_at_ms = ingested_at_ms;
        one.disk.store(write).await.unwrap();
    };
    let mut round = async || (catch_up.round(&own.disk, &table).await, own.messages(all()).await.join(" "));
    own.disk.submit(Change::Checked(NOW_MS / 2)).await.unwrap();
    miss(2, "evicted", 100).await;
    miss(1, "down", NOW_MS / 2).await;
    assert_eq!(round().await, (true, "down".into()));
    assert_eq!(own.disk.checked_ms(), Some(NOW_MS));

    miss(3, "slow", NOW_MS).await;
    let pending = PendingWrite::new(Some(other.disk.clone()));
    pending.failed_on(OWN_ID);
    assert_eq!(round().await, (true, "down".into()), "nothing is copied without a reason");
    drop(pending);
    assert_eq!(round().await, (true, "down slow".into()));

    miss(4, "unreported", NOW_MS).await;
    table.disks.lock().remove("2");
    assert_eq!(round().await, (true, "down slow unreported".into()), "the writer is gone with its count");
    table.disks.lock().clear();
    assert!(!round().await.0, "it cannot tell what it lacks");
}
