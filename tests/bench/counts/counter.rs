//! Counts the allocations, system calls and syncs of running processes with `perf stat`, and the bytes on loopback.

use std::fs::OpenOptions;
use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use berth_tests::harness::binary;
use berth_tests::harness::command::{output, run};
use berth_tests::harness::wait::try_until;
use tokio::time::Instant;

use crate::scale::meter::loopback_bytes;

/// What is counted. For a program without symbols, the count of allocations is NaN.
pub(super) const KINDS: [&str; 4] = ["allocations", "system calls", "syncs", "bytes"];
pub(super) type Counts = [f64; KINDS.len()];

const CALLS: &str = "raw_syscalls:sys_enter";
const SYNCS: [&str; 2] = ["syscalls:sys_enter_fsync", "syscalls:sys_enter_fdatasync"];
/// mimalloc's function for blocks of up to 1 KiB, which nearly all are.
const ALLOCATOR: &str = "mi_wmalloc_small";
/// The kernel's name for the probe. It is fixed, so that the next run removes the probe of a run that was killed.
const ALLOCATIONS: &str = "berth_bench:allocation";
const PROBES: &str = "/sys/kernel/tracing/uprobe_events";

/// Counts for the processes of one program. Only one counter may exist on a machine.
pub(super) struct Counter {
    pids: String,
    has_probe: bool,
}

/// Returns whether `perf` is installed, and may trace.
pub(super) fn is_available() -> bool {
    run(&format!("perf stat -e {CALLS},{} true", SYNCS[0])).is_ok()
        && OpenOptions::new().append(true).open(PROBES).is_ok()
}

/// Adds (`p`) or removes (`-`) the probe. `perf probe` cannot find the function in a program with partial debug information.
fn change_probe(action: char, location: &str) -> Result<()> {
    let line = format!("{action}:{} {location}\n", ALLOCATIONS.replace(':', "/"));
    OpenOptions::new().append(true).open(PROBES)?.write_all(line.as_bytes()).context(line)
}

// === impl Counter ===

impl Counter {
    pub(super) fn new(program: &str, pids: impl IntoIterator<Item = u32>) -> Result<Self> {
        drop(change_probe('-', ""));
        let path = binary::path(program)?.canonicalize()?;
        let listing = output(
            Command::new("objdump")
                .args(["-Fj.text", &format!("--disassemble={ALLOCATOR}")])
                .arg(&path)
                .env("LC_ALL", "C"),
        )?;
        let offset = listing
            .split_once(&format!("<{ALLOCATOR}> (File Offset: "))
            .and_then(|(_, rest)| rest.split(')').next());
        let has_probe = offset
            .map(|offset| change_probe('p', &format!("{}:{offset}", path.display())))
            .transpose()?
            .is_some();
        Ok(Self { pids: Vec::from_iter(pids.into_iter().map(|pid| pid.to_string())).join(","), has_probe })
    }

    /// Returns the counts while `work` runs, and the seconds that it took.
    pub(super) async fn during(&self, work: impl Future<Output = Result<()>>) -> Result<(Counts, f64)> {
        // perf fails if a thread ends while it attaches.
        let perf = try_until(Duration::from_secs(10), async || self.attach()).await?;
        let (began, bytes_before) = (Instant::now(), loopback_bytes()?);
        work.await?;
        let (seconds, bytes) = (began.elapsed().as_secs_f64(), loopback_bytes()? - bytes_before);
        let printed = String::from_utf8(perf.wait_with_output()?.stderr)?;
        let count = |event: &str| -> Result<f64> {
            let field =
                printed.lines().find(|line| line.contains(event)).and_then(|line| line.split(',').next());
            // perf prints `<not counted>` if no thread has run.
            let count = field.and_then(|field| field.replace("<not counted>", "0").parse().ok());
            count.with_context(|| format!("perf did not count {event}: {printed}"))
        };
        let allocations = if self.has_probe { count(ALLOCATIONS)? } else { f64::NAN };
        Ok(([allocations, count(CALLS)?, count(SYNCS[0])? + count(SYNCS[1])?, bytes], seconds))
    }

    /// Returns once perf is counting. It counts until its input is closed.
    fn attach(&self) -> Result<Child> {
        let events = SYNCS.into_iter().chain([CALLS]).chain(self.has_probe.then_some(ALLOCATIONS));
        let mut command = Command::new("perf");
        command.args(["stat", "-x,", "--pid", &self.pids]).args(events.flat_map(|event| ["-e", event]));
        command.args(["--", "sh", "-c", "echo; exec cat"]);
        let mut perf = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        if perf.stdout.as_mut().context("perf has no pipe")?.read(&mut [0])? == 0 {
            bail!("perf failed: {}", String::from_utf8_lossy(&perf.wait_with_output()?.stderr));
        }
        Ok(perf)
    }
}

impl Drop for Counter {
    fn drop(&mut self) {
        drop(change_probe('-', ""));
    }
}
