//! The counter on this host's disk, by which the controllers recognise a copy or an older disk (docs/design/agents.md).
//!
//! It rises only in a session, so that an older disk cannot catch up unseen, and is reported only once it is synced. Nothing
//! here waits for a write: while the disk is read-only or hangs, the counter stands still.

use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use berth_process::boot::{self, COPY_MARKER};
use berth_process::clock::Clock;
use berth_proto::agent::v1::{IdentityCheck, IdentityClaim};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::stored_file;

const FILE: &str = "counter.json";
/// How often the counter rises, with and without tasks that have volumes. Each rise is an entry in the controllers' log.
const PERIOD_WITH_VOLUMES: Duration = Duration::from_secs(60);
const PERIOD: Duration = Duration::from_hours(1);

/// What this machine knows about its own identity.
pub struct Identity {
    /// `None` on a simulated instance, which makes no claim.
    dir: Option<PathBuf>,
    boot_id: String,
    clock: Clock,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// `None` if the file cannot be read.
    stored: Option<Counter>,
    /// Whether this process has synced `stored`.
    is_synced: bool,
    is_writing: bool,
    /// When the last write began. `None` if another is due.
    raised_at: Option<Instant>,
    is_copy: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Counter {
    value: u64,
    written_at_ms: i64,
}

/// What one session has received and sent.
#[derive(Default)]
pub(super) struct Exchange {
    pub(super) check: Option<IdentityCheck>,
    pub(super) sent: IdentityClaim,
    /// The manifest at the last heartbeat.
    manifest: ManifestSummary,
}

/// What decides about a manifest how often the counter rises.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct ManifestSummary {
    pub(super) generation: u64,
    pub(super) has_volumes: bool,
}

// === impl Identity ===

impl Identity {
    pub(crate) fn open(dir: Option<&Path>, clock: Clock) -> Self {
        let read = dir.and_then(|dir| stored_file::read_original(&dir.join(FILE)).ok());
        let stored = read.map(Option::unwrap_or_default);
        let is_copy = dir.is_some_and(|dir| dir.join(COPY_MARKER).exists());
        let state = Arc::new(Mutex::new(State { stored, is_copy, ..State::default() }));
        Self {
            boot_id: dir.map(|_| boot::id()).unwrap_or_default(),
            dir: dir.map(Path::to_owned),
            clock,
            state,
        }
    }

    /// Returns the claim for a `Hello`.
    pub(super) fn claim(&self, challenge: u64, address: Option<Ipv4Addr>) -> Option<IdentityClaim> {
        let state = self.state.lock();
        (!self.boot_id.is_empty()).then(|| IdentityClaim {
            boot_id: self.boot_id.clone(),
            counter: state.stored.map(|stored| stored.value),
            written_at_ms: state.stored.map_or(0, |stored| stored.written_at_ms),
            challenge,
            address: address.map(|address| address.to_string()).unwrap_or_default(),
            is_copy: state.is_copy,
        })
    }

    /// Remembers that this machine is a copy, so that it does not take the host's place while the original reboots.
    pub(super) fn mark_as_copy(&self) {
        let was_known = std::mem::replace(&mut self.state.lock().is_copy, true);
        if was_known {
            return;
        }
        let Some(dir) = self.dir.clone() else { return };

        tracing::warn!(
            "this machine is a copy of a running host, and runs nothing; `berth status` has the cure"
        );
        in_background(move || drop(log_failure(stored_file::write_bytes(&dir.join(COPY_MARKER), b""))));
    }

    /// Makes the next heartbeat raise the counter, so that a rollback to before now is noticed.
    pub(super) fn raise_soon(&self) {
        self.state.lock().raised_at = None;
    }

