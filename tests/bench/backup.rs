//! Measures backups of 2 GiB beside restic, the pause and the latency of PostgreSQL, and its downtime in a move. The
//! targets are 1.2 times restic's time, and no transaction that takes 100 ms longer than the pause.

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

use super::report;

const LIMIT: Duration = Duration::from_secs(1_800);
/// Longer than a file must be unchanged before Berth trusts its timestamp.
const SETTLE: Duration = Duration::from_secs(31);
/// Files of 64 MiB that compress by a quarter.
const FILL: &str = "do head -c 48M /dev/urandom | base64 -w 0 >$n; done";
/// Rewrites 640 KiB of every file, so that neither program can skip one.
const CHANGE: &str =
    "for n in *; do dd if=/dev/urandom of=$n bs=640K seek=$n count=1 iflag=fullblock conv=notrunc; done";
/// Logs each transaction, and ends in good order on SIGALRM.
const LOAD: &str = "cd /tmp; rm -f pgbench_log*; echo $$ >pid; exec pgbench -n -c 4 -R 200 -T 9999 -l";

pub(crate) async fn measure_backups() {
    if require_restic() && require_software(&[POSTGRES]) {
        let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LIMIT).start().await;
        prepare(&fleet).await.expect("enable backups");
        Box::pin(throughput(&fleet)).await.expect("measure the backups");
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

async fn throughput(fleet: &Fleet) -> Result<()> {
    let shell = |dir: &str, line: &str| {
        let mut command = Command::new("sh");
        command
            .current_dir(fleet.scratch(dir))
            .env("RESTIC_PASSWORD", "bench")
            .env("RESTIC_CACHE_DIR", "../cache");
        output(command.env("RESTIC_REPOSITORY", format!("../restic-{dir}")).args(["-ec", line]))
    };
    for (name, files) in [("small", 8), ("large", 32)] {
        fs::create_dir(fleet.scratch(name))?;
        shell(name, &format!("restic init; for n in $(seq {files}); {FILL}"))?;
        serve(
            fleet,
            name,
            json!({"name": name, "host": {"sourcePath": fleet.scratch(name)}}),
            &["sleep", "9999"],
        )
        .await?;
    }
    sleep_until(Instant::now() + SETTLE).await;
    for (name, what, before) in [
        ("small", "512 MiB", "true"),
        ("large", "2 GiB", "true"),
        ("large", "2 GiB after a 1 % change", CHANGE),
    ] {
        // Both programs find the files in the page cache.
        let warm = "sync; cat * >/dev/null";
        shell(name, &format!("{before}; {warm}"))?;
        let (ours, peak_kib) = back_up(fleet, name).await?;
        shell(name, warm)?;
        let start = Instant::now();
        shell(name, "restic backup --quiet .")?;
        let theirs = start.elapsed();
        let ratio = ours.div_duration_f64(theirs);
        report(
            &format!("backup: {what}"),
            &format!("{ours:.1?}, restic {theirs:.1?}, {ratio:.2}x, {} MiB on the host", peak_kib / 1_024),
        );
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
