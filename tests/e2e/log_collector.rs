//! Tests of shipping container logs to an OpenTelemetry collector in addition to the controllers.

use anyhow::ensure;
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::api::id_of;
use berth_tests::harness::collector::{Collector, KEY, Line};
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_docker;
use berth_tests::harness::wait::until;

use super::{LATER, SOON};

const OPTIONS: [(&str, &str); 4] = [
    ("awslogs-group", "/ecs/test"),
    ("awslogs-region", "us-east-1"),
    ("awslogs-create-group", "true"),
    ("awslogs-stream-prefix", "s"),
];

/// The message that an agent logs once when its collector is unreachable.
const UNAVAILABLE_WARNING: &str = "the log collector is unavailable";

async fn register(fleet: &Fleet, family: &str, environment: &[(&str, &str)]) {
    let driver = ecs::LogDriver::Awslogs;
    fleet
        .register_logged(family, environment, driver, &OPTIONS)
        .await
        .expect("the task definition is registered");
}

/// Checks that the numbered lines are exactly `line 1` to `line {count}`, in order.
fn ensure_lines<'a>(lines: impl Iterator<Item = &'a str>, count: usize) -> anyhow::Result<()> {
    let lines: Vec<&str> = lines.filter(|line| line.starts_with("line ")).collect();
    ensure!(lines.len() == count, "{} lines, the last {:?}", lines.len(), lines.last());
    for (at, line) in lines.iter().enumerate() {
        ensure!(*line == format!("line {}", at + 1), "{line} is in place {at}");
    }
    Ok(())
}

fn texts(lines: &[Line]) -> impl Iterator<Item = &str> {
    lines.iter().map(|line| line.text.as_str())
}

