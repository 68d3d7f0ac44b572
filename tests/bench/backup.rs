//! Measures backups of 2 GiB beside restic, the pause and the latency of PostgreSQL, and its downtime in a move.

mod restore;

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::command::{output, run};
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::hosts::Quotas;
use berth_tests::harness::requirement::require_seaweed;
use berth_tests::harness::software::{POSTGRES, require_software};
use berth_tests::harness::wait::try_until;
use berth_tests::harness::{require_quotas, require_restic};
use serde_json::json;
use tokio::time::{Instant, interval, sleep_until};

use super::gauge::Gauge;
use super::report;

const LIMIT: Duration = Duration::from_secs(1_800);
/// Longer than a file must be unchanged before Berth trusts its timestamp.
const SETTLE: Duration = Duration::from_secs(31);
/// The name of each volume, and its number of files.
const VOLUMES: [(&str, usize); 2] = [("small", 8), ("large", 32)];
/// Files of 64 MiB that compress by a quarter.
const FILL: &str = "do head -c 48M /dev/urandom | base64 -w 0 >$n; done";
/// Rewrites 640 KiB of every file, so that neither program can skip one.
const CHANGE: &str =
    "for n in *; do dd if=/dev/urandom of=$n bs=640K seek=$n count=1 iflag=fullblock conv=notrunc; done";
/// Logs each transaction, and ends in good order on SIGALRM.
const LOAD: &str = "cd /tmp; rm -f pgbench_log*; echo $$ >pid; exec pgbench -n -c 4 -R 200 -T 9999 -l";

pub(crate) async fn measure_backups(gauge: &mut Gauge) {
    if require_restic() && require_software(&[POSTGRES]) {
        gauge.repeat(3, throughput).await;
    }
}

pub(crate) async fn measure_restores() {
    if let Some(weed) = require_seaweed().filter(|_| require_restic() && require_software(&[POSTGRES])) {
        Box::pin(restore::measure(&weed)).await.expect("measure the restores");
    }
}

pub(crate) async fn measure_database() {
    if !require_software(&[POSTGRES]) {
        return;
    }
    let builder = || Fleet::builder().controllers(1).limit(LIMIT);
    let fleet = builder().agents(2).on_hosts().start().await;
    prepare(&fleet).await.expect("enable backups");
    Box::pin(pause(&fleet, "this machine's disk")).await.expect("measure the pause");
    Box::pin(downtime(&fleet)).await.expect("measure the move");
    drop(fleet);
    if require_quotas(Quotas::Btrfs) {
        let fleet = builder().agents(1).on_hosts_with_quotas(Quotas::Btrfs).start().await;
        prepare(&fleet).await.expect("enable backups");
        Box::pin(pause(&fleet, "btrfs")).await.expect("measure the pause");
    }
}

async fn prepare(fleet: &Fleet) -> Result<()> {
    fleet.load_images(&[POSTGRES])?;
    fs::create_dir(fleet.scratch("store"))?;
    fleet.berth(&["backup", "enable", &fleet.scratch("store").to_string_lossy()]).await.map(drop)
}

async fn throughput(gauge: &mut Gauge) -> Result<()> {
    let root = tempfile::tempdir()?;
    let shell = |dir: &str, line: &str| {
        let mut command = Command::new("sh");
        command
            .current_dir(root.path().join(dir))
            .env("RESTIC_PASSWORD", "bench")
            .env("RESTIC_CACHE_DIR", "../cache");
        output(command.env("RESTIC_REPOSITORY", format!("../restic-{dir}")).args(["-ec", line]))
    };
    for (name, files) in VOLUMES {
        fs::create_dir(root.path().join(name))?;
        shell(name, &format!("restic init; for n in $(seq {files}); {FILL}"))?;
    }
    let (settled, mut fleets) = (Instant::now() + SETTLE, Vec::new());
    for _ in gauge.builds() {
        let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LIMIT).start().await;
        prepare(&fleet).await?;
        for (name, _) in VOLUMES {
            let volume = json!({"name": name, "host": {"sourcePath": root.path().join(name)}});
            serve(&fleet, name, volume, &["sleep", "9999"]).await?;
        }
        fleets.push(fleet);
    }
    sleep_until(settled).await;
    for (name, what, before) in [
        ("small", "512 MiB", "true"),
        ("large", "2 GiB", "true"),
        ("large", "2 GiB after a 1 % change", CHANGE),
    ] {
        // Every program finds the files in the page cache.
        let (warm, figure) = ("sync; cat * >/dev/null", format!("backup of {what}, s"));
        shell(name, before)?;
        for (build, fleet) in gauge.builds().zip(&fleets) {
            shell(name, warm)?;
            let (took, peak_kib) = back_up(fleet, name).await?;
            gauge.record(&figure, build, took.as_secs_f64());
            gauge.record(&format!("backup of {what}, MiB on the host"), build, peak_kib as f64 / 1_024.0);
        }
        shell(name, warm)?;
        let start = Instant::now();
        shell(name, "restic backup --quiet .")?;
        gauge.record(&figure, "restic", start.elapsed().as_secs_f64());
    }
    Ok(())
}

