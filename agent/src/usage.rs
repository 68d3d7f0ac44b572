//! Samples the resource usage of containers every few seconds, retains it for an hour, and serves it on request.
//!
//! A single [`Sampler`] queries the container runtime for a few containers at a time, and reports those that keep
//! failing. A sample is the difference between two readings, so it covers all usage in between, whatever the sampling
//! rate.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

use berth_process::clock::Clock;
use berth_proto::agent::v1 as wire;
use futures::StreamExt as _;
use futures::stream;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::engine::Handle;
use crate::limits::{
    STORAGE_USAGE_PERIOD, USAGE_CONCURRENCY, USAGE_CONTAINERS, USAGE_PERIOD, USAGE_RETENTION,
};
use crate::metrics::Metrics;
use crate::pause::PauseContainers;
use crate::reserve::Reservations;
use crate::runtime::{Error, Runtime, interfaces};
use crate::task::timestamp;

mod failures;
mod host;
pub(crate) mod reading;

use reading::Reading;

/// The recent resource usage of an instance's containers. It is cheap to share.
#[derive(Debug, Default)]
pub struct Usage {
    histories: Mutex<BTreeMap<Key, ContainerHistory>>,
    host: Mutex<Option<wire::HostSample>>,
    /// The bytes that each task with ephemeral storage has written, by task id.
    written: Mutex<BTreeMap<String, u64>>,
    sampled: Notify,
}

/// A task id and a container name.
type Key = (String, String);

#[derive(Debug)]
struct ContainerHistory {
    last: Reading,
    restarts: u32,
    samples: VecDeque<Sample>,
}

/// A container's usage between two readings. The fields are small because 720 samples are retained per container.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at_ms: i64,
    period_ms: u32,
    cpu_us: u32,
    memory_kib: u32,
    network_received: u32,
    network_sent: u32,
    block_read: u32,
    block_written: u32,
}

/// The background task that samples resource usage and records it in [`Usage`].
pub struct Sampler {
    usage: Arc<Usage>,
    engine: Handle,
    runtime: Arc<dyn Runtime>,
    pauses: Arc<PauseContainers>,
    clock: Clock,
    /// The agent's data directory, whose file system is measured. `None` if containers are simulated.
    data_dir: Option<PathBuf>,
}

// === impl Sampler ===

impl Sampler {
    #[must_use]
    pub fn new(
        usage: Arc<Usage>,
        engine: Handle,
        runtime: Arc<dyn Runtime>,
        pauses: Arc<PauseContainers>,
        clock: Clock,
        data_dir: Option<PathBuf>,
    ) -> Self {
        Self { usage, engine, runtime, pauses, clock, data_dir }
    }

    /// Samples resource usage periodically until shutdown.
    pub async fn run(
        self,
        metrics: &Metrics,
        token: CancellationToken,
    ) -> Result<(), std::convert::Infallible> {
        // Cancel-safe: an interrupted disk measurement loses nothing, because each one starts from scratch.
        tokio::select! {
            () = self.watch(metrics, &token) => {}
            () = self.measure() => {}
        }
        Ok(())
    }

