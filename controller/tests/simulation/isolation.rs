//! Runs each seed in a separate process, whose only source of randomness is the seed.
//!
//! `Entropy` covers Berth's own choices. But the order of hash maps and of `select!` comes from `getrandom` and from a
//! global counter in tokio. So this binary replaces `getrandom`, and a test starts the binary again for every run.

use std::cell::RefCell;
use std::num::NonZero;
use std::ops::Range;
use std::process::Command;
use std::thread;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

/// The environment variable that passes the seed to a child process.
const CHILD_SEED: &str = "BERTH_SIMULATION_CHILD";

/// The line that a simulation run prints last if it passed.
const PASSED: &str = "the run has passed";

/// The number of trace lines shown for a failed run.
const TAIL_LINES: usize = 40;

thread_local! {
    static RANDOM: RefCell<StdRng> = RefCell::new(StdRng::seed_from_u64(0));
}

/// Returns the seeds in `BERTH_SEEDS`, which is a count or a range such as `17..18`.
pub(crate) fn seeds(default: u64) -> Range<u64> {
    let text = std::env::var("BERTH_SEEDS").unwrap_or_default();
    match text.split_once("..") {
        Some((from, to)) => from.parse().unwrap()..to.parse().unwrap(),
        None if text.is_empty() => 0..default,
        None => 0..text.parse().unwrap(),
    }
}

/// Calls `run` with each seed, and returns the traces. A test can call this only once, because a child process exits here.
pub(crate) fn run_each(
    seeds: impl Iterator<Item = u64> + Send,
    run: impl FnOnce(u64) + Send + 'static,
) -> Vec<String> {
    if let Ok(seed) = std::env::var(CHILD_SEED) {
        run_here(seed.parse().unwrap(), Box::new(run));
    }
    let test = thread::current().name().expect("the thread has the test's name").to_owned();
    let (left, results) = (Mutex::new(seeds), Mutex::new(Vec::new()));
    let work = || {
        while let Some(seed) = { left.lock().next() } {
            let result = run_child(&test, seed);
            results.lock().push(result.ok_or(seed));
        }
    };
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    let results = results.into_inner();
    let failed: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    assert!(failed.is_empty(), "{} of {} seeds failed: {failed:?}", failed.len(), results.len());
    results.into_iter().flatten().collect()
}

/// Runs a test with one seed in a child process. Returns the trace if the run passed.
#[expect(clippy::print_stdout, reason = "the test runner shows it")]
fn run_child(test: &str, seed: u64) -> Option<String> {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture"])
        .env(CHILD_SEED, seed.to_string())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    // Drop the "has been running for" line: on a busy machine the child process's test runner prints it at a
    // nondeterministic point.
    let trace: String =
        printed.split_inclusive('\n').filter(|it| !it.contains("has been running for")).collect();
    let has_passed = output.status.success() && trace.trim_end().ends_with(PASSED);
    let is_verbose = std::env::var_os("BERTH_TRACE").is_some();
    if is_verbose {
        println!("{trace}");
    }
    if !has_passed {
        let lines: Vec<_> = trace.lines().collect();
        let tail = if is_verbose { &[] } else { &lines[lines.len().saturating_sub(TAIL_LINES)..] };
        println!(
            "{}\n{}\nSeed {seed} failed. Repeat it with: BERTH_TRACE=1 BERTH_SEEDS={seed}..{} cargo test --workspace --test simulation {test}\n",
            tail.join("\n"),
            String::from_utf8_lossy(&output.stderr).trim(),
            seed + 1,
        );
    }
    has_passed.then_some(trace)
}

#[expect(clippy::print_stdout, reason = "the parent process reads it")]
fn run_here(seed: u64, run: Box<dyn FnOnce(u64) + Send>) -> ! {
    // A controller catches most panics, but each one is a bug, so make any panic fail the run.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(1);
    }));
    // Use a new thread, which has not generated its random `HashMap` keys yet. Unoptimised futures need a large stack.
    let running = thread::Builder::new().stack_size(64 << 20).spawn(move || {
        RANDOM.set(StdRng::seed_from_u64(seed));
        run(seed);
    });
    running.unwrap().join().unwrap();
    println!("{PASSED}");
    std::process::exit(0)
}

/// Replaces the C library's `getrandom`, which the standard library links weakly for this purpose.
///
/// # Safety
/// `buffer` must be valid for writing `length` bytes.
#[expect(unsafe_code, reason = "there is no other way to seed the hash maps of dependencies")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    for at in 0..length {
        let byte = RANDOM.with_borrow_mut(StdRng::next_u32).to_le_bytes()[0];
        // SAFETY: `at` is below `length`.
        unsafe { buffer.add(at).write(byte) };
    }
    length.cast_signed()
}
