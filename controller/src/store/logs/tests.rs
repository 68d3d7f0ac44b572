//! Tests of a single disk of the log archive, and of merging the responses of several disks.

use std::path::Path;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::peer::v1 as pb;
use berth_types::core::time::Timestamp;
use berth_types::logs::Position;

use super::sweep::Expiry;
use super::writer::Change;
use super::{Disk, merge};

mod audit;
mod eviction;
mod failing;

pub(super) const GROUP: u64 = 7;
pub(super) const MIB: u64 = 1 << 20;

/// A test disk whose writer task is running.
pub(super) struct RunningDisk {
    pub(super) disk: Disk,
    shutdown: Shutdown,
}

impl RunningDisk {
    pub(super) fn open(dir: &Path, most_bytes: u64) -> Self {
        let (disk, writer) = Disk::open(dir, most_bytes).expect("the archive opens");
        let shutdown = Shutdown::new();
        let writing = writer.run(shutdown.token().clone(), Entropy::seeded(1));
        shutdown.spawn("writer", OnError::Log, writing);
        Self { disk, shutdown }
    }

    pub(super) async fn close(self) {
        self.shutdown.drain(Duration::from_secs(10)).await.expect("the writer stops before the deadline");
    }

    pub(super) async fn put(&self, stream: &str, events: &[(i64, &str)]) {
        self.disk.store(batch(stream, events)).await.expect("the events are stored");
    }

    pub(super) async fn messages(&self, request: pb::ReadLogEventsRequest) -> Vec<String> {
        texts(&self.disk.read(request).await.expect("the read succeeds"))
    }
}

pub(super) fn batch(stream: &str, events: &[(i64, &str)]) -> pb::StoreLogsRequest {
    let event = |(at, message): &(i64, &str)| pb::LogEvent {
        key: Some(Position { order: 1, origin: 1, ..Position::at(*at) }.to_message()),
        ingested_at_ms: 100,
        message: (*message).to_owned(),
    };
    pb::StoreLogsRequest {
        group_id: GROUP,
        stream: stream.to_owned(),
        at_ms: 100,
        events: events.iter().map(event).collect(),
        ..Default::default()
    }
}

pub(super) fn all() -> pb::ReadLogEventsRequest {
    pb::ReadLogEventsRequest { group_id: GROUP, limit: 10_000, ..Default::default() }
}

pub(super) fn texts(response: &pb::ReadLogEventsResponse) -> Vec<String> {
    response
        .events
        .iter()
        .filter_map(|found| found.event.as_ref())
        .map(|event| event.message.clone())
        .collect()
}

#[tokio::test]
async fn events_are_read_in_timestamp_order_whatever_their_arrival_order() {
    let dir = tempfile::tempdir().unwrap();
    let running = RunningDisk::open(dir.path(), 64 * MIB);
    running.put("a", &[(30, "three"), (10, "one")]).await;
    running.put("b", &[(20, "two ERROR")]).await;
    running.put("a", &[(30, "three"), (10, "one")]).await;
    assert_eq!(
        running.messages(all()).await,
        ["one", "two ERROR", "three"],
        "what is sent twice is there once"
    );
    let down = pb::ReadLogEventsRequest { descending: true, limit: 2, ..all() };
    assert_eq!(running.messages(down).await, ["three", "two ERROR"]);
    let of_a = pb::ReadLogEventsRequest { streams: vec!["a".into()], ..all() };
    assert_eq!(running.messages(of_a).await, ["one", "three"]);
    let prefixed = pb::ReadLogEventsRequest { stream_prefix: "b".into(), ..all() };
    assert_eq!(running.messages(prefixed).await, ["two ERROR"]);
    let (from, until) = (Some(Position::at(10).to_message()), Some(Position::at(30).to_message()));
    assert_eq!(
        running.messages(pb::ReadLogEventsRequest { from, until, ..all() }).await,
        ["one", "two ERROR"]
    );
    let filtered = pb::ReadLogEventsRequest { filter_pattern: "ERROR".into(), ..all() };
    assert_eq!(running.messages(filtered).await, ["two ERROR"]);
    let page = running.disk.read(pb::ReadLogEventsRequest { limit: 2, ..all() }).await.unwrap();
    assert!(page.is_partial);
    let next = page.reached.as_ref().map(|at| Position::from_message(at).next().to_message());
    let rest = running.disk.read(pb::ReadLogEventsRequest { from: next, ..all() }).await.unwrap();
    assert_eq!((texts(&rest), rest.is_partial), (vec!["three".to_owned()], false));
}

