//! Finds disks that hang or reject writes. Each folder has at most one test write under way, because a thread that waits for
//! a hung disk cannot be ended.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::FutureExt as _;
use parking_lot::Mutex;
use rustix::io::Errno;
use tokio::task::JoinHandle;

use super::HEALTHY_THRESHOLD;
use crate::disk;
use crate::limits::WRITE_TEST_HUNG_PERIODS;

/// The test writes, by their folder.
#[derive(Default)]
pub(super) struct Writes(BTreeMap<PathBuf, Folder>);

#[derive(Default)]
struct Folder {
    test: Option<JoinHandle<Result<(), Errno>>>,
    has_passed: bool,
    waited_periods: u32,
    passes_in_a_row: u32,
    problem: Option<&'static str>,
}

// === impl Writes ===

impl Writes {
    /// Collects the results of one period, starts the next tests, and returns the fault. `system` has the folders of the
    /// agent and the runtime. One of `volumes` counts only once it has taken a write, because it may be read-only on purpose.
    pub(super) fn step(&mut self, system: &[PathBuf], volumes: &[PathBuf]) -> Option<String> {
        for path in system.iter().chain(volumes) {
            self.0.entry(path.clone()).or_default();
        }
        // Keeps testing a suspect folder that no task uses any more, because a fault outlasts the task that it made
        // fail.
        self.0.retain(|path, folder| {
            folder.collect();
            let is_suspect = folder.has_passed && (folder.problem.is_some() || folder.passes_in_a_row == 0);
            system.contains(path) || volumes.contains(path) || is_suspect || folder.test.is_some()
        });
        let synced = Arc::new(Mutex::new(BTreeSet::<u64>::new()));
        for (path, folder) in self.0.iter_mut().filter(|(_, folder)| folder.test.is_none()) {
            let (path, synced, is_broken) = (path.clone(), synced.clone(), folder.problem.is_some());
            let test = move || disk::test_write(&path, &|device| synced.lock().insert(device) || is_broken);
            folder.test = Some(tokio::task::spawn_blocking(test));
        }
        let mut counted = self.0.iter().filter(|(path, folder)| folder.has_passed || system.contains(path));
        let (path, problem) = counted.find_map(|(path, folder)| Some((path.display(), folder.problem?)))?;
        Some(format!(
            "the disk of {path} {problem}. To fix it, see the kernel's log and the provider's status, repair the disk, and \
             reboot the host"
        ))
    }

    pub(super) fn is_broken(&self, folder: &Path) -> bool {
        self.0.get(folder).is_some_and(|it| it.problem.is_some())
    }
}

// === impl Folder ===

impl Folder {
    fn collect(&mut self) {
        let Some(test) = &mut self.test else { return };
        let result = test.is_finished().then(|| tokio::task::unconstrained(test).now_or_never()).flatten();
        self.test.take_if(|_| result.is_some());
        self.record(result.map(|ended| ended.unwrap_or(Err(Errno::CANCELED))));
    }

    /// `None` means that the test write has not ended.
    fn record(&mut self, result: Option<Result<(), Errno>>) {
        self.has_passed |= result == Some(Ok(()));
        self.waited_periods = if result.is_some() { 0 } else { self.waited_periods.saturating_add(1) };
        let problem = match result {
            Some(result) => result.err().and_then(disk::breakage),
            None => (self.waited_periods >= WRITE_TEST_HUNG_PERIODS).then_some("hangs"),
        };
        let passes = result.is_some() && problem.is_none();
        self.passes_in_a_row = if passes { self.passes_in_a_row.saturating_add(1) } else { 0 };
        if problem.is_some() || self.passes_in_a_row >= HEALTHY_THRESHOLD {
            self.problem = problem;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_hangs_or_rejects_writes_is_named_and_a_slow_or_full_one_is_not() {
        for (periods, expected) in [
            ("www.www.", None),
            ("ffff", None),
            (".wwww", Some("hangs")),
            (".wwww..w..", Some("hangs")),
            (".wwww...", None),
            (".r", Some("is read-only")),
            ("e..", Some("fails writes with I/O errors")),
        ] {
            let mut folder = Folder::default();
            for letter in periods.chars() {
                folder.record(match letter {
                    'w' => None,
                    'r' => Some(Err(Errno::ROFS)),
                    'e' => Some(Err(Errno::IO)),
                    'f' => Some(Err(Errno::NOSPC)),
                    _ => Some(Ok(())),
                });
            }
            assert_eq!(folder.problem, expected, "{periods}");
        }
    }
}
