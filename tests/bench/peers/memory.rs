//! Measures the memory of all processes on the hosts, regardless of which process started them.
//!
//! Swarm runs inside dockerd, and Nomad starts two processes for each task. So every orchestrator is measured the same
//! way: by the memory that the hosts use beyond their idle Docker daemons. Containers, their shims and their port
//! proxies are left out, because they are the same for all orchestrators. Only anonymous memory counts: the pages of
//! binaries are shared between these hosts.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use berth_tests::harness::daemon::Namespaces;

use super::pause;
use super::testbed::{HOSTS, Testbed};

/// The processes that are not counted: Docker's per-container processes and the harness's own. Names are truncated as
/// by the kernel.
const EXCLUDED: [&str; 4] = ["containerd-shim", "docker-proxy", "sh", "sleep"];
const ENGINE: [&str; 2] = ["dockerd", "containerd"];
/// Processes that live for less than this time are not counted, such as the commands that Docker runs to set up a
/// network or a container.
const MIN_LIFETIME: Duration = Duration::from_secs(2);

/// Memory usage, summed over all hosts.
#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    engine_kib: i64,
    other_kib: i64,
}

// === impl Usage ===

impl Usage {
    /// Measures the memory of the processes that live for at least `MIN_LIFETIME`.
    pub(super) async fn of(testbed: &Testbed) -> Result<Self> {
        let dirs = proc_dirs(testbed)?;
        pause(MIN_LIFETIME).await;
        let mut usage = Self::default();
        for dir in dirs {
            match read(&dir) {
                Some((name, kib)) if ENGINE.contains(&name.as_str()) => usage.engine_kib += kib,
                Some((name, kib)) if !EXCLUDED.contains(&name.as_str()) => {
                    usage.other_kib += kib;
                }
                _ => {}
            }
        }
        Ok(usage)
    }

    /// Returns the memory added since `baseline` in MiB: outside Docker, and in Docker.
    pub(super) fn above(self, baseline: Self) -> (f64, f64) {
        let (own, engine) = (self.other_kib - baseline.other_kib, self.engine_kib - baseline.engine_kib);
        (own as f64 / 1_024.0, engine as f64 / 1_024.0)
    }
}

/// Returns the /proc directory of each process on the hosts. Containers are excluded, because they have their own PID
/// namespaces.
fn proc_dirs(testbed: &Testbed) -> Result<Vec<PathBuf>> {
    let namespaces = (0..HOSTS).map(|host| namespace_of(testbed, host)).collect::<Result<Vec<_>>>()?;
    let is_on_host =
        |dir: &PathBuf| std::fs::read_link(dir.join("ns/pid")).is_ok_and(|own| namespaces.contains(&own));
    Ok(std::fs::read_dir("/proc")?.flatten().map(|entry| entry.path()).filter(is_on_host).collect())
}

fn namespace_of(testbed: &Testbed, host: usize) -> Result<PathBuf> {
    let Namespaces::Host { init } = testbed.hosts.namespaces(host)? else {
        bail!("host {host} has no init process")
    };
    std::fs::read_link(format!("/proc/{init}/ns/pid")).context("read a host's PID namespace")
}

/// Returns a process's name and its share of anonymous memory in KiB, or `None` if it has exited.
fn read(dir: &Path) -> Option<(String, i64)> {
    let name = std::fs::read_to_string(dir.join("comm")).ok()?;
    let totals = std::fs::read_to_string(dir.join("smaps_rollup")).ok()?;
    let anonymous = totals.lines().find_map(|line| line.strip_prefix("Pss_Anon:"))?;
    Some((name.trim().to_owned(), anonymous.split_whitespace().next()?.parse().ok()?))
}
