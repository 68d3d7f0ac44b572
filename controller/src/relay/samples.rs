//! Resource usage samples, which agents report every few seconds. They are forwarded to the leader, which uses them for
//! scaling.
//!
//! Samples are held in memory and timed by the monotonic clock. A new leader starts without any.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use berth_planners::autoscaling::scaling;
use berth_proto::agent::v1 as wire;
use berth_proto::peer::v1::ListTaskSamplesRequest;
use berth_proto::traffic::v1 as traffic;
use berth_raft::sessions::SampleBatch;
use berth_state::application_autoscaling::view::take_sample;
use berth_state::state::State;
use berth_types::application_autoscaling::sample::{Sample, TaskUsage};
use berth_types::application_autoscaling::target_tracking::{PERIOD, WINDOW};
use berth_types::core::id::{InstanceId, Region, ServiceKey, TaskId};
use berth_types::core::time::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The age at which a sample is stale. It covers two sampling periods of an agent plus the time in transit.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(13);

/// The recent resource usage of tasks and hosts. Clones are cheap and share the data.
#[derive(Clone, Debug, Default)]
pub struct Samples(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// The samples that this controller has received and not yet forwarded to the leader, at most one per task.
    pending_tasks: BTreeMap<TaskId, wire::TaskSample>,
    pending_hosts: BTreeMap<InstanceId, wire::HostSample>,
    tasks: BTreeMap<TaskId, (Instant, wire::TaskSample)>,
    hosts: BTreeMap<InstanceId, (Instant, wire::HostSample)>,
    series: BTreeMap<(Option<Region>, ServiceKey), Series>,
    /// The recent samples of each Auto Scaling group that has a target tracking policy.
    groups: BTreeMap<(Option<Region>, String), VecDeque<Sample>>,
    /// When stale samples were last removed. Readers skip stale samples, so removal only frees memory.
    swept_at: Option<Instant>,
}

/// The recent load samples of one service.
#[derive(Debug, Default)]
struct Series {
    samples: VecDeque<Sample>,
    /// The request counter of each proxy and target group, as of the last sample. `sampled_at` is the time of that
    /// sample.
    requests: BTreeMap<(String, Arc<str>), u64>,
    sampled_at: Option<Instant>,
}

// === impl Samples ===

impl Samples {
    /// Queues the samples of a connected agent for the leader. Samples of tasks on other instances are ignored.
    pub fn enqueue(&self, view: &State, instance: InstanceId, reported: wire::TaskSamples) {
        let mut inner = self.0.lock();
        if let Some(host) = reported.host {
            let host = wire::HostSample { container_instance_id: instance.to_string(), ..host };
            inner.pending_hosts.insert(instance, host);
        }
        for sample in reported.tasks {
            let Ok(id) = sample.task_id.parse() else { continue };
            if view.task(id).is_some_and(|task| task.instance == instance) {
                inner.pending_tasks.insert(id, sample);
            }
        }
    }

    /// Removes and returns the samples that have not been forwarded to the leader yet.
    pub fn take_pending(&self) -> SampleBatch {
        let mut inner = self.0.lock();
        SampleBatch {
            tasks: std::mem::take(&mut inner.pending_tasks).into_values().collect(),
            hosts: std::mem::take(&mut inner.pending_hosts).into_values().collect(),
        }
    }

    /// Stores the samples that a controller has forwarded to the leader.
    pub fn receive(&self, SampleBatch { tasks, hosts }: SampleBatch) {
        let now = Instant::now();
        let mut inner = self.0.lock();
        inner.tasks.extend(
            tasks.into_iter().filter_map(|sample| Some((sample.task_id.parse().ok()?, (now, sample)))),
        );
        inner.hosts.extend(
            hosts
                .into_iter()
                .filter_map(|host| Some((host.container_instance_id.parse().ok()?, (now, host)))),
        );
        if inner.swept_at.is_none_or(|at| now - at > MAX_SAMPLE_AGE) {
            inner.swept_at = Some(now);
            inner.tasks.retain(|_, (at, _)| now - *at <= MAX_SAMPLE_AGE);
            inner.hosts.retain(|_, (at, _)| now - *at <= MAX_SAMPLE_AGE);
            inner.series.retain(|_, series| series.is_current());
        }
    }