    async fn watch(&self, metrics: &Metrics, token: &CancellationToken) {
        let mut host = host::HostSampler::default();
        let mut failures = failures::Failures::default();
        let mut ticks = tokio::time::interval(USAGE_PERIOD);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            // Both branches are cancel-safe.
            tokio::select! {
                biased;
                () = token.cancelled() => return,
                _ = ticks.tick() => {}
            }
            // Abandon the sampling pass at shutdown, because it takes seconds if Docker is busy. Its remaining samples
            // are not needed.
            let Some(failed) = token.run_until_cancelled(self.sample_all()).await else { return };
            let unmeasured = failures.observe(failed);
            metrics.containers_unmeasured(unmeasured);
            // Cancel-safe: the host sample is not needed after shutdown.
            let sampling = host.sample(&*self.runtime, self.data_dir.as_deref());
            let Some(sample) = token.run_until_cancelled(sampling).await else { return };
            *self.usage.host.lock() =
                sample.map(|sample| wire::HostSample { unmeasured_containers: unmeasured as u64, ..sample });
            self.usage.sampled.notify_one();
        }
    }

    /// Periodically measures the disk usage of tasks with ephemeral storage. It measures one task at a time, because
    /// Docker has to inspect every file.
    async fn measure(&self) {
        loop {
            let round = Instant::now();
            let mut written = BTreeMap::new();
            for task in self.engine.snapshot().await {
                let Some(known) = self.engine.task(&task.task_id).await else { continue };
                if known.desired.definition.disk_mib.is_none() {
                    continue;
                }
                let begun = Instant::now();
                let mut sum = None;
                for container in task.containers.iter().filter(|container| !container.runtime_id.is_empty()) {
                    let bytes = self.runtime.writable_layer_bytes(&container.runtime_id).await.ok().flatten();
                    sum = bytes.map(|bytes| sum.unwrap_or(0) + bytes).or(sum);
                }
                written.extend(sum.map(|bytes| (task.task_id, bytes)));
                tokio::time::sleep(begun.elapsed() * 9).await;
            }
            *self.usage.written.lock() = written;
            tokio::time::sleep_until(round + STORAGE_USAGE_PERIOD).await;
        }
    }

    /// Returns the containers that could not be read.
    async fn sample_all(&self) -> Vec<(Key, Error)> {
        let mut running = Vec::new();
        for task in self.engine.snapshot().await {
            let sharers = task.containers.len();
            for container in task.containers {
                if container.last_status == "RUNNING" {
                    self.usage.restarted(&task.task_id, &container);
                    running.push(((task.task_id.clone(), container.name), container.runtime_id, sharers));
                }
            }
        }
        let readings = stream::iter(running).map(async |(key, runtime_id, sharers)| {
            let reading = self.read(&key.0, runtime_id, sharers).await;
            (key, reading)
        });
        let mut readings = std::pin::pin!(readings.buffer_unordered(USAGE_CONCURRENCY));
        let mut failed = Vec::new();
        while let Some((key, reading)) = readings.next().await {
            match reading {
                Ok(Some(reading)) => self.usage.record(key, reading),
                Ok(None) => {}
                Err(error) => failed.push((key, error)),
            }
        }
        self.usage.evict_expired(self.clock.unix_ms());
        failed
    }

    /// Reads one of a task's `sharers` containers. Returns `None` if it has exited.
    async fn read(
        &self,
        task_id: &str,
        runtime_id: String,
        sharers: usize,
    ) -> Result<Option<Reading>, Error> {
        let sandbox = self.pauses.sandbox(task_id);
        let counted = sandbox.as_deref().unwrap_or(&runtime_id);
        let Some(mut stats) = self.runtime.stats(counted).await? else { return Ok(None) };
        let is_shared = interfaces::add(&mut stats, self.pauses.network_pid(task_id));
        let reading = Reading::new(runtime_id, &stats, self.clock.unix_ms());
        // Usage that a task's containers share cannot be attributed to one of them, so split it equally. The shares
        // add up to the task's total.
        let reading = if is_shared { reading.split_network_among(sharers) } else { reading };
        Ok(Some(if sandbox.is_some() { reading.split_among(sharers) } else { reading }))
    }
}

// === impl Usage ===

impl Usage {
    /// Returns the samples of a task's containers after `since_ms`, including containers that have exited.
    pub fn of_task(&self, task_id: &str, since_ms: i64) -> Vec<wire::ContainerUsage> {
        let kept = self.histories.lock();
        let from = (task_id.to_owned(), String::new());
        let of_task = kept.range(from..).take_while(|((task, _), _)| task == task_id);
        of_task
            .map(|((_, name), kept)| wire::ContainerUsage {
                name: name.clone(),
                samples: kept.samples.iter().filter(|sample| sample.at_ms > since_ms).map(message).collect(),
            })
            .collect()
    }

    /// Waits until the next sampling pass over all containers has finished.
    pub(crate) async fn sampled(&self) {
        self.sampled.notified().await;
    }

    /// Returns the host's utilisation and each task's latest sample. Samples older than two sampling periods are
    /// omitted.
    pub(crate) fn latest(&self, now_ms: i64) -> wire::TaskSamples {
        let mut tasks = self.of_tasks(now_ms);
        let written = self.written.lock();
        for task in &mut tasks {
            task.disk_bytes = written.get(&task.task_id).copied();
        }
        wire::TaskSamples { tasks, host: self.host.lock().clone(), hosts: Vec::new() }
    }

