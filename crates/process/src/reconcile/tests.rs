//! Tests of the reconcile driver's guarantees, run with tokio's clock paused.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::*;
use crate::telemetry::test::capture;

const RESYNC: Duration = Duration::from_secs(60);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A log of reconcile runs: the start time of each, in milliseconds since `origin`, and its resource key.
#[derive(Clone)]
struct RoundLog {
    origin: Instant,
    rounds: Arc<Mutex<Vec<(u64, &'static str)>>>,
}

impl RoundLog {
    fn new() -> Self {
        Self { origin: Instant::now(), rounds: Arc::default() }
    }

    fn record(&self, key: &'static str) {
        let at_ms = u64::try_from(self.origin.elapsed().as_millis()).unwrap();
        self.rounds.lock().push((at_ms, key));
    }

    /// Returns and clears the reconcile runs recorded since the last call.
    fn take(&self) -> Vec<(u64, &'static str)> {
        std::mem::take(&mut self.rounds.lock())
    }

    /// Returns a reconciler that lists no resources. Each of its runs lasts for `takes` and is recorded in this log.
    fn spec(
        &self,
        takes: Duration,
        outcome: impl Fn(&'static str) -> Outcome + Send + Sync + 'static,
    ) -> ReconcilerSpec<&'static str> {
        let (diary, outcome) = (self.clone(), Arc::new(outcome));
        ReconcilerSpec::new("test", RESYNC, Vec::new, move |key| {
            diary.record(key);
            let outcome = Arc::clone(&outcome);
            async move {
                tokio::time::sleep(takes).await;
                outcome(key)
            }
        })
    }
}

fn quiescent(_key: &'static str) -> Outcome {
    Outcome::quiescent("nothing to do")
}

/// Advances the paused clock by `ms`, which runs all tasks that are due in that time.
async fn advance(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

#[tokio::test(start_paused = true)]
async fn wake_ups_of_one_key_are_merged_into_one_round() {
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let handle = diary.spec(Duration::ZERO, quiescent).start(&shutdown);
    for _ in 0..100 {
        handle.wake("a");
    }
    handle.wake("b");
    advance(1_000).await;
    assert_eq!(diary.take(), [(0, "a"), (0, "b")]);
    shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_earlier_deadline_wins() {
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let handle = diary.spec(Duration::ZERO, quiescent).start(&shutdown);
    handle.wake_in("a", Duration::from_secs(9));
    handle.wake_in("a", Duration::from_secs(4));
    handle.wake_in("a", Duration::from_secs(7));
    advance(20_000).await;
    assert_eq!(diary.take(), [(4_000, "a")]);
    shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_key_is_woken_at_the_time_its_last_round_requested() {
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let row = diary.spec(Duration::ZERO, |_| Outcome::quiescent("waiting").wake_in(Duration::from_secs(10)));
    let handle = row.start(&shutdown);
    handle.wake("a");
    advance(15_000).await;
    handle.wake("a");
    advance(14_000).await;
    assert_eq!(diary.take(), [(0, "a"), (10_000, "a"), (15_000, "a"), (25_000, "a")]);
    shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_key_woken_in_flight_gets_one_more_round_afterwards() {
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let handle = diary.spec(Duration::from_secs(5), quiescent).start(&shutdown);
    handle.wake("a");
    advance(1_000).await;
    handle.wake("a");
    handle.wake("a");
    assert_eq!(diary.take(), [(0, "a")]);
    advance(20_000).await;
    assert_eq!(diary.take(), [(5_000, "a")]);
    shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn concurrency_is_bounded_and_the_most_overdue_key_runs_first() {
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let handle = diary.spec(Duration::from_secs(1), quiescent).concurrency(2).start(&shutdown);
    for key in ["d", "c", "b", "a"] {
        handle.wake(key);
        advance(1).await;
    }
    advance(10_000).await;
    assert_eq!(diary.take(), [(0, "d"), (1, "c"), (1_000, "b"), (1_001, "a")]);
    shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn all_keys_are_woken_at_start_on_resync_and_by_poke_all() {
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let mut row = diary.spec(Duration::ZERO, quiescent);
    row.keys = Box::new(|| vec!["a", "b"]);
    let handle = row.start(&shutdown);
    advance(30_000).await;
    assert_eq!(diary.take(), [(0, "a"), (0, "b")]);
    handle.wake_all();
    advance(1_000).await;
    assert_eq!(diary.take(), [(30_000, "a"), (30_000, "b")]);
    advance(40_000).await;
    assert_eq!(diary.take(), [(60_000, "a"), (60_000, "b")]);
    shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_key_gets_further_rounds_until_it_is_quiescent() {
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let left = Mutex::new(BTreeMap::from([("a", 3)]));
    let handle = diary
        .spec(Duration::from_millis(100), move |key| match left.lock().get_mut(key) {
            Some(left) if *left > 0 => {
                *left -= 1;
                Outcome::acted(200, "placing")
            }
            _ => Outcome::quiescent("steady"),
        })
        .start(&shutdown);
    handle.wake("a");
    advance(10_000).await;
    assert_eq!(diary.take(), [(0, "a"), (100, "a"), (200, "a"), (300, "a")]);
    let status = handle.status();
    assert_eq!((status.rounds, status.commands), (4, 600));
    shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_status_reports_the_last_round_and_the_queue() {
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let handle = diary.spec(Duration::from_millis(250), quiescent).concurrency(1).start(&shutdown);
    let mut watch = handle.status.clone();
    handle.wake("a");
    handle.wake("b");
    handle.wake_in("c", Duration::from_secs(2));
    watch.changed().await.unwrap();
    let status = handle.status();
    let last = Round {
        key: "a".to_owned(),
        reason: "nothing to do".to_owned(),
        quiescent: true,
        duration: Duration::from_millis(250),
        ended: tokio::time::Instant::now(),
    };
    assert_eq!(status.last, Some(last));
    assert_eq!((status.name, status.rounds, status.queue_length, status.in_flight), ("test", 1, 1, 1));
    assert_eq!(status.next_wake, Some(Duration::ZERO));
    shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_non_converging_key_logs_one_warning_and_is_rate_limited() {
    let logged = capture();
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let rest = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let rests = Arc::clone(&rest);
    let row = diary.spec(Duration::from_millis(10), move |_| {
        if rests.load(std::sync::atomic::Ordering::SeqCst) {
            return Outcome::quiescent("steady");
        }
        Outcome::acted(1, "rejected: name taken")
    });
    let handle = row.unconverged_after(3).start(&shutdown);
    handle.wake("a");
    advance(2_500).await;
    assert_eq!(diary.take(), [(0, "a"), (10, "a"), (20, "a"), (1_030, "a"), (2_040, "a")]);
    let status = handle.status();
    assert_eq!((status.unconverged, status.unconverged_count), (vec!["a".to_owned()], 1));

    // A rate-limited resource is still reconciled at once if something else wakes it.
    handle.wake("a");
    advance(100).await;
    assert_eq!(diary.take(), [(2_500, "a")]);
    let warned = logged.unexpected(&[]);
    assert!(matches!(warned.as_slice(), [line] if line.contains("rejected: name taken")), "{warned:?}");

    rest.store(true, std::sync::atomic::Ordering::SeqCst);
    advance(5_000).await;
    assert_eq!(diary.take(), [(3_510, "a")]);
    assert_eq!(handle.status().unconverged_count, 0);
    assert!(logged.contains("has converged"));
    shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn next_wake_is_honoured_even_for_a_non_converging_key() {
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let row =
        diary.spec(Duration::ZERO, |_| Outcome::acted(0, "no capacity").wake_in(Duration::from_secs(10)));
    let handle = row.unconverged_after(1).start(&shutdown);
    handle.wake("a");
    advance(15_000).await;
    assert_eq!(diary.take(), [(0, "a"), (10_000, "a")]);
    shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn shutdown_cancels_running_rounds() {
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let epoch = shutdown.child();
    let handle = diary.spec(Duration::from_secs(3_600), quiescent).start(&epoch);
    handle.wake("a");
    advance(1).await;
    assert_eq!(diary.take(), [(0, "a")]);
    epoch.drain(DRAIN_TIMEOUT).await.unwrap();
    handle.wake("a");
    advance(10_000).await;
    assert_eq!((diary.take(), handle.status().rounds), (vec![], 0));
    assert!(!shutdown.failed());
}

#[tokio::test(start_paused = true)]
async fn a_key_that_panics_is_quarantined_until_a_retry_succeeds() {
    let logged = capture();
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let repaired_at = Instant::now() + Duration::from_secs(5);
    let row = diary.spec(Duration::ZERO, move |key| {
        assert!(key == "good" || Instant::now() >= repaired_at, "no such service: {key}");
        quiescent(key)
    });
    let handle = row.start(&shutdown);
    handle.wake("bad");
    advance(500).await;
    handle.wake("bad");
    handle.wake("good");
    advance(4_000).await;
    assert_eq!(diary.take(), [(0, "bad"), (500, "good"), (1_000, "bad"), (3_000, "bad")]);
    let status = handle.status();
    assert_eq!((status.quarantined_count, status.quarantined["bad"].as_str()), (1, "no such service: bad"));
    assert_eq!(logged.lines().iter().filter(|line| line.contains("panicked or hung")).count(), 1);
    advance(20_000).await;
    assert_eq!(diary.take(), [(7_000, "bad")]);
    assert!(handle.status().quarantined.is_empty());
    assert!(!shutdown.failed());
    shutdown.drain(DRAIN_TIMEOUT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_panic_before_the_future_exists_is_contained_too() {
    let (_logged, shutdown) = (capture(), Shutdown::new());
    let act = |_| -> std::future::Ready<Outcome> { panic!("at once") };
    let handle = ReconcilerSpec::new("test", RESYNC, || vec!["a"], act).start(&shutdown);
    advance(500).await;
    assert_eq!(handle.status().quarantined["a"], "at once");
    assert!(!shutdown.failed());
}

#[tokio::test(start_paused = true)]
async fn a_round_that_hangs_is_cancelled_and_its_key_quarantined() {
    let (_logged, shutdown, diary) = (capture(), Shutdown::new(), RoundLog::new());
    let notes = diary.clone();
    let act = move |key| {
        notes.record(key);
        async move {
            match key {
                "hangs" => std::future::pending().await,
                "progresses" => {
                    for _ in 0..5 {
                        advance(9_000).await;
                        progress();
                    }
                }
                "waits" => without_timeout(advance(45_000)).await,
                _ => {}
            }
            quiescent(key)
        }
    };
    let row = ReconcilerSpec::new("test", RESYNC, || vec!["hangs", "progresses", "waits"], act);
    let handle = row.timeout(Duration::from_secs(10)).start(&shutdown);
    advance(5_000).await;
    handle.wake("quick");
    advance(45_000).await;
    let status = handle.status();
    assert_eq!(
        status.quarantined,
        [("hangs".to_owned(), "the round made no progress for 10s".to_owned())].into()
    );
    let retries = [(11_000, "hangs"), (23_000, "hangs"), (37_000, "hangs")];
    assert_eq!(diary.take()[3..], [[(5_000, "quick")].as_slice(), &retries].concat());
    assert!(!shutdown.failed());
}

#[tokio::test(start_paused = true)]
async fn a_failed_key_is_retried_with_backoff_and_its_error_stays_visible() {
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let repaired_at = Instant::now() + Duration::from_secs(12);
    let row = diary.spec(Duration::ZERO, move |key| {
        if Instant::now() < repaired_at { Outcome::failed("connection refused") } else { quiescent(key) }
    });
    let handle = row.backoff(Duration::from_secs(2), Duration::from_secs(5)).start(&shutdown);
    handle.wake("a");
    advance(1_000).await;
    handle.wake("a");
    assert_eq!(handle.status().failing["a"], "connection refused");
    advance(30_000).await;
    assert_eq!(Vec::from_iter(diary.take().iter().map(|it| it.0)), [0, 2_000, 6_000, 11_000, 16_000]);
    let status = handle.status();
    assert_eq!((status.failing_count, status.quarantined_count), (0, 0));
    assert_eq!(status.last_failure.unwrap().message, "connection refused");
}

#[tokio::test(start_paused = true)]
async fn a_held_key_ignores_wake_ups_and_no_delay_overflows() {
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let row = diary.spec(Duration::ZERO, |key| match key {
        "held" => quiescent(key).not_before(Duration::from_secs(10)),
        "held for ever" => quiescent(key).not_before(Duration::MAX),
        _ => quiescent(key).wake_in(Duration::MAX),
    });
    let handle = row.start(&shutdown);
    ["held", "held for ever", "woken never"].into_iter().for_each(|key| handle.wake(key));
    handle.wake_in("poked never", Duration::MAX);
    advance(1_000).await;
    assert_eq!(diary.take().len(), 3);
    ["held", "held for ever"].into_iter().for_each(|key| handle.wake(key));
    advance(15_000).await;
    assert_eq!(diary.take(), [(10_000, "held")]);
    assert!(!shutdown.failed());
}

#[tokio::test(start_paused = true)]
async fn frequent_listings_are_spaced_and_the_last_one_is_not_lost() {
    let (shutdown, diary) = (Shutdown::new(), RoundLog::new());
    let mut row = diary.spec(Duration::ZERO, quiescent).listing_interval(Duration::from_millis(100));
    row.keys = Box::new(|| vec!["a"]);
    let handle = row.start(&shutdown);
    for _ in 0..15 {
        advance(10).await;
        handle.wake_all();
    }
    advance(1_000).await;
    assert_eq!(Vec::from_iter(diary.take().iter().map(|it| it.0)), [0, 10, 110, 210]);
}

#[tokio::test(start_paused = true)]
async fn a_panic_while_listing_keys_is_reported_and_not_fatal() {
    let (_logged, shutdown, diary) = (capture(), Shutdown::new(), RoundLog::new());
    let mut row = diary.spec(Duration::ZERO, quiescent);
    row.keys = Box::new(|| panic!("no keys"));
    let handle = row.start(&shutdown);
    handle.wake("a");
    advance(1_000).await;
    assert_eq!(diary.take(), [(0, "a")]);
    assert_eq!(handle.status().last_failure.unwrap().message, "listing the keys panicked: no keys");
    assert!(!shutdown.failed());
}