    /// Returns the latest sample of each host, unless it is stale.
    pub fn hosts(&self) -> Vec<(InstanceId, wire::HostSample)> {
        let inner = self.0.lock();
        let fresh = inner.hosts.iter().filter(|(_, (at, _))| at.elapsed() <= MAX_SAMPLE_AGE);
        fresh.map(|(id, (_, host))| (*id, host.clone())).collect()
    }

    /// Returns the latest sample of a task, or `None` if there is no fresh one.
    pub fn latest(&self, task: TaskId) -> Option<wire::TaskSample> {
        let inner = self.0.lock();
        inner
            .tasks
            .get(&task)
            .filter(|(at, _)| at.elapsed() <= MAX_SAMPLE_AGE)
            .map(|(_, sample)| sample.clone())
    }

    /// Returns the latest fresh sample of every task, without the per-container values.
    pub fn all(&self) -> Vec<wire::TaskSample> {
        let inner = self.0.lock();
        let fresh = inner.tasks.values().filter(|(at, _)| at.elapsed() <= MAX_SAMPLE_AGE);
        let whole = |sample: &wire::TaskSample| wire::TaskSample {
            task_id: sample.task_id.clone(),
            containers: Vec::new(),
            ..*sample
        };
        fresh.map(|(_, sample)| whole(sample)).collect()
    }

    /// Returns the latest fresh samples of all tasks or of all hosts.
    pub fn list(&self, request: ListTaskSamplesRequest) -> wire::TaskSamples {
        if request.of_hosts {
            let hosts = self.hosts().into_iter().map(|(_, host)| host).collect();
            wire::TaskSamples { hosts, ..wire::TaskSamples::default() }
        } else {
            wire::TaskSamples { tasks: self.all(), ..wire::TaskSamples::default() }
        }
    }

    /// Discards all samples.
    pub fn reset(&self) {
        *self.0.lock() = Inner::default();
    }

    /// Takes a sample of an Auto Scaling group if one is due, and returns the group's recent samples.
    pub fn of_group(&self, view: &State, name: &str, now: Timestamp) -> Vec<Sample> {
        let Inner { hosts, groups, .. } = &mut *self.0.lock();
        groups.retain(|_, samples| samples.back().is_some_and(|last| now.since(last.at) < WINDOW));
        let used = |id| {
            hosts
                .get(&id)
                .filter(|(at, _)| at.elapsed() <= MAX_SAMPLE_AGE)
                .map(|(_, host)| (host.cpu, host.memory))
        };
        let key = (view.region().cloned(), name.to_owned());
        let Some(sample) = view.asg().group(name).and_then(|group| scaling::sample(view, group, used, now))
        else {
            groups.remove(&key);
            return Vec::new();
        };
        let samples = groups.entry(key).or_default();
        // After the clock is set back, samples can be dated in the future. Drop those too.
        samples.retain(|sample| sample.at <= now && now.since(sample.at) < WINDOW);
        if samples.back().is_none_or(|last| now.since(last.at) >= PERIOD / 2) {
            samples.push_back(sample);
        }
        samples.iter().cloned().collect()
    }

