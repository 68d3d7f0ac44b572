//! `make soak`: runs an installation under churn and tracks the controllers' memory and disk usage.
//!
//! Every round scales a service up, redeploys it, kills a controller and scales the service down again. Each round
//! prints one line, and the last line reports whether memory or disk usage kept growing. The exit code is 1 if either
//! did.
#![forbid(unsafe_code)]

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::fleet::{Fleet, Member, ServiceSpec};
use berth_tests::harness::wait::until;
use tokio::time::Instant;

const DEADLINE: Duration = Duration::from_secs(120);
/// The extra time, beyond the requested duration, that is allowed for startup and for finishing the last round.
const LAST_ROUND: Duration = Duration::from_secs(600);
const FEW: i32 = 10;
const MANY: i32 = 200;
/// The amount of growth that counts as noise: allocators retain freed memory, and Raft logs are compacted in steps.
const SLACK_KIB: u64 = 32 * 1024;

/// The total memory and disk usage of all controllers after one iteration of the soak test.
#[derive(Clone, Copy, Debug)]
struct Sample {
    memory_kib: u64,
    disk_kib: u64,
}

#[tokio::main]
async fn main() -> ExitCode {
    berth_tests::harness::timing::use_defaults();
    let minutes = std::env::args().nth(1).and_then(|minutes| minutes.parse().ok()).unwrap_or(10);
    let length = Duration::from_secs(60 * minutes);
    let end = Instant::now() + length;
    // Keep stopped tasks only briefly, and take Raft snapshots more often. With the defaults (days of retention, and
    // 128 MiB of Raft log), normal growth would look like a leak in a run of minutes.
    let mut fleet = Fleet::builder()
        .simulated()
        .agent_flag("--sim-count 10")
        .controller_flag("--stopped-task-retention 20s --snapshot-entries 1000 --snapshot-mib 4")
        .limit(length + LAST_ROUND)
        .start()
        .await;
    fleet.register("web", "1", &[]).await.expect("the task definition is registered");
    fleet.create_service(&ServiceSpec::new("web", FEW)).await.expect("the service is created");
    let mut samples = Vec::new();
    while Instant::now() < end {
        Box::pin(churn(&mut fleet, samples.len())).await;
        let sample = sample(&fleet);
        let number = samples.len() + 1;
        print_line(&format!(
            "round {number}: memory {} MiB, disk {} MiB",
            sample.memory_kib / 1024,
            sample.disk_kib / 1024
        ));
        samples.push(sample);
    }
    verdict(&samples)
}

/// Runs one round of churn: scales up, redeploys while a controller is down, and scales down. Waits for the service to
/// settle after each step.
async fn churn(fleet: &mut Fleet, round: usize) {
    settle(fleet, MANY).await;
    fleet
        .register("web", "1", &[("ROUND", &round.to_string())])
        .await
        .expect("the task definition is registered");
    fleet.deploy_newest("web").await.expect("the service is updated");
    let victim = Member::Controller(round % fleet.controllers());
    fleet.kill(victim);
    until("the deployment ends without it", DEADLINE, async || is_settled(fleet, MANY).await).await;
    fleet.start(victim).await;
    settle(fleet, FEW).await;
}

async fn settle(fleet: &Fleet, count: i32) {
    until("the service is scaled", DEADLINE, async || fleet.scale("web", count).await).await;
    until("the service comes to rest", DEADLINE, async || is_settled(fleet, count).await).await;
}

async fn is_settled(fleet: &Fleet, count: i32) -> Result<()> {
    let service = fleet.api().service("web").await?;
    let running = service.running_count();
    ensure!(running == count, "{running} of {count} run");
    ensure!(service.deployments.len() == 1, "{} deployments", service.deployments.len());
    Ok(())
}

fn sample(fleet: &Fleet) -> Sample {
    let controllers = (0..fleet.controllers()).map(Member::Controller);
    let (memory_kib, disk_kib) = controllers.fold((0, 0), |(memory, disk), member| {
        (memory + fleet.memory_kib(member).unwrap_or(0), disk + fleet.disk_kib(member))
    });
    Sample { memory_kib, disk_kib }
}

/// Reports whether usage kept growing, by comparing the peak in the second fifth of the run with the peak in the last
/// fifth. The first fifth is warm-up.
fn verdict(samples: &[Sample]) -> ExitCode {
    let fifth = samples.len() / 5;
    if fifth == 0 {
        print_line("too few rounds for a verdict");
        return ExitCode::SUCCESS;
    }
    let most = |part: &[Sample], of: fn(&Sample) -> u64| part.iter().map(of).max().unwrap_or(0);
    let (early, late) = (&samples[fifth..2 * fifth], &samples[samples.len() - fifth..]);
    let grown = |of: fn(&Sample) -> u64| most(late, of) > most(early, of) * 3 / 2 + SLACK_KIB;
    let (memory, disk) = (grown(|it| it.memory_kib), grown(|it| it.disk_kib));
    print_line(match (memory, disk) {
        (false, false) => "bounded: neither memory nor disk kept growing",
        (true, false) => "memory kept growing",
        (false, true) => "disk kept growing",
        (true, true) => "memory and disk kept growing",
    });
    if memory || disk { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

#[expect(clippy::print_stdout, reason = "a benchmark prints its results")]
fn print_line(line: &str) {
    println!("{line}");
}