    /// Raises the counter if that is due, and returns a claim if the session has yet to send it.
    pub(super) fn on_heartbeat(
        &self,
        exchange: &mut Exchange,
        manifest: ManifestSummary,
    ) -> Option<IdentityClaim> {
        let check = exchange.check?;
        let dir = self.dir.as_ref()?;
        let before = std::mem::replace(&mut exchange.manifest, manifest);
        let mut state = self.state.lock();

        let period = if manifest.has_volumes { PERIOD_WITH_VOLUMES } else { PERIOD };
        let has_changed_with_volumes = before != manifest && (before.has_volumes || manifest.has_volumes);
        if has_changed_with_volumes || state.raised_at.is_some_and(|at| at.elapsed() >= period) {
            state.raised_at = None;
        }

        if state.raised_at.is_none() && !state.is_writing {
            let value =
                state.stored.map_or(0, |stored| stored.value).max(check.counter_floor).saturating_add(1);
            let next = Counter { value, written_at_ms: self.clock.unix_ms() };
            let file = dir.join(FILE);
            let shared = self.state.clone();
            state.raised_at = Some(Instant::now());
            state.is_writing = in_background(move || {
                let written = log_failure(stored_file::write_original(&file, &next));
                let mut state = shared.lock();
                state.is_writing = false;
                if written.is_ok() {
                    state.stored = Some(next);
                    state.is_synced = true;
                }
            });
        }

        let counter = if state.is_synced { state.stored.map(|stored| stored.value) } else { None };
        let claim = IdentityClaim { counter, challenge: check.challenge, ..Default::default() };
        (claim != exchange.sent).then_some(claim)
    }
}

/// Runs `work` on a thread of its own, and returns whether it has started. A thread of the runtime that hangs in the
/// kernel would delay the agent's exit.
fn in_background(work: impl FnOnce() + Send + 'static) -> bool {
    std::thread::Builder::new().spawn(work).is_ok()
}

fn log_failure(written: io::Result<()>) -> io::Result<()> {
    written.inspect_err(|error| tracing::info!(%error, "cannot store this machine's identity"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(counter_floor: u64) -> Exchange {
        Exchange {
            check: Some(IdentityCheck { counter_floor, challenge: 7, is_copy: false }),
            ..Exchange::default()
        }
    }

    /// Returns the counter that is reported once the write of a heartbeat has ended.
    fn reported(
        identity: &Identity,
        exchange: &mut Exchange,
        (generation, has_volumes): (u64, bool),
    ) -> Option<u64> {
        let manifest = ManifestSummary { generation, has_volumes };
        identity.on_heartbeat(exchange, manifest);
        while identity.state.lock().is_writing {
            std::thread::yield_now();
        }
        identity.on_heartbeat(exchange, manifest)?.counter
    }

    #[tokio::test(start_paused = true)]
    async fn the_counter_rises_only_in_a_session_and_is_on_disk_when_it_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Identity::open(Some(dir.path()), Clock::system());
        let identity = open();
        let mut exchange = session(40);
        assert_eq!(reported(&identity, &mut Exchange::default(), (1, true)), None);
        assert_eq!(open().claim(0, None).unwrap().counter, Some(0));
        for (manifest, seconds, counter) in
            [((1, false), 0, 41), ((2, false), 60, 41), ((3, true), 0, 42), ((3, true), 60, 43)]
        {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            assert_eq!(reported(&identity, &mut exchange, manifest), Some(counter));
            assert_eq!(open().claim(0, None).unwrap().counter, Some(counter));
        }
    }

    #[tokio::test]
    async fn a_disk_that_fails_reports_no_counter_but_answers_challenges() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join(FILE)).unwrap();
        let identity = Identity::open(Some(dir.path()), Clock::system());
        let mut exchange = session(0);
        assert_eq!(reported(&identity, &mut exchange, (1, true)), None);
        assert_eq!(identity.claim(0, None).unwrap().counter, None);
        let manifest = ManifestSummary { generation: 1, has_volumes: true };
        assert_eq!(identity.on_heartbeat(&mut exchange, manifest).unwrap().challenge, 7);
    }
}