/// Returns the time, and the most memory that the host's volume tool had.
async fn back_up(fleet: &Fleet, name: &str) -> Result<(Duration, u64)> {
    let (start, mut peak_kib, mut ticks) = (Instant::now(), 0, interval(Duration::from_millis(500)));
    let (line, mut tool) = (["backup", "run", name], None::<String>);
    let mut backup = Box::pin(fleet.berth(&line));
    loop {
        tokio::select! {
            // Both are cancel-safe: the backup is resumed.
            ended = &mut backup => return ended.map(|_| (start.elapsed(), peak_kib)),
            _ = ticks.tick() => {
                // Only once, because a search of all processes takes CPU time from the backup.
                tool = tool.or_else(|| run("pgrep -nf ^/berth-agent.volume.back-up").ok());
                peak_kib = peak_kib.max(tool.as_deref().and_then(peak_kib_of).unwrap_or(0));
            }
        }
    }
}

fn peak_kib_of(pid: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", pid.trim())).ok()?;
    status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.split_whitespace().next()?.parse().ok()
}

async fn pause(fleet: &Fleet, disk: &str) -> Result<()> {
    let volume =
        json!({"name": "db", "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": true}});
    serve(fleet, "db", volume, &["postgres"]).await?;
    try_until(LIMIT, async || in_database(fleet, "pg_isready -h 127.0.0.1").await).await?;
    in_database(fleet, "pgbench -i -s 20 && psql -c checkpoint && sync").await?;
    let idle = async || {
        sleep_until(Instant::now() + SETTLE).await;
        Ok(())
    };
    let ((), usual) = under_load(fleet, idle).await?;
    report(&format!("backup: transactions on {disk}, without"), &usual);
    let (mut pauses, mut size) = (Vec::new(), 0);
    for _ in 0..5 {
        let (mut run, latency) =
            under_load(fleet, async || fleet.berth_json(&["backup", "run", "db"]).await).await?;
        let point = run["backups"][0]["latest"].take();
        let number = |name: &str| point[name].to_string().trim_matches('"').parse::<u64>();
        let pause = number("pauseMs")?;
        report(&format!("backup: transactions, with a pause of {pause} ms"), &latency);
        pauses.push(pause);
        size = number("sizeBytes")? >> 20;
    }
    pauses.sort_unstable();
    report(
        &format!("backup: pause of PostgreSQL on {disk}"),
        &format!("{} ms, at most {} ms, {size} MiB", pauses[2], pauses[4]),
    );
    Ok(())
}

/// Returns the result of `work`, and describes the latency of the transactions meanwhile. A failed one is an error.
async fn under_load<T>(fleet: &Fleet, work: impl AsyncFnOnce() -> Result<T>) -> Result<(T, String)> {
    start_load(fleet).await?;
    let result = work().await?;
    let stop = "cd /tmp; kill -ALRM $(cat pid); until [ -s code ]; do sleep 0.1; done; cat code";
    ensure!(in_database(fleet, stop).await?.trim() == "0", "{}", in_database(fleet, "cat /tmp/out").await?);
    let logged = in_database(fleet, "cut -d ' ' -f 3 /tmp/pgbench_log*").await?;
    let mut micros = logged.lines().map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    micros.sort_unstable();
    let millis = |percent: usize| micros[(micros.len() - 1) * percent / 100] / 1_000;
    Ok((result, format!("p99 {} ms, at most {} ms", millis(99), millis(100))))
}

async fn start_load(fleet: &Fleet) -> Result<()> {
    let start = format!("rm -f /tmp/code; (sh -c '{LOAD}'; echo $? >/tmp/code) >/tmp/out 2>&1 & sleep 2");
    in_database(fleet, &start).await.map(drop)
}

/// Measures from the last commit on the old host to the first query on the new one.
async fn downtime(fleet: &Fleet) -> Result<()> {
    start_load(fleet).await?;
    let start = Instant::now();
    let gap = async {
        let query =
            "psql -Atc 'select round(extract(epoch from now() - max(mtime)), 1) from pgbench_history'";
        let old = fleet.running("db", 1).await?.remove(0).task_arn;
        try_until(LIMIT, async || {
            ensure!(fleet.running("db", 1).await?[0].task_arn != old);
            in_database(fleet, query).await
        })
        .await
    };
    let (_, seconds) = tokio::try_join!(fleet.berth(&["volume", "move", "db"]), gap)?;
    report("move: downtime of that database", &format!("{} s of {:.1?}", seconds.trim(), start.elapsed()));
    Ok(())
}

/// Starts a service whose volume is backed up only on request.
async fn serve(fleet: &Fleet, name: &str, volume: serde_json::Value, command: &[&str]) -> Result<()> {
    let variables = [("POSTGRES_HOST_AUTH_METHOD", "trust"), ("PGUSER", "postgres")];
    let container = json!({
        "name": name, "image": POSTGRES, "memoryReservation": 64, "command": command,
        "environment": variables.map(|(name, value)| json!({"name": name, "value": value})),
        "mountPoints": [{"sourceVolume": name, "containerPath": "/var/lib/postgresql/data"}],
        "dockerLabels": {format!("berth.volume.{name}"): name, "berth.backup.every": "off"},
    });
    let definition = json!({"family": name, "volumes": [volume], "containerDefinitions": [container]});
    fleet.berth_piped(&["task-definition", "register", "-f", "-"], definition.to_string().as_bytes()).await?;
    fleet.berth(&["service", "create", name, "-t", name]).await?;
    try_until(LIMIT, async || fleet.running(name, 1).await).await.map(drop)
}

async fn in_database(fleet: &Fleet, line: &str) -> Result<String> {
    let task = fleet.running("db", 1).await?.pop().context("no task runs")?;
    fleet.engine(fleet.agent_of(&task)?).docker(&["exec", task.containers[0].runtime_id(), "sh", "-c", line])
}
