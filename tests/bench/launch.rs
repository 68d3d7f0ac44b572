//! Measures how fast a service starts real containers, compared with a loop of `docker run` on the same Docker daemon.

use std::time::Duration;

use berth_process::clock::Clock;
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::engine::Engine;
use berth_tests::harness::fleet::{Fleet, ServiceSpec};
use berth_tests::harness::wait::{until, until_precisely};
use berth_types::core::time::Timestamp;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use super::{rate, report};

const CONTAINERS: usize = 60;
/// The concurrency of the `docker run` loop. More concurrency than this does not make the loop faster.
const CONCURRENCY: usize = 6;
/// The number of containers that are started one by one, unless `BUDGET` runs out first.
const ROUNDS: usize = 100;
const BUDGET: Duration = Duration::from_secs(30);
const LABEL: &str = "berth.bench=1";

/// The phases of a task's launch, in the order of [`Launch::parts_ms`].
const PARTS: [&str; 4] =
    ["until the agent begins", "finding the image", "creating and starting", "until the client sees it"];

/// How long a task took to reach RUNNING, in total and by phase.
struct Launch {
    total: Duration,
    parts_ms: [i64; 4],
}

pub(crate) async fn measure() {
    report(&format!("{CONTAINERS} containers: bare loop"), &rate(CONTAINERS, bare().await));
    report(&format!("{CONTAINERS} containers: service"), &rate(CONTAINERS, service().await));
    one_by_one().await;
}

/// Measures the time to start one container whose image is on the host: with `docker run`, and with a `RunTask` that is
/// polled until RUNNING. The two alternate, so that both see the same load.
pub(crate) async fn one_by_one() {
    let fleet = Fleet::builder().agents(1).start().await;
    fleet.register("one", "1", &[]).await.expect("register a task definition");
    let (mut bare, mut tasks) = (Vec::new(), Vec::new());
    let end = Instant::now() + BUDGET;
    while tasks.len() < ROUNDS && Instant::now() < end {
        let began = Instant::now();
        tokio::task::spawn_blocking(run_bare).await.expect("docker run does not panic");
        bare.push(began.elapsed());
        Engine::local().remove_labelled(LABEL);
        let request = ecs::RunTaskRequest { task_definition: Some("one".to_owned()), ..Default::default() };
        tasks.push(launch(&fleet, request).await);
    }
    let rounds = tasks.len();
    let totals = tasks.iter().map(|task| task.total).collect();
    for (what, mut took) in [("docker run", bare), ("RunTask to RUNNING", totals)] {
        took.sort_unstable();
        for (name, at) in [("p50", rounds / 2), ("worst", rounds - 1)] {
            let what = format!("one container: {what}, {name} of {rounds}");
            report(&what, &format!("{} ms", took[at].as_millis()));
        }
    }
    for (index, part) in PARTS.iter().enumerate() {
        let mut took: Vec<i64> = tasks.iter().map(|task| task.parts_ms[index]).collect();
        took.sort_unstable();
        report(&format!("  RunTask: {part}, p50"), &format!("{} ms", took[rounds / 2]));
    }
}

/// Runs a task and stops it again. Returns how long it took to reach RUNNING.
pub(super) async fn run_task(fleet: &Fleet, request: ecs::RunTaskRequest) -> Duration {
    launch(fleet, request).await.total
}

async fn launch(fleet: &Fleet, request: ecs::RunTaskRequest) -> Launch {
    let mut api = fleet.api();
    let (began, began_ms) = (Instant::now(), Clock::system().unix_ms());
    let started =
        api.tasks.run_task(request).await.expect("the cluster has capacity for the task").into_inner();
    let task = started.tasks[0].task_arn().to_owned();
    let mut ticks = tokio::time::interval(Duration::from_millis(5));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let running = loop {
        ticks.tick().await;
        let found = api.task(&task).await.expect("the task exists");
        if found.last_status() == "RUNNING" {
            break found;
        }
    };
    let (total, seen_ms) = (began.elapsed(), Clock::system().unix_ms());
    let [begun_ms, pulled_ms, started_ms] =
        [running.pull_started_at, running.pull_stopped_at, running.started_at]
            .map(|at| Timestamp::from_message(&at.expect("a running task has these times")).unix_ms());
    let parts_ms = [begun_ms - began_ms, pulled_ms - begun_ms, started_ms - pulled_ms, seen_ms - started_ms];
    let stop = ecs::StopTaskRequest { task: Some(task), ..Default::default() };
    api.tasks.stop_task(stop).await.expect("the task exists");
    until("it has stopped", Duration::from_secs(60), async || {
        let left = fleet.all_containers()?.len();
        anyhow::ensure!(left == 0, "{left} containers run");
        Ok(())
    })
    .await;
    Launch { total, parts_ms }
}

fn run_bare() -> String {
    let run = ["run", "--detach", "--label", LABEL, "--publish", "8080", "--memory", "32m", "berth-app:1"];
    Engine::local().docker(&run).expect("start a container")
}

async fn bare() -> Duration {
    let began = Instant::now();
    let mut starting = JoinSet::new();
    for _ in 0..CONTAINERS {
        if starting.len() == CONCURRENCY {
            starting.join_next().await;
        }
        starting.spawn_blocking(run_bare);
    }
    starting.join_all().await;
    let duration = began.elapsed();
    Engine::local().remove_labelled(LABEL);
    duration
}

async fn service() -> Duration {
    let fleet = Fleet::builder().start().await;
    fleet.register("web", "1", &[]).await.expect("register a task definition");
    let began = Instant::now();
    let count = i32::try_from(CONTAINERS).expect("the count fits an i32");
    fleet.create_service(&ServiceSpec::new("web", count)).await.expect("create a service");
    until_precisely("all run", Duration::from_secs(300), async || {
        fleet.running("web", CONTAINERS).await.map(drop)
    })
    .await;
    began.elapsed()
}
