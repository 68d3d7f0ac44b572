//! `berth-agent lease-guard FILE DOCKER_HOST INSTANCE`: stops fenced containers (those of `atMostOne` services) when
//! the host's lease expires.
//!
//! The guard holds a pidfd for each container's main process, so it can kill them even if Docker hangs.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_types::ecs::lease::{DURATION, STOP_TIMEOUT};
use futures::future::join_all;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::time::{sleep, timeout};

use crate::limits;
use crate::runtime::docker::Docker;
use crate::runtime::{self, Runtime, Status, label};

/// The first argument that makes the agent's binary run as the process that enforces the host's lease.
pub const COMMAND: &str = "lease-guard";
const PERIOD: Duration = Duration::from_secs(1);
/// The timeout for listing containers in Docker. This timeout plus `PERIOD` is well below the extra time that the
/// controllers wait, as a safety margin, after a lease expires.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(3);

/// The running containers that need the host's lease, by runtime id. Each has a pidfd of its main process, if that
/// process runs on this machine.
type Fenced = BTreeMap<String, Option<OwnedFd>>;

/// Runs the process that enforces the host's lease, until no container that needs the lease is running or can still
/// start.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> io::Result<()> {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let [file, host, instance] = &arguments[..] else {
        return Err(io::Error::other("usage: lease-guard FILE DOCKER_HOST INSTANCE"));
    };
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let docker = Docker::new(host.to_string_lossy(), instance.to_string_lossy(), Clock::system());
        guard(Path::new(file), &docker).await;
    });
    Ok(())
}

async fn guard(file: &Path, runtime: &dyn Runtime) {
    let mut fenced = Fenced::new();
    loop {
        let is_listed = timeout(ENGINE_TIMEOUT, list(runtime, &mut fenced)).await == Ok(Ok(()));
        let expires_at = expiry(file);
        let overdue = super::now().unwrap_or(Duration::MAX).saturating_sub(expires_at.unwrap_or_default());
        if !overdue.is_zero() && !fenced.is_empty() {
            stop(runtime, &fenced).await;
            let _ = writeln!(
                io::stderr(),
                "the host's lease expired: stopped {} containers of atMostOne services",
                fenced.len()
            );
            fenced.clear();
        } else if expires_at.is_none() || (is_listed && overdue > limits::START_TIMEOUT + DURATION) {
            return;
        }
        sleep(PERIOD).await;
    }
}

fn expiry(file: &Path) -> Option<Duration> {
    Some(Duration::from_secs(u64::from_le_bytes(*std::fs::read(file).ok()?.first_chunk()?)))
}

async fn list(runtime: &dyn Runtime, fenced: &mut Fenced) -> Result<(), runtime::Error> {
    let mut running = runtime.list().await?;
    running.retain(|it| it.status == Status::Running && it.labels.contains_key(label::FENCED));
    fenced.retain(|id, _| running.iter().any(|it| it.runtime_id == *id));
    for container in running {
        fenced.entry(container.runtime_id).or_default();
    }
    // Look up the process on every pass, because a restart policy gives a container a new process.
    for (id, process) in fenced {
        let pid = runtime.main_pid(id).await?.and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
        *process = pid.and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
    }
    Ok(())
}

async fn stop(runtime: &dyn Runtime, fenced: &Fenced) {
    let stops = fenced.keys().map(|id| runtime.stop(id, Some(STOP_TIMEOUT)));
    // Ignore the result, because the containers' processes are killed next in any case. Killing a process that has
    // already exited fails harmlessly.
    let _ = timeout(STOP_TIMEOUT + PERIOD, join_all(stops)).await;
    for process in fenced.values().flatten() {
        let _ = pidfd_send_signal(process, Signal::KILL);
    }
}
