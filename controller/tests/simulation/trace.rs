//! Prints the trace of a run: the log lines of all hosts, with the simulated time. An unexpected ERROR fails the run.

use std::fmt::{Debug, Write as _};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

static EXPECTED: OnceLock<&'static str> = OnceLock::new();
static ELAPSED_MS: AtomicU64 = AtomicU64::new(0);
static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// The tracing subscriber that prints a run's trace. turmoil runs each host in a span, whose id is the host's index in
/// `hosts` plus one.
#[derive(Default)]
struct Trace {
    hosts: Mutex<Vec<String>>,
    current: AtomicU64,
}

pub(crate) fn start() {
    tracing::subscriber::set_global_default(Trace::default()).unwrap();
}

/// Lets controllers log errors that contain `text`, for a fault that the test has planted.
pub(crate) fn allow_error(text: &'static str) {
    EXPECTED.set(text).unwrap();
}

/// Returns how many log lines so far contain `text`.
pub(crate) fn count(text: &str) -> usize {
    LINES.lock().iter().filter(|line| line.contains(text)).count()
}

pub(crate) fn set_time(elapsed: Duration) {
    ELAPSED_MS.store(elapsed.as_millis().try_into().unwrap(), Ordering::Relaxed);
}

// === impl Trace ===

impl Subscriber for Trace {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_from = |prefix| metadata.target().starts_with(prefix);
        if metadata.is_span() {
            return is_from("turmoil") && metadata.name() == "node";
        }
        (is_from("berth") || is_from("simulation")) && *metadata.level() <= Level::INFO
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut name = String::new();
        span.record(&mut |_: &Field, value: &dyn Debug| name = format!("{value:?}"));
        let mut hosts = self.hosts.lock();
        if !hosts.contains(&name) {
            hosts.push(name.clone());
        }
        Id::from_u64(hosts.iter().position(|host| *host == name).unwrap() as u64 + 1)
    }

    #[expect(clippy::print_stdout, reason = "the parent process reads it")]
    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => write!(line, " {value:?}").unwrap(),
            name => write!(line, " {name}={value:?}").unwrap(),
        });
        let position = (self.current.load(Ordering::Relaxed) as usize).wrapping_sub(1);
        let host = self.hosts.lock().get(position).cloned().unwrap_or_default();
        let (ms, level) = (ELAPSED_MS.load(Ordering::Relaxed), *event.metadata().level());
        println!("{:3}.{:03} {} {level}{line}", ms / 1_000, ms % 1_000, host.trim_matches('"'));
        // Controllers log a wrong clock as an error for the operator, and the simulation skews clocks on purpose.
        let is_expected = line.contains("clock") || EXPECTED.get().is_some_and(|text| line.contains(text));
        assert!(level != Level::ERROR || is_expected, "a controller logged an error:{line}");
        LINES.lock().push(line);
    }

    fn enter(&self, span: &Id) {
        self.current.store(span.into_u64(), Ordering::Relaxed);
    }

    fn exit(&self, _span: &Id) {}

    fn record(&self, _span: &Id, _values: &Record<'_>) {}

    fn record_follows_from(&self, _span: &Id, _follows: &Id) {}
}
