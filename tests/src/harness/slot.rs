//! Slots, which isolate the test fleets on one machine from each other. Each fleet takes a numbered slot, which gives
//! it a directory, a range of addresses and ports, and interface names.
//!
//! A slot belongs to the process that holds the lock on its lock file, and the kernel releases the lock when that
//! process exits. A slot directory whose lock is free was therefore left behind by a killed run, and the next run
//! cleans it up. Concurrent runs and killed runs need no other coordination.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::cgroups;
use super::command::{run, signal};
use super::engine::Engine;
use super::hosts;
use super::watchdog::{LIMIT, Watchdog};

/// The number of tests that run concurrently (see [`acquire_permit`]). Tests mostly wait, but if more run at once, a two-core
/// machine cannot meet the timeouts that they test.
const MAX_CONCURRENT_TESTS: usize = 4;
static PERMITS: Semaphore = Semaphore::const_new(MAX_CONCURRENT_TESTS);

const SLOTS: u8 = 100;
const PORTS_PER_SLOT: u16 = 40;
/// The first of the ports reserved for tests. Each concurrent test fleet gets a separate range. All ranges are below
/// the kernel's ephemeral range, which outgoing connections and published container ports use.
const FIRST_PORT: u16 = 20_000;
const INSTANCES_FILE: &str = "container-instances";
/// The files that list the container instances whose containers must be removed after a test. A fleet writes one file,
/// and the demo script writes the other.
const INSTANCES_FILES: [&str; 2] = [INSTANCES_FILE, "demo/instances"];

/// A numbered share of the machine (a directory, ports, addresses and interface names), locked exclusively for one
/// test. Dropping it cleans up its resources on a best-effort basis.
#[derive(Debug)]
pub struct Slot {
    number: u8,
    dir: PathBuf,
    _lock: File,
    _watchdog: Watchdog,
}

/// A permit to run a test that loads the machine. It is released when dropped.
#[derive(Debug)]
pub struct TestPermit {
    _permit: SemaphorePermit<'static>,
}

/// Waits until fewer than the maximum number of tests are running, and returns a permit to run one.
pub async fn acquire_permit() -> TestPermit {
    TestPermit { _permit: PERMITS.acquire().await.expect("the semaphore is never closed") }
}

// === impl Slot ===

impl Slot {
    /// Cleans up the slots that killed runs left behind, and takes the first free slot.
    ///
    /// # Errors
    /// If the directory of slots cannot be used, or every slot is taken.
    pub fn take() -> Result<Self> {
        Self::take_for(LIMIT)
    }

    /// Reserves a directory, addresses and ports for a test fleet, like [`Slot::take`]. A watchdog aborts the process
    /// if they are held for longer than `limit`.
    pub fn take_for(limit: Duration) -> Result<Self> {
        // Each user has a folder of their own. A slot's ports and addresses belong to the machine, and so does its lock.
        let root = std::env::temp_dir().join(format!("berth-e2e-{}", rustix::process::geteuid().as_raw()));
        std::fs::create_dir_all(&root).with_context(|| format!("create {}", root.display()))?;
        let mut taken = None;
        for number in 0..SLOTS {
            let dir = root.join(number.to_string());
            // A test fleet's directory is created first and removed last, so if it does not exist, there is nothing to
            // clean up.
            if taken.is_some() && !dir.exists() {
                continue;
            }
            let lock = super::lock::open(&format!("slot-{number}"))?;
            match lock.try_lock() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => continue,
                Err(TryLockError::Error(error)) => return Err(error).context("lock a slot"),
            }
            let slot = Self { number, _watchdog: Watchdog::start(dir.clone(), limit), dir, _lock: lock };
            slot.sweep();
            if taken.is_none() {
                taken = Some(slot);
            }
        }
        let Some(slot) = taken else { bail!("all {SLOTS} slots of {} are taken", root.display()) };
        std::fs::create_dir_all(&slot.dir).with_context(|| format!("create {}", slot.dir.display()))?;
        Ok(slot)
    }

    /// Returns the number assigned to this test fleet, which is unique among the tests that are running on this
    /// machine.
    #[must_use]
    pub fn number(&self) -> u8 {
        self.number
    }

    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the loopback port with this index in the range that is reserved for this test.
    #[must_use]
    pub fn port(&self, index: u16) -> u16 {
        assert!(index < PORTS_PER_SLOT, "a slot has {PORTS_PER_SLOT} ports");
        FIRST_PORT + u16::from(self.number) * PORTS_PER_SLOT + index
    }

    /// Records the container instances whose containers [`Self::sweep`] must remove from the machine's own Docker
    /// daemon.
    pub fn remember_instances(&self, ids: &[String]) -> Result<()> {
        std::fs::write(self.dir.join(INSTANCES_FILE), ids.join("\n")).context("write the list of instances")
    }

    /// Removes everything that tests created in this slot: processes, containers, cgroups, interfaces, firewall
    /// rules, mounts and files.
    pub fn sweep(&self) {
        // Kill in two passes, because a call to a machine driver may start a machine during the first pass.
        kill_users_of(&self.dir);
        kill_users_of(&self.dir);
        super::machines::sweep(&self.dir);
        for file in INSTANCES_FILES {
            let instances = std::fs::read_to_string(self.dir.join(file)).unwrap_or_default();
            for instance in instances.lines() {
                Engine::local().remove_labelled(&format!("berth.container-instance={instance}"));
                cgroups::sweep_instance(instance);
                if remove_interface(instance) {
                    remove_firewall_rules(&self.dir, instance);
                }
                for dir in task_files(instance) {
                    let _ = std::fs::remove_dir_all(dir);
                }
            }
        }
        hosts::sweep(self.number);
        unmount_below(&self.dir);
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if std::env::var_os("BERTH_KEEP").is_none() {
            self.sweep();
        }
    }
}