    fn of_tasks(&self, now_ms: i64) -> Vec<wire::TaskSample> {
        let oldest = now_ms - i64::try_from(2 * USAGE_PERIOD.as_millis()).unwrap_or(i64::MAX);
        let mut tasks: Vec<wire::TaskSample> = Vec::new();
        // The map is sorted by task id, so the containers of a task are adjacent.
        for ((task, name), kept) in &*self.histories.lock() {
            let Some(sample) = kept.samples.back().filter(|sample| sample.at_ms > oldest) else { continue };
            if tasks.last().is_none_or(|last| last.task_id != *task) {
                tasks.push(wire::TaskSample { task_id: task.clone(), ..wire::TaskSample::default() });
            }
            let Some(sum) = tasks.last_mut() else { continue };
            sum.period_ms = sum.period_ms.max(sample.period_ms);
            sum.cpu_us += u64::from(sample.cpu_us);
            sum.memory_bytes += u64::from(sample.memory_kib) * 1_024;
            sum.network_received_bytes += u64::from(sample.network_received);
            sum.network_sent_bytes += u64::from(sample.network_sent);
            sum.block_read_bytes += u64::from(sample.block_read);
            sum.block_written_bytes += u64::from(sample.block_written);
            sum.containers.push(wire::ContainerSample {
                name: name.clone(),
                used: Some(wire::UsageSample { time: None, ..message(sample) }),
                restart_count: kept.restarts,
            });
        }
        tasks
    }

    fn restarted(&self, task: &str, container: &wire::ContainerReport) {
        if let Some(kept) = self.histories.lock().get_mut(&(task.to_owned(), container.name.clone())) {
            kept.restarts = container.restart_count;
        }
    }

    fn record(&self, key: Key, reading: Reading) {
        let mut kept = self.histories.lock();
        let has_room = kept.len() < USAGE_CONTAINERS;
        match kept.get_mut(&key) {
            Some(known) => {
                if let Some(sample) = sample(&known.last, &reading) {
                    known.samples.push_back(sample);
                }
                known.last = reading;
            }
            None if has_room => {
                kept.insert(key, ContainerHistory { last: reading, restarts: 0, samples: VecDeque::new() });
            }
            None => {}
        }
    }

    fn evict_expired(&self, now_ms: i64) {
        let oldest = now_ms - i64::try_from(USAGE_RETENTION.as_millis()).unwrap_or(i64::MAX);
        self.histories.lock().retain(|_, kept| {
            let old = kept.samples.iter().take_while(|sample| sample.at_ms < oldest).count();
            kept.samples.drain(..old);
            kept.last.at_ms >= oldest
        });
    }
}

/// Returns the usage between two readings of a container, or `None` if it was restarted in between.
fn sample(before: &Reading, now: &Reading) -> Option<Sample> {
    let is_same_run = before.runtime_id == now.runtime_id && now.cpu_ns >= before.cpu_ns;
    let period_ms = u32::try_from(now.at_ms - before.at_ms).ok().filter(|period| *period > 0);
    let grown = |now: u64, before: u64| capped(now.saturating_sub(before));
    Some(Sample {
        at_ms: now.at_ms,
        period_ms: period_ms.filter(|_| is_same_run)?,
        cpu_us: capped((now.cpu_ns - before.cpu_ns) / 1_000),
        memory_kib: capped(now.memory_bytes / 1_024),
        network_received: grown(now.network_received, before.network_received),
        network_sent: grown(now.network_sent, before.network_sent),
        block_read: grown(now.block_read, before.block_read),
        block_written: grown(now.block_written, before.block_written),
    })
}

