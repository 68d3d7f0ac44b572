//! The three hosts that one orchestrator runs on, each with a current Docker and the test images.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_tests::harness::cgroups;
use berth_tests::harness::hosts::{HostOptions, Hosts};
use berth_tests::harness::site::System;
use berth_tests::harness::slot::Slot;

pub(super) const HOSTS: usize = 3;
/// After this time the watchdog ends a run that hangs. It leaves room for many `--rounds`.
const LIMIT: Duration = Duration::from_secs(3_600);

/// The hosts of one benchmark run. Dropping it kills every process on them, and then removes their files.
pub(super) struct Testbed {
    pub(super) hosts: Hosts,
    slot: Slot,
}

// === impl Testbed ===

impl Testbed {
    pub(super) async fn start() -> Result<Self> {
        let slot = Slot::take_for(LIMIT)?;
        let options = HostOptions { system: Some(System::Debian13), ..HostOptions::default() };
        let hosts = Hosts::start(&slot, &[true; HOSTS], options).await?;
        Ok(Self { hosts, slot })
    }

    /// Returns `address:port` for this port on every host.
    pub(super) fn addresses(&self, port: u16) -> Vec<String> {
        (0..HOSTS).map(|host| format!("{}:{port}", self.hosts.address(host))).collect()
    }

    /// Creates a directory that is removed together with the benchmark's hosts.
    pub(super) fn dir(&self, name: &str) -> Result<PathBuf> {
        let dir = self.slot.dir().join(name);
        std::fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
        Ok(dir)
    }

    /// Returns the `--cgroup-parent` of the Docker daemons.
    pub(super) fn cgroup_parent(&self) -> String {
        cgroups::slot_parent(self.slot.number())
    }
}
