//! Serves the resource usage of containers. Rates need two samples: the earlier one comes from the previous request, or
//! is taken a second before the response.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use super::server::Server;
use crate::engine::TaskSnapshot;
use crate::runtime::interfaces;
use crate::usage::reading::sum_networks;

/// The minimum time between two samples from which a rate is computed.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum age of a cached sample. Older samples are too stale for a current rate, and are discarded.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(60);

/// The latest sample of each container whose stats were requested, by runtime id.
#[derive(Default)]
pub(super) struct Samples(Mutex<HashMap<String, Sample>>);

#[derive(Clone)]
struct Sample {
    at: Instant,
    stats: Value,
}

// === impl Samples ===

impl Samples {
    fn last(&self, runtime_id: &str) -> Option<Sample> {
        self.0.lock().get(runtime_id).filter(|sample| sample.at.elapsed() < MAX_SAMPLE_AGE).cloned()
    }

    fn put(&self, runtime_id: &str, sample: Sample) {
        let mut samples = self.0.lock();
        samples.retain(|_, sample| sample.at.elapsed() < MAX_SAMPLE_AGE);
        samples.insert(runtime_id.to_owned(), sample);
    }
}

// === impl Server ===

impl Server {
    /// Returns the stats of the task's container at index `at`, or `None` if it is not running.
    pub(super) async fn container_stats(&self, task: &TaskSnapshot, at: usize) -> Option<Value> {
        let runtime_id = task.containers.get(at)?.runtime_id.clone()?;
        let before = match self.samples.last(&runtime_id) {
            Some(sample) => sample,
            None => self.sample(task, &runtime_id).await?,
        };
        tokio::time::sleep(MIN_SAMPLE_INTERVAL.saturating_sub(before.at.elapsed())).await;
        let now = self.sample(task, &runtime_id).await?;
        self.samples.put(&runtime_id, now.clone());
        Some(with_rates(&before, now))
    }

    /// Returns the stats of every container of a task, by runtime id. A container that is not running has an empty
    /// object.
    pub(super) async fn task_stats(&self, task: &TaskSnapshot) -> Value {
        let all = (0..task.containers.len()).map(async |at| {
            let id = task.containers[at].runtime_id.clone()?;
            let stats = self.container_stats(task, at).await;
            Some((id, stats.unwrap_or_else(|| json!({}))))
        });
        Value::Object(join_all(all).await.into_iter().flatten().collect::<Map<_, _>>())
    }

    async fn sample(&self, task: &TaskSnapshot, runtime_id: &str) -> Option<Sample> {
        let sandbox = self.parts.pauses.sandbox(&task.desired.id);
        let mut stats = self.parts.runtime.stats(sandbox.as_deref().unwrap_or(runtime_id)).await.ok()??;
        // ECS reports the task's network traffic in the stats of each of its containers.
        interfaces::add(&mut stats, self.parts.pauses.network_pid(&task.desired.id));
        Some(Sample { at: Instant::now(), stats })
    }
}

/// Returns the stats of `now`, extended with the CPU counters of `before` and the network rates between the two
/// samples.
fn with_rates(before: &Sample, now: Sample) -> Value {
    let seconds = now.at.saturating_duration_since(before.at).as_secs_f64();
    let mut stats = now.stats;
    let rate = |name: &str| {
        let grown = sum_networks(&stats, name).saturating_sub(sum_networks(&before.stats, name));
        #[expect(clippy::cast_precision_loss, reason = "a rate in bytes per second need not be exact")]
        let rate = grown as f64 / seconds;
        if rate.is_finite() { rate } else { 0.0 }
    };
    let rates = json!({ "rx_bytes_per_sec": rate("rx_bytes"), "tx_bytes_per_sec": rate("tx_bytes") });
    if let Some(members) = stats.as_object_mut() {
        members.insert("precpu_stats".to_owned(), before.stats["cpu_stats"].clone());
        members.insert("preread".to_owned(), before.stats["read"].clone());
        if members.get("networks").is_some_and(Value::is_object) {
            members.insert("network_rate_stats".to_owned(), rates);
        }
    }
    stats
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rates_cover_the_time_between_two_samples() {
        let stats = |bytes: u64, cpu: u64| {
            json!({
                "read": format!("t{cpu}"),
                "cpu_stats": { "cpu_usage": { "total_usage": cpu } },
                "networks": { "eth0": { "rx_bytes": bytes, "tx_bytes": 0 }, "eth1": { "rx_bytes": bytes } },
            })
        };
        let before = Sample { at: Instant::now(), stats: stats(100, 1) };
        tokio::time::advance(Duration::from_secs(2)).await;
        let reported = with_rates(&before, Sample { at: Instant::now(), stats: stats(200, 5) });
        assert_eq!(reported["network_rate_stats"]["rx_bytes_per_sec"], 100.0);
        assert_eq!(reported["precpu_stats"]["cpu_usage"]["total_usage"], 1);
        assert_eq!((reported["preread"].as_str(), reported["read"].as_str()), (Some("t1"), Some("t5")));
    }
}