#[tokio::test]
async fn acknowledged_events_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    for round in 0..3 {
        let running = RunningDisk::open(dir.path(), 64 * MIB);
        assert_eq!(running.messages(all()).await.len(), round);
        running.put("a", &[(i64::try_from(round).unwrap(), "kept")]).await;
        running.close().await;
    }
}

#[tokio::test]
async fn a_full_archive_drops_the_oldest_events_and_stays_within_its_limit() {
    let dir = tempfile::tempdir().unwrap();
    let running = RunningDisk::open(dir.path(), 16 * MIB);
    let entropy = Entropy::seeded(2);
    let most = 24 * MIB;
    let mut last = 0;
    for round in 0..60 {
        // Use random messages, so that compression does not shrink them.
        let texts: Vec<String> =
            (0..256).map(|_| (0..64).map(|_| format!("{:032x}", entropy.u128())).collect()).collect();
        let events: Vec<(i64, &str)> = texts
            .iter()
            .enumerate()
            .map(|(at, text)| (round * 1_000 + i64::try_from(at).unwrap(), text.as_str()))
            .collect();
        running.put("a", &events).await;
        last = round * 1_000 + 255;
        assert!(running.disk.bytes() <= most, "{} bytes", running.disk.bytes());
    }
    let newest =
        running.disk.read(pb::ReadLogEventsRequest { descending: true, limit: 1, ..all() }).await.unwrap();
    let newest =
        newest.events[0].event.as_ref().and_then(|event| event.key).expect("the newest event is retained");
    assert_eq!(newest.timestamp_ms, last);
    let oldest = running.disk.read(pb::ReadLogEventsRequest { limit: 1, ..all() }).await.unwrap();
    let oldest =
        oldest.events[0].event.as_ref().and_then(|event| event.key).expect("the archive is not empty");
    assert!(oldest.timestamp_ms > 1_000, "the oldest are gone, or nothing was dropped at all");
}

#[tokio::test]
async fn expired_events_and_events_of_deleted_groups_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let running = RunningDisk::open(dir.path(), 64 * MIB);
    running.put("a", &[(10, "old"), (1_000, "new")]).await;
    running.put("gone", &[(10, "old")]).await;
    running
        .disk
        .store(pb::StoreLogsRequest { group_id: 8, ..batch("x", &[(2_000, "of nobody")]) })
        .await
        .unwrap();
    let expiry = Expiry::new([(GROUP, Some(Timestamp::from_unix_ms(500)))]);
    for change in [Change::Expire(expiry), Change::CollectGarbage] {
        running.disk.submit(change).await.unwrap();
    }
    assert_eq!(running.messages(all()).await, ["new"]);
    let list = |group_id| pb::ListLogStreamsRequest { group_id, limit: 10, ..Default::default() };
    let left = running.disk.streams(list(GROUP)).await.unwrap().streams;
    assert_eq!(left.iter().map(|record| record.name.as_str()).collect::<Vec<_>>(), ["a"]);
    assert_eq!(left[0].first_event_ms, Some(500));
    assert!(running.disk.streams(list(8)).await.unwrap().streams.is_empty());
    assert!(running.disk.inner_is_clean(), "the events themselves are gone as well");
    let measured = running.disk.group_sizes(&pb::MeasureLogGroupsRequest { group_ids: vec![GROUP, 8] });
    assert_eq!(measured.bytes, ["new".len() as u64, 0], "and what is told is what is left");
}

#[tokio::test]
async fn an_idle_stream_goes_once_the_size_limit_has_dropped_its_events() {
    let dir = tempfile::tempdir().unwrap();
    let running = RunningDisk::open(dir.path(), 4 * MIB);
    running.put("old", &[(10, "first")]).await;
    let entropy = Entropy::seeded(1);
    for at in 0..300 {
        let noise = String::from_iter((0..2_048).map(|_| format!("{:032x}", entropy.u128())));
        running.put("new", &[(20 + at, &noise)]).await;
    }
    for (now_ms, left) in [(1_000, &["new", "old"][..]), (i64::MAX, &["new"])] {
        let expiry = Expiry::new([(GROUP, None)]).without_emptied(Timestamp::from_unix_ms(now_ms));
        running.disk.submit(Change::Expire(expiry)).await.unwrap();
        let request = pb::ListLogStreamsRequest { group_id: GROUP, limit: 10, ..Default::default() };
        let streams = running.disk.streams(request).await.unwrap().streams;
        assert_eq!(Vec::from_iter(streams.iter().map(|record| record.name.as_str())), left);
    }
}

