//! Benchmarks the metric store with two weeks of data for 100 services, written as the leader sends it to each
//! controller. Prints one line per measurement.
//!
//! `cargo bench -p berth-controller --bench metrics`
#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::path::Path;
use std::time::Duration;

use berth_controller::store::metrics::MetricStore;
use berth_proto::peer::v1::{MetricPoint, StoreMetricsRequest};
use berth_types::cloudwatch::metric::{Metric, Source as _};
use berth_types::core::time::Timestamp;
use tokio::time::Instant;

/// The number of time series: CPU and memory for each of 100 services.
const SERIES: usize = 200;
const DAYS: u32 = 14;
const BEGIN: u32 = 29_000_000;
const HALF_AN_HOUR: u32 = 30;
const QUERIES: u32 = 20;

fn main() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let store = MetricStore::open(Some(dir.path()));
    let end = BEGIN + DAYS * 1_440;
    let mut noise = 1_u64;
    let mut storing = Duration::ZERO;
    for minute in BEGIN..end {
        let points = (0..SERIES).map(|number| point(number, minute, &mut noise)).collect();
        let began = Instant::now();
        store.store(&StoreMetricsRequest { points, is_whole: true });
        if minute % HALF_AN_HOUR == 0 {
            store.maintain_once(minute)?;
        }
        storing += began.elapsed();
    }
    let count = f64::from(end - BEGIN) * f64::from(u32::try_from(SERIES)?);
    println!(
        "stored: {:.0} minutes of a metric a second, written to the disk",
        count / storing.as_secs_f64()
    );
    println!(
        "on the disk: {:.2} bytes a minute of a metric",
        f64::from(u32::try_from(size(dir.path())?)?) / count
    );
    let (metric, time) = (metric(7), |minute: u32| Timestamp::from_unix_ms(i64::from(minute) * 60_000));
    let began = Instant::now();
    for _ in 0..QUERIES {
        let points = store.for_region("r").points(&metric, "", time(BEGIN), time(end));
        anyhow::ensure!(points.len() == usize::try_from(end - BEGIN)?, "{} points", points.len());
    }
    println!("two weeks of a metric: read in {:.1?}", began.elapsed() / QUERIES);
    let status = std::fs::read_to_string("/proc/self/status")?;
    let memory = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    println!("memory with {SERIES} metrics: {}", memory.trim());
    Ok(())
}

fn metric(number: usize) -> Metric {
    let name = if number.is_multiple_of(2) { "CPUUtilization" } else { "MemoryUtilization" };
    let service = format!("service-{}", number / 2);
    Metric::new("AWS/ECS", name, [("ClusterName", "default"), ("ServiceName", service.as_str())])
}

/// Returns a data point that aggregates ten tasks, whose load follows a daily cycle with random noise.
fn point(number: usize, minute: u32, noise: &mut u64) -> MetricPoint {
    let hour = f64::from(minute % 1_440) / 1_440.0 * std::f64::consts::TAU;
    let mut figure = || {
        *noise = noise.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let part = f64::from(u32::try_from(*noise >> 32).unwrap_or(0)) / f64::from(u32::MAX);
        40.0 + 20.0 * hour.sin() + 10.0 * part
    };
    let (one, other) = (figure(), figure());
    let Metric { namespace, name, dimensions } = metric(number);
    MetricPoint {
        region: "r".into(),
        namespace,
        name,
        dimensions,
        unit: "Percent".into(),
        minute,
        count: 10.0,
        sum: 5.0 * (one + other),
        min: one.min(other),
        max: one.max(other),
    }
}

fn size(dir: &Path) -> std::io::Result<u64> {
    std::fs::read_dir(dir)?
        .map(|file| {
            let file = file?;
            if file.file_type()?.is_dir() { size(&file.path()) } else { Ok(file.metadata()?.len()) }
        })
        .sum()
}
