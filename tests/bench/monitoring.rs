//! Measures what the sensor of Runtime Monitoring costs, and how soon it reports.
//!
//! CPU time is that of the container, which pays for the tracepoints, plus that of the agent. Rounds with and without
//! the sensor alternate, so that other load affects both alike. `BERTH_BENCH_ROUNDS` sets their number.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::monitoring::require_sensor;
use berth_tests::harness::software::{REDIS, require_software};
use berth_tests::harness::wait::{until, until_precisely};
use serde_json::json;
use tokio::time::Instant;

use super::report;
use super::scale::meter::cpu_seconds;

const ROUNDS: usize = 9;
const DETECTIONS: usize = 5;
const TIMEOUT: Duration = Duration::from_secs(120);
const AGENT: Member = Member::Agent(0);

/// The name of an operation, its service, a script that makes it `$0` times, and that number.
const LOADS: [(&str, &str, &str, u32); 2] = [
    ("Redis request and its client", "redis", "redis-cli -r $0 incr n >/dev/null", 60_000),
    ("short process", "shell", "for i in $(seq $0); do /bin/true; done", 4_000),
];

pub(crate) async fn measure() {
    if require_sensor() && require_software(&[REDIS]) {
        let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().limit(TIMEOUT * 10).start().await;
        Box::pin(compare(&fleet)).await.expect("the loads run");
    }
}

async fn compare(fleet: &Fleet) -> Result<()> {
    let rounds = std::env::var("BERTH_BENCH_ROUNDS").map_or(Ok(ROUNDS), |text| text.parse())?.max(1);
    fleet.load_images(&[REDIS])?;
    fleet
        .register_script("redis", "", json!({"image": REDIS, "command": ["redis-server", "--save", ""]}))
        .await?;
    fleet.register_script("shell", "exec sleep 3600", json!({})).await?;
    for (_, name, ..) in LOADS {
        fleet.berth(&["service", "create", name, "-t", name, "--enable-execute-command", "--wait"]).await?;
    }
    let (mut samples, mut memory) = ([Vec::new(), Vec::new()], Vec::new());
    for _ in 0..rounds {
        fleet.berth(&["monitor", "disable"]).await?;
        until("the sensor is unloaded", TIMEOUT, async || {
            (memory_mib(fleet)?.1 == 0.0).then_some(()).context("it has maps")
        })
        .await;
        let without = run_loads(fleet).await?;
        memory.push(memory_mib(fleet)?);
        fleet.berth(&["monitor", "enable", "--timeout", "2m"]).await?;
        until("the sensor is loaded", TIMEOUT, async || {
            (memory_mib(fleet)?.1 > 0.0).then_some(()).context("it has no maps")
        })
        .await;
        let with = run_loads(fleet).await?;
        memory.push(memory_mib(fleet)?);
        samples.iter_mut().zip(without.into_iter().zip(with)).for_each(|(all, pair)| all.push(pair));
        fleet.berth(&["monitor", "status"]).await.context("the sensor has lost events")?;
    }
    for ((name, ..), pairs) in LOADS.into_iter().zip(samples) {
        let (without, with) = (sorted(pairs.iter().map(|it| it.0)), sorted(pairs.iter().map(|it| it.1)));
        let more = sorted(pairs.iter().map(|(without, with)| 100.0 * (with / without - 1.0)));
        report(&format!("monitoring: CPU of a {name}, p50"), &format!("{:.1} µs", without[rounds / 2]));
        report("  with the sensor", &format!("{:.1} µs", with[rounds / 2]));
        let figure = format!("{:+.1} % ({:+.1} to {:+.1})", more[rounds / 2], more[0], more[rounds - 1]);
        report("  difference within a round, p50 and range", &figure);
    }
    report("monitoring: agent's anonymous memory", &format!("{:.1} MiB", memory[0].0));
    report("  with the sensor", &format!("{:.1} MiB", memory[1].0));
    report(
        &format!("  after {rounds} starts of the sensor"),
        &format!("{:.1} MiB", memory[2 * rounds - 1].0),
    );
    report("  BPF maps and programs", &format!("{:.1} MiB", memory[1].1));
    Box::pin(detect(fleet)).await
}

/// Returns the microseconds of CPU time for one operation of each load.
async fn run_loads(fleet: &Fleet) -> Result<Vec<f64>> {
    let mut costs = Vec::new();
    for (_, service, script, count) in LOADS {
        let task = fleet.running(service, 1).await?.remove(0);
        let path =
            format!("/containers/{}/stats?stream=false&one-shot=true", task.containers[0].runtime_id());
        let used_us = || -> Result<f64> {
            let container_ns =
                fleet.engine(0).api_get(&path)?["cpu_stats"]["cpu_usage"]["total_usage"].as_f64();
            Ok(container_ns.context("the container's CPU time")? / 1e3 + cpu_seconds(fleet.pid(AGENT))? * 1e6)
        };
        let before = used_us()?;
        fleet.berth(&["exec", service, "--", "sh", "-c", script, &count.to_string()]).await?;
        costs.push((used_us()? - before) / f64::from(count));
    }
    Ok(costs)
}

async fn detect(fleet: &Fleet) -> Result<()> {
    let found = fleet.findings().await?;
    ensure!(found.is_empty(), "the loads gave findings: {found:?}");
    let mut seconds = Vec::new();
    for round in 1..=DETECTIONS {
        let script = format!("mkdir /tmp/{round} && cp /bin/busybox /tmp/{round}/true && /tmp/{round}/true");
        let began = Instant::now();
        fleet.berth(&["exec", "shell", "--", "sh", "-c", &script]).await?;
        until_precisely("the finding is listed", TIMEOUT, async || {
            ensure!(fleet.berth(&["finding", "list", "-o", "name"]).await?.lines().count() == round);
            Ok(())
        })
        .await;
        seconds.push(began.elapsed().as_secs_f64());
    }
    let seconds = sorted(seconds.into_iter());
    let figure = format!("{:.2} s, {:.2} s", seconds[DETECTIONS / 2], seconds[DETECTIONS - 1]);
    report("monitoring: berth exec to listed finding, p50, max", &figure);
    Ok(())
}

/// Returns the agent's anonymous memory, and the kernel memory of its BPF objects.
fn memory_mib(fleet: &Fleet) -> Result<(f64, f64)> {
    let (pid, kib) = fleet.pid(AGENT).zip(fleet.memory_kib(AGENT)).context("the agent runs")?;
    let mut bytes = 0.0;
    for file in fs::read_dir(format!("/proc/{pid}/fdinfo"))? {
        let text = fs::read_to_string(file?.path()).unwrap_or_default();
        bytes += text
            .lines()
            .find_map(|line| line.strip_prefix("memlock:")?.trim().parse::<f64>().ok())
            .unwrap_or(0.0);
    }
    Ok((kib as f64 / 1024.0, bytes / 1024.0 / 1024.0))
}

fn sorted(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values
}