#[tokio::test]
async fn a_recreated_stream_is_empty() {
    let dir = tempfile::tempdir().unwrap();
    let running = RunningDisk::open(dir.path(), 64 * MIB);
    running.put("a", &[(10, "before")]).await;
    let delete = pb::StoreLogsRequest { deleted: true, at_ms: 150, ..batch("a", &[]) };
    running.disk.store(delete).await.unwrap();
    running.put("a", &[(11, "late, of the stream that was")]).await;
    assert!(running.messages(all()).await.is_empty());
    running.disk.store(pb::StoreLogsRequest { at_ms: 151, ..batch("a", &[(12, "after")]) }).await.unwrap();
    assert_eq!(running.messages(all()).await, ["after"]);
}

fn found(stream: &str, at: i64, text: &str) -> pb::FoundLogEvent {
    let event = batch(stream, &[(at, text)]).events.remove(0);
    pb::FoundLogEvent { stream: stream.to_owned(), event: Some(event) }
}

fn response(events: Vec<pb::FoundLogEvent>) -> pb::ReadLogEventsResponse {
    pb::ReadLogEventsResponse { events, ..Default::default() }
}

#[test]
fn merging_incomplete_responses_yields_all_events() {
    let one = response(vec![found("a", 1, "1"), found("a", 3, "3")]);
    let other = response(vec![found("a", 1, "1"), found("b", 2, "2")]);
    assert_eq!(texts(&merge::events(&all(), vec![one.clone(), other.clone()])), ["1", "2", "3"]);
    let limited = pb::ReadLogEventsRequest { limit: 2, ..all() };
    let cut = merge::events(&limited, vec![one, other]);
    assert_eq!((texts(&cut), cut.is_partial), (vec!["1".to_owned(), "2".to_owned()], true));
    assert_eq!(cut.reached.map(|at| at.timestamp_ms), Some(2));
}

#[test]
fn the_size_of_a_group_is_the_largest_reported_size() {
    let response = |bytes: &[u64]| pb::MeasureLogGroupsResponse { bytes: bytes.to_vec(), mark: None };
    let responses = vec![response(&[5, 1]), response(&[]), response(&[3, 2])];
    assert_eq!(merge::sizes(responses), Some(vec![5, 2]));
    assert_eq!(merge::sizes(vec![response(&[])]), None, "nobody has looked yet");
}

#[test]
fn a_merge_ends_where_a_partial_response_ended() {
    let reached = found("a", 2, "").event.and_then(|event| event.key);
    let stopped =
        pb::ReadLogEventsResponse { is_partial: true, reached, ..response(vec![found("a", 1, "1")]) };
    let whole = response(vec![found("a", 1, "1"), found("b", 5, "5")]);
    let merged = merge::events(&all(), vec![stopped, whole]);
    assert_eq!((texts(&merged), merged.is_partial, merged.reached), (vec!["1".to_owned()], true, reached));
}

#[test]
fn a_deletion_known_to_one_disk_applies_to_the_merged_result() {
    let deleted = vec![pb::DeletedLogStream { stream: "a".into(), deleted_at_ms: 100 }];
    let knows = pb::ReadLogEventsResponse { deleted, ..Default::default() };
    let does_not = response(vec![found("a", 1, "gone"), found("b", 2, "there")]);
    assert_eq!(texts(&merge::events(&all(), vec![knows, does_not])), ["there"]);
    let record = |created_at_ms, deleted_at_ms| pb::LogStreamRecord {
        name: "a".into(),
        created_at_ms,
        deleted_at_ms,
        ..Default::default()
    };
    let joined = merge::streams(vec![vec![record(50, 0)], vec![record(0, 100)]]);
    assert_eq!((joined[0].created_at_ms, joined[0].deleted_at_ms), (50, 100));
    let again = merge::streams(vec![vec![record(50, 0)], vec![record(120, 100)]]);
    assert_eq!((again[0].created_at_ms, again[0].deleted_at_ms), (120, 100));
}

#[test]
fn streams_that_a_restored_state_does_not_know_are_retained_for_a_week() {
    let restored_at = Timestamp::from_unix_ms(1_000);
    let expiry = |now| Expiry::new([]).after_restore(restored_at.unix_ms(), now);
    assert_eq!(
        [999, 1_000].map(|created| expiry(restored_at).before(GROUP, created)),
        [None, Some(i64::MAX)]
    );
    assert_eq!(
        expiry(restored_at.plus(crate::store::epoch::RESTORE_HOLD)).before(GROUP, 999),
        Some(i64::MAX)
    );
}