    /// Takes a sample of a service if one is due, and returns the service's recent samples.
    pub fn of_service(
        &self,
        view: &State,
        key: &ServiceKey,
        reports: &[traffic::Report],
        now: Timestamp,
    ) -> Vec<Sample> {
        let Inner { tasks, series, .. } = &mut *self.0.lock();
        let series = series.entry((view.region().cloned(), key.clone())).or_default();
        if !series.is_current() {
            *series = Series::default();
        }
        // A call between two sampling times returns the existing samples without adding one.
        let is_due = series.sampled_at.is_none_or(|looked| looked.elapsed() >= PERIOD / 2);
        if let Some(service) = view.service(key).filter(|_| is_due) {
            let of_task = |id| {
                tasks
                    .get(&id)
                    .filter(|(at, _)| at.elapsed() <= MAX_SAMPLE_AGE)
                    .map(|(_, sample)| used(sample))
            };
            let requests = series.requests(view, service, reports);
            series.samples.push_back(take_sample(view, service, of_task, requests, now));
            // After the clock is set back, samples can be dated in the future. Drop those too.
            series.samples.retain(|sample| sample.at <= now && now.since(sample.at) < WINDOW);
        }
        series.samples.iter().cloned().collect()
    }
}

// === impl Series ===

impl Series {
    /// Returns whether the service was sampled within `WINDOW`. Sampling ends when the service's auto scaling stops.
    fn is_current(&self) -> bool {
        self.sampled_at.is_some_and(|looked| looked.elapsed() < WINDOW)
    }

    /// Returns the requests per minute of each of the service's target groups since the last sample. Groups that no
    /// proxy reports are omitted.
    fn requests(
        &mut self,
        view: &State,
        service: &berth_types::ecs::service::Service,
        reports: &[traffic::Report],
    ) -> BTreeMap<Arc<str>, f64> {
        let now = Instant::now();
        let minutes = self.sampled_at.replace(now).map(|looked| (now - looked).as_secs_f64() / 60.0);
        let here = reports.iter().filter(|report| report.region == view.scope().region);
        let mut seen = BTreeMap::new();
        for report in here {
            for group in &report.target_groups {
                let is_own =
                    |balancer: &berth_proto::ecs::v1::LoadBalancer| balancer.target_group_arn() == group.arn;
                if service.spec.load_balancers.iter().any(is_own) {
                    seen.insert((report.proxy_id.clone(), Arc::from(group.arn.as_str())), group.requests);
                }
            }
        }
        let before = std::mem::replace(&mut self.requests, seen);
        let Some(minutes) = minutes.filter(|minutes| *minutes > 0.0) else { return BTreeMap::new() };
        let mut rates = BTreeMap::<Arc<str>, f64>::new();
        for (key, count) in &self.requests {
            // A new proxy has no previous counter, so its requests count from the next sample on.
            let more = before.get(key).map_or(0, |before| count.saturating_sub(*before));
            *rates.entry(Arc::clone(&key.1)).or_default() +=
                f64::from(u32::try_from(more).unwrap_or(u32::MAX)) / minutes;
        }
        rates
    }
}

/// Returns the total usage of all containers of a task.
pub fn task_total(sample: &wire::TaskSample) -> wire::UsageSample {
    wire::UsageSample {
        time: None,
        period_ms: sample.period_ms,
        cpu_us: sample.cpu_us,
        memory_bytes: sample.memory_bytes,
        network_received_bytes: sample.network_received_bytes,
        network_sent_bytes: sample.network_sent_bytes,
        block_read_bytes: sample.block_read_bytes,
        block_written_bytes: sample.block_written_bytes,
    }
}

/// Returns a task's usage in the units of reservations: CPU units and MiB.
pub fn used(sample: &wire::TaskSample) -> TaskUsage {
    in_reservation_units(&task_total(sample))
}

/// Converts a usage sample to the units of reservations: CPU units and MiB.
pub fn in_reservation_units(sample: &wire::UsageSample) -> TaskUsage {
    // Integers below 2⁵³ convert to `f64` exactly, and no host reaches that.
    #[expect(clippy::cast_precision_loss, reason = "see above")]
    let (cpu_us, memory) = (sample.cpu_us as f64, sample.memory_bytes as f64);
    let period_us = f64::from(sample.period_ms.max(1)) * 1_000.0;
    TaskUsage { cpu_units: 1_024.0 * cpu_us / period_us, memory_mib: memory / f64::from(1 << 20) }
}
