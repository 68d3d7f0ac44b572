//! Tests that metrics survive a restart, and are copied to controllers that were down.

use berth_proto::peer::v1::{CopyMetricsRequest, MetricPoint, StoreMetricsRequest};

use super::*;

const NOW: u32 = 28_000_000;

fn point(name: &str, minute: u32, value: f64) -> MetricPoint {
    MetricPoint {
        region: "us-east-1".into(),
        namespace: "Shop".into(),
        name: name.into(),
        dimensions: [("stage".to_owned(), "prod".to_owned())].into(),
        unit: "Count".into(),
        minute,
        count: 1.0,
        sum: value,
        min: value,
        max: value,
    }
}

fn add(store: &MetricStore, points: Vec<MetricPoint>) {
    assert_eq!(store.store(&StoreMetricsRequest { points, is_whole: false }), 0);
}

fn sums(store: &MetricStore, name: &str) -> Vec<(u32, f64)> {
    let metric = Metric::new("Shop", name, [("stage", "prod")]);
    let points = store.for_region("us-east-1").points(&metric, "", time(0), time(NOW + 1_000));
    points.iter().map(|point| (minute(point.at), point.stats.sum)).collect()
}

#[test]
fn data_points_in_blocks_and_in_the_journal_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = MetricStore::open(Some(dir.path()));
    add(&store, vec![point("orders", NOW - 600, 1.0), point("orders", NOW, 2.0)]);
    store.maintain_once(NOW).unwrap();
    // The first data point arrives late, for a block that has already been written.
    add(&store, vec![point("orders", NOW - 599, 4.0), point("orders", NOW, 3.0)]);
    store.maintain_once(NOW).unwrap();
    let expected = [(NOW - 600, 1.0), (NOW - 599, 4.0), (NOW, 5.0)];
    assert_eq!(sums(&store, "orders"), expected);
    let again = MetricStore::open(Some(dir.path()));
    assert_eq!(sums(&again, "orders"), expected);
    assert!(again.for_region("eu-west-1").metrics(None).is_empty(), "another region is another");
    assert_eq!(again.for_region("us-east-1").metrics(Some("Shop")).len(), 1);
    assert!(again.for_region("us-east-1").metrics(Some("Sho")).is_empty());
    let days = u32::try_from(METRIC_RETENTION.as_secs() / 60).unwrap();
    again.maintain_once(NOW + days + 500).unwrap();
    assert!(sums(&again, "orders").is_empty(), "they are kept for fifteen days");
}

#[test]
fn a_late_sample_is_added_once_to_a_minute_in_a_block_file() {
    let dir = tempfile::tempdir().unwrap();
    let (store, then) = (MetricStore::open(Some(dir.path())), NOW - 600);
    add(&store, vec![point("orders", then, 1.0)]);
    store.maintain_once(NOW).unwrap();
    add(&store, vec![point("orders", then, 2.0), point("orders", then, 4.0)]);
    add(&store, vec![point("orders", then, 8.0)]);
    assert_eq!(sums(&store, "orders"), [(then, 15.0)]);
    store.maintain_once(NOW).unwrap();
    let again = MetricStore::open(Some(dir.path()));
    add(&again, vec![point("orders", then, 16.0)]);
    assert_eq!(sums(&again, "orders"), [(then, 31.0)]);
    // Simulate a copy from another controller that has the same five samples.
    let copied = vec![(then % MINUTES, Stats { count: 5.0, sum: 31.0, min: 1.0, max: 16.0 })];
    again.merge_copied(&key_of(&point("orders", then, 0.0)), then / MINUTES, copied);
    again.maintain_once(NOW).unwrap();
    assert_eq!(sums(&again, "orders"), [(then, 31.0)]);
    again.store(&StoreMetricsRequest { points: vec![point("orders", then, 3.0)], is_whole: true });
    assert_eq!(sums(&again, "orders"), [(then, 3.0)], "a whole minute still replaces the stored one");
}