/// Returns the directories in which the agent of a container instance may store task files.
pub(super) fn task_files(instance: &str) -> impl Iterator<Item = PathBuf> {
    ["/run/berth", "/dev/shm/berth"].into_iter().map(move |dir| Path::new(dir).join(instance))
}

/// Removes the task endpoint's network interface, which a killed agent leaves behind. An agent that shuts down
/// gracefully removes it itself. Returns whether there was one.
fn remove_interface(instance: &str) -> bool {
    let name = format!("berth-{}", instance.get(..8).unwrap_or(instance));
    run(&format!("ip link delete dev {name}")).is_ok()
}

/// Removes the task endpoint's iptables rules, which a killed agent leaves behind. Every packet on the loopback
/// interface passes them, so hundreds of them slow down later tests and benchmarks.
fn remove_firewall_rules(dir: &Path, instance: &str) {
    let port = std::fs::read_dir(dir).into_iter().flatten().flatten().find_map(|member| {
        let stored = std::fs::read(member.path().join("data/endpoint.json")).ok()?;
        let stored: serde_json::Value = serde_json::from_slice(&stored).ok()?;
        stored["port"].as_u64().filter(|_| stored["instance_id"] == instance)
    });
    let Some(port) = port else { return };
    let (listing, comment) = (run("iptables -w 5 -S").unwrap_or_default(), format!("berth-endpoint-{port}"));
    let own = listing.lines().filter(|rule| rule.split([' ', '"']).any(|word| word == comment));
    let deletions: String = own.map(|rule| rule.replacen("-A", "-D", 1) + "\n").collect();
    let script = dir.join("firewall-rules");
    if std::fs::write(&script, format!("*filter\n{deletions}COMMIT\n")).is_ok() {
        let _ = Command::new("iptables-restore").args(["-w", "5", "--noflush"]).arg(script).output();
    }
}

/// Unmounts everything below `dir`. Otherwise a mount point could not be removed, and the next fleet would find its old
/// contents.
fn unmount_below(dir: &Path) {
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let below =
        mounts.lines().filter_map(|line| line.split(' ').nth(1)).filter(|at| Path::new(at).starts_with(dir));
    for at in below.collect::<Vec<_>>().into_iter().rev() {
        let _ = Command::new("umount").args(["--lazy", at]).stderr(Stdio::null()).status();
    }
}

/// Kills every process whose command line contains a path inside `dir`. A fleet's processes exit with the test anyway,
/// but the demo's processes are designed to outlive their parent.
fn kill_users_of(dir: &Path) {
    let inside = format!("{}/", dir.display());
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    for pid in processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok()) {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        if pid != std::process::id() && String::from_utf8_lossy(&line).contains(&inside) {
            signal(pid, "KILL");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::command::run;
    use super::super::require_hosts;
    use super::*;

    #[test]
    fn two_runs_never_share_a_slot_and_leave_nothing_behind() {
        let (one, two) = (Slot::take().unwrap(), Slot::take().unwrap());
        assert_ne!(one.number(), two.number());
        assert_ne!(one.port(0), two.port(0));
        let dir = two.dir().to_owned();
        std::fs::write(dir.join("something"), "left").unwrap();
        if require_hosts() {
            run(&format!("mount -t tmpfs none {}", dir.display())).unwrap();
            std::fs::write(dir.join("something else"), "left").unwrap();
        }
        drop(two);
        assert!(!dir.exists());
    }
}