/// Makes the container log a line by sending it a SIGTERM, which it ignores. Waits until the collector has received
/// `times` such lines in total.
async fn trigger_log_line(fleet: &Fleet, collector: &Collector, times: usize) {
    let id = fleet.containers(0).expect("Docker lists the containers").remove(0).id;
    fleet.engine(0).docker(&["kill", "--signal", "TERM", &id]).expect("the container is running");
    until("what it writes now arrives", SOON, async || {
        let lines = collector.lines("web");
        let seen = texts(&lines).filter(|line| *line == "SIGTERM ignored").count();
        ensure!(seen == times, "{seen} of {times}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_line_reaches_the_collector_despite_an_outage_and_an_agent_kill() {
    const LINES: usize = 50_000;
    if !require_docker() {
        return;
    }
    let mut collector = Collector::start().expect("a port is free");
    let config = tempfile::NamedTempFile::new().expect("a temporary file can be created");
    let key = KEY.replace(' ', "%20");
    let settings =
        format!("log_collector = {:?}\nlog_collector_headers = \"api-key={key}\"\n", collector.url());
    std::fs::write(config.path(), settings).expect("the configuration file is written");
    let mut fleet = Fleet::builder()
        .controllers(1)
        .agents(1)
        .agent_flag(&format!("--config={}", config.path().display()))
        .agent_flag("--container-cleanup-wait=1s")
        .start()
        .await;
    fleet.allow(UNAVAILABLE_WARNING);
    // Make the collector stop accepting lines part-way through the log.
    collector.set_line_limit(Some(LINES / 5));
    register(&fleet, "web", &[("LOG_LINES", "50000"), ("IGNORE_TERM", "1")]).await;
    let task = fleet.start_task_on("web", 0).await.expect("the task starts");
    until("the collector is full", SOON, async || {
        ensure!(
            fleet.log(Member::Agent(0)).contains(UNAVAILABLE_WARNING),
            "it has {} lines",
            collector.lines("web").len()
        );
        Ok(())
    })
    .await;
    fleet.kill(Member::Agent(0));
    collector.stop_serving().await.expect("the collector stops");
    fleet.start(Member::Agent(0)).await;
    ensure_lines(texts(&collector.lines("web")), LINES).expect_err("some lines are still missing");
    collector.set_line_limit(None);
    collector.start_serving().expect("the collector's port is still free");
    until("every line is there, in its place", LATER, async || {
        ensure_lines(texts(&collector.lines("web")), LINES)
    })
    .await;
    ensure_resource(&fleet, &task, &collector.lines("web")[0]);

    // A restarted agent resumes from its previous position: it does not resend lines that are more than a second old.
    trigger_log_line(&fleet, &collector, 1).await;
    fleet.stop(Member::Agent(0)).await;
    let before = collector.all_lines("web").len();
    fleet.start(Member::Agent(0)).await;
    trigger_log_line(&fleet, &collector, 2).await;
    let again = collector.all_lines("web").len() - before;
    assert!(again < 10, "{again} lines for one");

    register(&fleet, "short", &[("LOG_LINES", "3000"), ("EXIT_CODE", "0")]).await;
    let short = fleet.start_task_on("short", 0).await.expect("the task starts");
    until("it has ended", SOON, async || ensure_ended(&fleet, id_of(&short)).await).await;
    until("a container is gone soon after its end", SOON, async || {
        ensure_containers_removed(&fleet, "short")
    })
    .await;
    ensure_lines(texts(&collector.lines("short")), 3_000)
        .expect("the collector has every line before the container is removed");
    fleet.allow_disturbance();
    fleet.finish().await;
}

fn ensure_resource(fleet: &Fleet, task: &str, line: &Line) {
    let id = id_of(task);
    let container = fleet.containers(0).expect("Docker lists the containers").remove(0).id;
    let stream = format!("s/app/{id}");
    let expected = [
        ("aws.ecs.cluster.arn", "arn:aws:ecs:us-east-1:000000000000:cluster/default"),
        ("aws.ecs.task.arn", task),
        ("aws.ecs.task.id", id),
        ("aws.ecs.task.family", "web"),
        ("aws.ecs.task.revision", "1"),
        ("aws.log.group.names", "/ecs/test"),
        ("aws.log.stream.names", &stream),
        ("container.id", &container),
        ("container.name", "app"),
        ("cloud.availability_zone", "a"),
    ];
    for (key, value) in expected {
        assert_eq!(line.resource.get(key).map(String::as_str), Some(value), "{key}");
    }
}

async fn ensure_ended(fleet: &Fleet, id: &str) -> anyhow::Result<()> {
    let described = fleet.berth(&["task", "describe", id, "-o", "json"]).await?;
    ensure!(described.contains("\"exitCode\": 0"), "{described}");
    Ok(())
}

fn ensure_containers_removed(fleet: &Fleet, family: &str) -> anyhow::Result<()> {
    let engine = fleet.engine(0);
    let instance = format!("berth.container-instance={}", fleet.instance(0));
    let family = Some(family);
    let of_family = |labels: &std::collections::BTreeMap<String, String>| {
        labels.get("com.amazonaws.ecs.task-definition-family").map(String::as_str) == family
    };
    let left = engine.containers(&instance)?.iter().filter(|found| of_family(&found.labels)).count();
    ensure!(left == 0, "{left} containers are there");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_collector_blocks_neither_the_archive_nor_task_cleanup() {
    const LINES: usize = 3_000;
    if !require_docker() {
        return;
    }
    let mut fleet = Fleet::builder()
        .controllers(1)
        .agents(1)
        // Port 1 is privileged, so nothing should be listening on it.
        .agent_flag("--log-collector=http://127.0.0.1:1")
        .agent_flag("--container-cleanup-wait=1s")
        .start()
        .await;
    fleet.allow(UNAVAILABLE_WARNING);
    fleet.allow("dropped log events that the log collector");
    register(&fleet, "web", &[("LOG_LINES", "3000")]).await;
    let task = fleet.start_task_on("web", 0).await.expect("the task starts");
    let id = id_of(&task).to_owned();
    until("the archive has all of it", SOON, async || {
        ensure_lines(fleet.berth(&["logs", &id]).await?.lines(), LINES)
    })
    .await;
    fleet.berth(&["task", "stop", &id]).await.expect("the stop request succeeds");
    until("it has ended by itself, with its last words in the archive", SOON, async || {
        ensure_ended(&fleet, &id).await?;
        let last = fleet.berth(&["logs", &id, "--tail", "1"]).await?;
        ensure!(last.trim() == "drained", "{last}");
        Ok(())
    })
    .await;
    until("its container is gone", SOON, async || ensure_containers_removed(&fleet, "web")).await;
    let lost = fleet.metric(Member::Agent(0), "berth_agent_collector_log_events_lost_total").await;
    let written = fleet.berth(&["logs", &id]).await.expect("the archive has the log").lines().count();
    assert_eq!(lost.expect("the agent counts lost events").to_string(), written.to_string(), "all of it");
    fleet.finish().await;
}