#[test]
fn metrics_of_stopped_tasks_are_evicted_for_running_tasks() {
    let dir = tempfile::tempdir().unwrap();
    let store = MetricStore::open(Some(dir.path()));
    let of_task = |task: usize, minute| {
        let mut point = point("TaskCpuUtilization", minute, 1.0);
        point.dimensions.insert("TaskId".into(), task.to_string());
        point
    };
    let left_out = |points| store.store(&StoreMetricsRequest { points, is_whole: true });
    let quota = METRICS_PER_NAMESPACE;
    let ended = (0..quota / 2).map(|task| of_task(task, NOW - 600)).collect();
    assert_eq!(left_out(ended), 0);
    assert_eq!(left_out(vec![of_task(quota, NOW - 599)]), 1, "all of them run");
    store.maintain_once(NOW).unwrap();
    assert_eq!(left_out(vec![of_task(quota, NOW), of_task(quota + 1, NOW)]), 0);
    let listed = store.for_region("us-east-1").metrics(None).len();
    assert!((quota / 3..quota / 2).contains(&listed), "most of the others are still known: {listed}");
}

#[test]
fn a_truncated_journal_loses_only_its_last_record() {
    let dir = tempfile::tempdir().unwrap();
    let store = MetricStore::open(Some(dir.path()));
    add(&store, vec![point("orders", NOW, 1.0), point("visits", NOW, 2.0)]);
    store.maintain_once(NOW).unwrap();
    let path = dir.path().join("metrics/journal");
    let bytes = std::fs::read(&path).unwrap();
    std::fs::write(&path, &bytes[..bytes.len() - 3]).unwrap();
    let again = MetricStore::open(Some(dir.path()));
    assert_eq!((sums(&again, "orders").len(), sums(&again, "visits").len()), (1, 0));
    add(&again, vec![point("visits", NOW, 2.0)]);
    again.maintain_once(NOW).unwrap();
    assert_eq!(sums(&MetricStore::open(Some(dir.path())), "visits").len(), 1);
}

#[test]
fn a_controller_that_was_down_copies_the_missing_metrics() {
    let (one, other) = (MetricStore::open(None), MetricStore::open(None));
    let names: Vec<String> = (0..700).map(|number| format!("m{number}")).collect();
    add(&one, names.iter().map(|name| point(name, NOW, 1.0)).collect());
    add(&other, vec![point("m1", NOW, 1.0), point("own", NOW, 7.0)]);
    let mut request = CopyMetricsRequest { block: NOW / MINUTES, after: Vec::new() };
    let mut pages = 0;
    loop {
        let page = one.page(&request);
        pages += 1;
        for taken in &page.chunks {
            let minutes = chunk::decode(&taken.minutes).unwrap();
            other.merge_copied(&Key::decode(&taken.key).unwrap(), request.block, minutes);
        }
        request.after = page.chunks.last().unwrap().key.clone();
        if !page.is_partial {
            break;
        }
    }
    assert_eq!(pages, 2);
    assert!(names.iter().all(|name| sums(&other, name) == [(NOW, 1.0)]));
    assert_eq!(sums(&other, "own"), [(NOW, 7.0)], "what it had stays");
}

#[test]
fn a_corrupt_block_is_skipped_and_fetched_again() {
    let dir = tempfile::tempdir().unwrap();
    let store = MetricStore::open(Some(dir.path()));
    add(&store, vec![point("orders", NOW - 600, 1.0), point("orders", NOW, 2.0)]);
    store.maintain_once(NOW).unwrap();
    assert_eq!(MetricStore::open(Some(dir.path())).first_incomplete_block(), Some(NOW / MINUTES));
    let block = (NOW - 600) / MINUTES;
    let path = dir.path().join(format!("metrics/{block}"));
    let mut bytes = std::fs::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let again = MetricStore::open(Some(dir.path()));
    assert_eq!((again.first_incomplete_block(), sums(&again, "orders")), (Some(block), vec![(NOW, 2.0)]));
    let own = point("orders", NOW, 0.0);
    let metric = Metric { namespace: own.namespace, name: own.name, dimensions: own.dimensions };
    let key = Key { region: own.region, metric, unit: own.unit };
    again.merge_copied(&key, block, vec![((NOW - 600) % MINUTES, Stats::of(1.0, 1.0))]);
    assert_eq!(sums(&again, "orders"), [(NOW - 600, 1.0), (NOW, 2.0)]);
}

