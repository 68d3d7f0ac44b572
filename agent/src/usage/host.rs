//! Samples the whole host's CPU, memory, disks and load, including processes that are not tasks.

use std::path::Path;

use berth_proto::agent::v1::HostSample;
use berth_types::condition::trend::Trend;
use tokio::time::Instant;

use crate::disk::{DiskUsage, of_path};
use crate::kernel_table::field;
use crate::runtime::Runtime;

/// Disk usage is queried only once per this many host samples. The disk fills slowly, and each query needs a call to
/// the container runtime.
const SAMPLES_PER_DISK_QUERY: u32 = 12;

/// The sampler of host utilisation, with its previous readings.
#[derive(Default)]
pub(super) struct HostSampler {
    cpu: Option<Cpu>,
    disk: Option<DiskUsage>,
    agent_disk: Option<DiskUsage>,
    sample_count: u32,
    started_at: Option<Instant>,
    trends: [Trend; 2],
    full_in_seconds: Option<u64>,
}

/// The CPU time since boot in kernel ticks, summed over all cores: in total, and while busy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cpu {
    all: u64,
    busy: u64,
}

// === impl HostSampler ===

impl HostSampler {
    /// Takes a sample of the host's utilisation. Returns `None` on the first call, and if the container runtime is on
    /// another host.
    pub(super) async fn sample(
        &mut self,
        runtime: &dyn Runtime,
        data_dir: Option<&Path>,
    ) -> Option<HostSample> {
        if self.sample_count.is_multiple_of(SAMPLES_PER_DISK_QUERY) {
            self.disk = runtime.disk_usage().await;
            self.agent_disk = data_dir.and_then(of_path);
            let now = self.started_at.get_or_insert_with(Instant::now).elapsed();
            let disks = self.trends.iter_mut().zip([self.disk, self.agent_disk]);
            self.full_in_seconds =
                disks.filter_map(|(trend, disk)| trend.observe(disk?.available_bytes, now)).min();
        }
        self.sample_count = self.sample_count.wrapping_add(1);
        let disk = self.disk?;
        let now = cpu(&std::fs::read_to_string("/proc/stat").ok()?)?;
        let before = self.cpu.replace(now)?;
        let memory = memory(&std::fs::read_to_string("/proc/meminfo").ok()?)?;
        Some(HostSample {
            cpu: percent(now.busy.saturating_sub(before.busy), now.all.saturating_sub(before.all)),
            memory,
            disk: used_percent(disk),
            disk_available_bytes: Some(disk.available_bytes),
            agent_disk: self.agent_disk.map(used_percent),
            agent_disk_available_bytes: self.agent_disk.map(|disk| disk.available_bytes),
            disk_full_in_seconds: self.full_in_seconds,
            load: std::fs::read_to_string("/proc/loadavg").ok().as_deref().and_then(load),
            ..HostSample::default()
        })
    }
}

fn used_percent(disk: DiskUsage) -> f64 {
    percent(disk.total_bytes.saturating_sub(disk.available_bytes), disk.total_bytes)
}

/// Returns the load average over one minute. Source: proc(5), `/proc/loadavg`.
fn load(loadavg: &str) -> Option<f64> {
    loadavg.split_whitespace().next()?.parse().ok()
}

#[expect(clippy::cast_precision_loss, reason = "the percentage is shown with one decimal")]
fn percent(part: u64, all: u64) -> f64 {
    if all == 0 { 0.0 } else { 100.0 * part as f64 / all as f64 }
}

/// Parses the CPU times in `/proc/stat`. Guest time is already included in user time. Source: proc(5).
fn cpu(stat: &str) -> Option<Cpu> {
    let ticks = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    let ticks: Vec<u64> = ticks.split_whitespace().take(8).map_while(|text| text.parse().ok()).collect();
    let [user, nice, system, idle, waiting, interrupts @ ..] = ticks.as_slice() else { return None };
    let busy = user + nice + system + interrupts.iter().sum::<u64>();
    Some(Cpu { all: busy + idle + waiting, busy })
}

/// Returns the percentage of memory that is not available to new processes. Source: proc(5), `/proc/meminfo`.
fn memory(meminfo: &str) -> Option<f64> {
    let total = field(meminfo, "MemTotal:")?;
    Some(percent(total.saturating_sub(field(meminfo, "MemAvailable:")?), total))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_cpu_and_memory_usage_from_proc() {
        let stat = "cpu  10 1 20 300 9 2 3 4 5 6\ncpu0 10 1 20 300 9 2 3 4 5 6\nintr 1\n";
        assert_eq!(cpu(stat), Some(Cpu { all: 349, busy: 40 }));
        assert_eq!(cpu("cpu  1 2\n"), None);
        let meminfo = "MemTotal:        4000 kB\nMemFree:          100 kB\nMemAvailable:    1000 kB\n";
        assert_eq!(memory(meminfo), Some(75.0));
        assert_eq!(memory("MemTotal: 4000 kB\n"), None);
        assert_eq!(percent(1, 0), 0.0);
        assert_eq!((load("1.50 0.70 0.20 2/345 6789\n"), load("")), (Some(1.5), None));
    }
}
