//! Records when containers start and exit, from Docker's events and without querying the orchestrator.
//!
//! Docker stamps the events with this machine's clock, so the polling interval does not affect a result.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::process::Child;

use anyhow::{Context as _, Result};
use berth_process::clock::Clock;
use berth_tests::harness::daemon::Namespaces;

use super::testbed::{HOSTS, Testbed};

/// Follows the Docker events of all hosts until it is dropped.
pub(super) struct Observer {
    /// For each host, a `docker events` process and the file that it writes.
    streams: Vec<(Child, PathBuf)>,
}

/// The lifetime of one container. Times are in Unix milliseconds.
pub(super) struct Run {
    pub(super) host: usize,
    pub(super) started_ms: i64,
    pub(super) exited_ms: Option<i64>,
}

// === impl Observer ===

impl Observer {
    pub(super) fn start(testbed: &Testbed) -> Result<Self> {
        let (dir, since) = (testbed.dir("events")?, (Clock::system().unix_ms() / 1_000).to_string());
        let mut observer = Self { streams: Vec::new() };
        for host in 0..HOSTS {
            let path = dir.join(host.to_string());
            let mut command = Namespaces::Current.command();
            command.args([
                "docker",
                "--host",
                testbed.hosts.engine(host).address(),
                "events",
                "--since",
                &since,
            ]);
            command.args(["--filter", "type=container", "--filter", "event=start", "--filter", "event=die"]);
            command.args(["--format", "{{.TimeNano}} {{.Action}} {{.Actor.ID}}"]);
            let child = command.stdout(File::create(&path)?).spawn().context("start docker events")?;
            observer.streams.push((child, path));
        }
        Ok(observer)
    }

    /// Returns every container that has started.
    pub(super) fn runs(&self) -> Result<Vec<Run>> {
        let mut runs = BTreeMap::new();
        for (host, (_, path)) in self.streams.iter().enumerate() {
            let text = std::fs::read_to_string(path)?;
            for line in text.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
                let mut words = line.split_whitespace();
                let mut next = || words.next().with_context(|| format!("unexpected event {line:?}"));
                let (at_ms, action, id) = (next()?.parse::<i64>()? / 1_000_000, next()?, next()?);
                if action == "start" {
                    runs.insert(id.to_owned(), Run { host, started_ms: at_ms, exited_ms: None });
                } else if let Some(run) = runs.get_mut(id) {
                    run.exited_ms = Some(at_ms);
                }
            }
        }
        Ok(runs.into_values().collect())
    }

    /// Returns the containers that have started and not exited.
    pub(super) fn running(&self) -> Result<Vec<Run>> {
        Ok(self.runs()?.into_iter().filter(|run| run.exited_ms.is_none()).collect())
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        for (child, _) in &mut self.streams {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