#[test]
fn corrupt_bytes_are_decoded_or_rejected_without_a_panic() {
    let whole = chunk::encode(&[(3, Stats::of(1.5, 2.0)), (7, Stats::of(4.0, 1.0))]).unwrap();
    for at in 0..whole.len() {
        for bit in 0..8 {
            let mut damaged = whole.clone();
            damaged[at] ^= 1 << bit;
            fuzz(&damaged);
            fuzz(&damaged[..at]);
        }
    }
}

#[test]
fn custom_metrics_leave_room_for_built_in_ones_and_for_other_namespaces() {
    // The metric names are so long that each metric counts as 100 metrics towards the quota.
    let dropped = |store: &MetricStore, namespace: &str, numbers: std::ops::Range<u32>| {
        let large = |number| point(&format!("{number}{}", "x".repeat(99 * 1_024)), NOW, 1.0);
        let points = numbers.map(|number| MetricPoint { namespace: namespace.to_owned(), ..large(number) });
        store.store(&StoreMetricsRequest { points: points.collect(), is_whole: false })
    };
    let store = MetricStore::open(None);
    assert_eq!(dropped(&store, "Flood", 0..501), 1);
    assert_eq!(dropped(&store, "Flood", 0..1), 0, "existing metrics still take samples");
    assert_eq!(dropped(&store, "Other", 0..101), 1);
    assert_eq!(dropped(&store, "AWS/ECS", 0..1) + dropped(&store, "ECS/ContainerInsights", 0..1), 0);
    store.maintain_once(NOW + 16 * 1_440).unwrap();
    assert_eq!(dropped(&store, "Flood", 501..502), 0, "expired metrics free their room");
}

#[test]
fn a_range_that_ends_before_it_begins_is_empty() {
    let dir = tempfile::tempdir().unwrap();
    let store = MetricStore::open(Some(dir.path()));
    add(&store, vec![point("orders", NOW - 600, 1.0)]);
    store.maintain_once(NOW).unwrap();
    let metric = Metric::new("Shop", "orders", [("stage", "prod")]);
    assert_eq!(store.for_region("us-east-1").points(&metric, "", time(NOW), time(NOW - 1_000)), []);
}

#[test]
fn metrics_received_by_remote_write_are_not_exported_again() {
    let store = MetricStore::open(None);
    add(
        &store,
        vec![
            point("orders", NOW, 1.0),
            MetricPoint { namespace: "Prometheus".into(), ..point("up", NOW, 1.0) },
        ],
    );
    let exported: Vec<_> = store.latest(NOW, NOW + 1).into_iter().map(|(key, _)| key.metric.name).collect();
    assert_eq!(exported, ["orders"]);
}

#[tokio::test]
async fn a_read_warns_while_older_data_points_are_being_copied() {
    use tower::ServiceExt as _;

    let store = MetricStore::open(None);
    let reader = store.clone();
    let router = axum::Router::new().fallback(async move || drop(reader.for_region("us-east-1")));
    let router = crate::store::warning::report(router.into()).into_axum_router();
    for is_copying in [true, false] {
        store.0.head.lock().is_copying = is_copying;
        let response = router.clone().oneshot(http::Request::new(axum::body::Body::empty())).await.unwrap();
        assert_eq!(response.headers().contains_key("berth-warning"), is_copying);
    }
}
