//! Tests of whose events a full archive drops, and of the logs that have no group.

use berth_process::entropy::Entropy;
use berth_proto::peer::v1 as pb;
use berth_types::core::time::Timestamp;
use berth_types::logs::limits::PROJECT_LOG_RETENTION;

use super::super::sweep::Expiry;
use super::super::writer::Change;
use super::{GROUP, MIB, RunningDisk, all, batch};

const NOISY: u64 = 8;
/// An id under which logs are kept by default.
const KEPT: u64 = 0x6b65 << 48 | 1;

/// Writes a quarter of a MiB that cannot be compressed much.
async fn flood(running: &RunningDisk, group_id: u64, at: i64, entropy: &Entropy) {
    let noise = String::from_iter((0..8_192).map(|_| format!("{:032x}", entropy.u128())));
    let request = pb::StoreLogsRequest { group_id, ..batch("noise", &[(at, &noise)]) };
    running.disk.store(request).await.expect("the noise is stored");
}

/// Returns the times of all events of a group.
async fn times(running: &RunningDisk, group_id: u64) -> Vec<i64> {
    let mut times: Vec<i64> = Vec::new();
    loop {
        let from = times.last().map(|last| pb::LogEventKey { timestamp_ms: last + 1, ..Default::default() });
        let request = pb::ReadLogEventsRequest { group_id, from, ..all() };
        let page = running.disk.read(request).await.expect("the read succeeds");
        times.extend(page.events.iter().filter_map(|found| Some(found.event.as_ref()?.key?.timestamp_ms)));
        if !page.is_partial {
            return times;
        }
    }
}

#[tokio::test]
async fn a_noisy_group_pushes_out_only_its_own_events() {
    const MODERATE: u64 = 9;
    let (dir, entropy) = (tempfile::tempdir().unwrap(), Entropy::seeded(2));
    let mut running = RunningDisk::open(dir.path(), 16 * MIB);
    for at in 0..8 {
        flood(&running, MODERATE, at, &entropy).await;
    }
    for at in 0..200 {
        running.put("quiet", &[(at, "a line")]).await;
        flood(&running, NOISY, at, &entropy).await;
        assert!(running.disk.bytes() <= 24 * MIB, "{} bytes", running.disk.bytes());
        if at == 100 {
            running.close().await;
            running = RunningDisk::open(dir.path(), 16 * MIB);
        }
    }
    assert_eq!(times(&running, GROUP).await, Vec::from_iter(0..200));
    assert_eq!(times(&running, MODERATE).await, Vec::from_iter(0..8));
    let noise = times(&running, NOISY).await;
    assert!((100..190).contains(&noise[0]), "it keeps what fits: {noise:?}");
    assert_eq!(noise, Vec::from_iter(noise[0]..200), "without a gap");
}

#[tokio::test]
async fn an_archive_that_has_to_shrink_takes_from_the_largest_group() {
    let (dir, entropy) = (tempfile::tempdir().unwrap(), Entropy::seeded(2));
    let running = RunningDisk::open(dir.path(), 64 * MIB);
    running.put("quiet", &[(0, "first")]).await;
    for at in 0..100 {
        flood(&running, NOISY, at, &entropy).await;
    }
    running.close().await;
    let running = RunningDisk::open(dir.path(), 4 * MIB);
    running.put("quiet", &[(1, "second")]).await;
    assert!(running.disk.bytes() <= 4 * MIB);
    assert_eq!(running.messages(all()).await, ["first", "second"]);
}

#[tokio::test]
async fn kept_logs_need_no_group_and_leave_nothing_behind() {
    let (dir, entropy) = (tempfile::tempdir().unwrap(), Entropy::seeded(2));
    let running = RunningDisk::open(dir.path(), 64 * MIB);
    for at in 0..40 {
        flood(&running, KEPT, at, &entropy).await;
    }
    let sweep = async |now: Timestamp| {
        for change in [Change::Expire(Expiry::new([]).with_kept_logs(now)), Change::CollectGarbage] {
            running.disk.submit(change).await.unwrap();
        }
    };
    let end = Timestamp::from_unix_ms(0).plus(PROJECT_LOG_RETENTION);
    sweep(end).await;
    assert_eq!(times(&running, KEPT).await.len(), 40);
    sweep(end.plus(PROJECT_LOG_RETENTION)).await;
    let request = pb::ListLogStreamsRequest { group_id: KEPT, limit: 10, ..Default::default() };
    assert_eq!(running.disk.streams(request).await.unwrap().streams, []);
    assert!(running.disk.inner_is_clean() && running.disk.bytes() < MIB, "{} bytes", running.disk.bytes());
}