fn capped(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

fn message(sample: &Sample) -> wire::UsageSample {
    wire::UsageSample {
        time: Some(timestamp(sample.at_ms)),
        period_ms: sample.period_ms,
        cpu_us: sample.cpu_us.into(),
        memory_bytes: u64::from(sample.memory_kib) * 1_024,
        network_received_bytes: sample.network_received.into(),
        network_sent_bytes: sample.network_sent.into(),
        block_read_bytes: sample.block_read.into(),
        block_written_bytes: sample.block_written.into(),
    }
}

// === impl Reservations ===

#[async_trait::async_trait]
impl Reservations for Handle {
    async fn memory_mib(&self, task_id: &str) -> Option<u32> {
        let task = self.task(task_id).await?;
        // Zero counts as unknown, because a task that was adopted without its definition seems to reserve nothing.
        Some(task.desired.definition.requirements(|_| true).memory_mib).filter(|mib| *mib > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(task: &str, container: &str) -> Key {
        (task.to_owned(), container.to_owned())
    }

    fn look(runtime_id: &str, at_ms: i64, cpu_ns: u64) -> Reading {
        Reading {
            runtime_id: runtime_id.to_owned(),
            at_ms,
            cpu_ns,
            network_sent: cpu_ns / 10,
            ..Reading::default()
        }
    }

    #[test]
    fn a_sample_is_the_difference_between_two_readings() {
        let usage = Usage::default();
        usage.record(key("t", "app"), look("r", 1_000, 5_000_000));
        assert!(usage.of_task("t", 0)[0].samples.is_empty());
        usage.record(key("t", "app"), look("r", 6_000, 9_000_000));
        usage.record(key("t", "app"), look("r", 11_000, 9_500_000));
        usage.record(key("u", "app"), look("s", 11_000, 1));
        let reported = usage.of_task("t", 0);
        assert_eq!(reported.len(), 1, "another task is another's");
        let seen: Vec<_> = reported[0]
            .samples
            .iter()
            .map(|sample| (sample.period_ms, sample.cpu_us, sample.network_sent_bytes))
            .collect();
        assert_eq!(seen, [(5_000, 4_000, 400_000), (5_000, 500, 50_000)]);
        assert_eq!(usage.of_task("t", 6_000)[0].samples.len(), 1);
    }

    #[test]
    fn a_tasks_latest_sample_is_the_sum_of_its_containers() {
        let usage = Usage::default();
        for (at_ms, cpu_ns) in [(0, 0), (5_000, 2_000_000), (10_000, 3_000_000)] {
            usage.record(key("t", "app"), look("r", at_ms, cpu_ns));
            usage.record(key("t", "proxy"), look("s", at_ms, cpu_ns * 2));
        }
        usage.record(key("u", "app"), look("v", 10_000, 0));
        let [reported] = &usage.latest(12_000).tasks[..] else {
            panic!("of the other there was one look only")
        };
        assert_eq!((reported.task_id.as_str(), reported.cpu_us), ("t", 3_000));
        let containers = reported.containers.iter().map(|container| {
            (container.name.as_str(), container.used.as_ref().map_or(0, |used| used.cpu_us))
        });
        assert_eq!(containers.collect::<Vec<_>>(), [("app", 1_000), ("proxy", 2_000)]);
        assert!(usage.latest(60_000).tasks.is_empty(), "nobody has looked for a while");
    }

    #[test]
    fn a_container_restart_resets_the_baseline() {
        let usage = Usage::default();
        usage.record(key("t", "app"), look("r", 1_000, 9_000));
        usage.record(key("t", "app"), look("r", 6_000, 10));
        usage.record(key("t", "app"), look("another", 11_000, 5_000));
        assert!(usage.of_task("t", 0)[0].samples.is_empty());
        usage.record(key("t", "app"), look("another", 16_000, 8_000));
        assert_eq!(usage.of_task("t", 0)[0].samples[0].cpu_us, 3);
    }

    #[test]
    fn samples_older_than_an_hour_are_dropped() {
        let usage = Usage::default();
        let hour = i64::try_from(USAGE_RETENTION.as_millis()).unwrap();
        for at in [0, 5_000, 10_000] {
            usage.record(key("t", "app"), look("r", at, 0));
        }
        usage.evict_expired(hour + 7_000);
        assert_eq!(usage.of_task("t", -1)[0].samples.len(), 1);
        usage.evict_expired(hour + 10_001);
        assert!(usage.of_task("t", -1).is_empty());
    }

    #[test]
    fn the_number_of_tracked_containers_is_bounded() {
        let usage = Usage::default();
        for number in 0..=USAGE_CONTAINERS {
            usage.record(key(&format!("{number:04}"), "app"), look("r", 0, 0));
        }
        assert_eq!(usage.histories.lock().len(), USAGE_CONTAINERS);
    }
}
