//! Tests of launch failures and of container runtime outages.

use berth_proto::ecs::v1::{ContainerCondition, TaskStopCode};

use super::super::*;
use super::host::{Host, after, container, task};

#[tokio::test(start_paused = true)]
async fn launch_failures_are_reported_with_ecs_error_messages() {
    let rows = [
        (
            "sim/pull-fail",
            "CannotPullContainerError: pull access denied for sim/pull-fail. If the image is private, run \
             `berth image login docker.io --cluster default`",
        ),
        ("sim/create-fail", "CannotCreateContainerError: scripted failure"),
        ("sim/start-fail", "CannotStartContainerError: scripted failure"),
    ];
    let host = Host::new();
    let mut agent = host.start().await;
    for (image, reason) in rows {
        let id = image.trim_start_matches("sim/");
        agent.add_tasks([task(id, vec![container("web", image)])]).await;
        let stopped = agent.until_status(id, "STOPPED").await;
        assert_eq!(stopped.stop_code(), TaskStopCode::TaskFailedToStart);
        assert_eq!(
            (stopped.stopped_reason.as_str(), stopped.containers[0].reason.as_str()),
            (reason, reason)
        );
        assert_eq!((stopped.containers[0].exit_code, stopped.started_at), (None, None));
    }
}

#[tokio::test(start_paused = true)]
async fn a_crashed_container_is_reported_with_its_last_log_lines() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([task("bad", vec![container("web", "sim/exit:3")])]).await;
    let stopped = agent.until_status("bad", "STOPPED").await;
    let [line] = stopped.containers[0].last_log_lines.as_slice() else { panic!("{stopped:?}") };
    assert!(line.ends_with("is simulated and has no output"), "{line}");
    agent.add_tasks([task("good", vec![container("web", "sim/exit:0")])]).await;
    let stopped = agent.until_status("good", "STOPPED").await;
    assert!(stopped.containers[0].last_log_lines.is_empty(), "{stopped:?}");
}

#[tokio::test(start_paused = true)]
async fn started_containers_are_stopped_when_another_fails_to_start() {
    let host = Host::new();
    let mut agent = host.start().await;
    let broken = after(container("web", "sim/start-fail"), "db", ContainerCondition::Start);
    agent.add_tasks([task("t", vec![broken, container("db", "postgres")])]).await;
    let stopped = agent.until_status("t", "STOPPED").await;
    assert_eq!(stopped.stop_code(), TaskStopCode::TaskFailedToStart);
    assert_eq!(stopped.containers[1].exit_code, Some(0));
}

#[tokio::test(start_paused = true)]
async fn a_failed_dependency_fails_the_task() {
    let host = Host::new();
    let mut agent = host.start().await;
    let mut setup = container("setup", "sim/exit:9");
    setup.essential = Some(false);
    agent
        .add_tasks([task(
            "t",
            vec![after(container("web", "nginx"), "setup", ContainerCondition::Success), setup],
        )])
        .await;
    let stopped = agent.until_status("t", "STOPPED").await;
    assert_eq!(stopped.stop_code(), TaskStopCode::TaskFailedToStart);
    assert!(
        stopped
            .stopped_reason
            .starts_with("TaskDependencyError: Task dependencies cannot be resolved, taskArn: arn:")
    );
    assert_eq!(stopped.containers[1].exit_code, Some(9));
}

#[tokio::test(start_paused = true)]
async fn a_failed_dependency_of_non_essential_containers_keeps_the_task_running() {
    let host = Host::new();
    let mut agent = host.start().await;
    let optional = |name: &str, image: &str| {
        let mut container = container(name, image);
        container.essential = Some(false);
        container
    };
    let announce = after(optional("announce", "nginx"), "migrate", ContainerCondition::Success);
    let follow = after(optional("follow", "nginx"), "announce", ContainerCondition::Start);
    let containers = vec![container("web", "nginx"), optional("migrate", "sim/exit:9"), announce, follow];
    agent.add_tasks([task("t", containers)]).await;
    let ended = |report: &wire::TaskReport| report.containers[3].last_status == "STOPPED";
    let report = agent.until("t", ended).await;
    assert_eq!(
        (report.last_status.as_str(), report.containers[0].last_status.as_str()),
        ("RUNNING", "RUNNING")
    );
    for given_up in &report.containers[2..] {
        assert_eq!(given_up.runtime_id, "", "it was never made");
        assert!(given_up.reason.starts_with("TaskDependencyError: "), "{}", given_up.reason);
    }
    // A restarted agent must not start the containers whose dependencies failed.
    agent.kill().await;
    let mut agent = host.start().await;
    agent.settle().await;
    assert_eq!((agent.status("t").await.as_str(), host.sim.launches()), ("RUNNING", 2));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_task_on_the_manifest_fails_without_affecting_others() {
    let host = Host::new();
    let mut agent = host.start().await;
    let cycle = after(container("a", "nginx"), "a", ContainerCondition::Start);
    let mut empty = task("empty", Vec::new());
    empty.task_definition = None;
    agent.add_tasks([empty, task("cycle", vec![cycle]), task("good", vec![container("web", "nginx")])]).await;
    let stopped = agent.until_status("cycle", "STOPPED").await;
    assert!(stopped.stopped_reason.starts_with("TaskDependencyError"), "{}", stopped.stopped_reason);
    let stopped = agent.until_status("empty", "STOPPED").await;
    assert_eq!(stopped.stop_code(), TaskStopCode::TaskFailedToStart);
    agent.until_status("good", "RUNNING").await;
}

#[tokio::test(start_paused = true)]
async fn an_out_of_memory_kill_is_reported_as_such() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([task("t", vec![container("web", "sim/oom-after:5s")])]).await;
    let stopped = agent.until_status("t", "STOPPED").await;
    assert_eq!(stopped.containers[0].exit_code, Some(137));
    assert_eq!(stopped.containers[0].reason, "OutOfMemoryError: Container killed due to memory usage");
    assert_eq!(stopped.stop_code(), TaskStopCode::EssentialContainerExited);
}

#[tokio::test(start_paused = true)]
async fn a_runtime_outage_only_delays_launches() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([task("before", vec![container("web", "nginx")])]).await;
    agent.until_status("before", "RUNNING").await;
    host.sim.set_down(true);
    agent.add_tasks([task("during", vec![container("web", "nginx")])]).await;
    agent.settle().await;
    assert_eq!(agent.status("before").await, "RUNNING");
    assert_eq!(agent.status("during").await, "PENDING");
    host.sim.set_down(false);
    agent.until_status("during", "RUNNING").await;
}

#[tokio::test(start_paused = true)]
async fn a_task_stopped_during_its_image_pull_stops_immediately() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([task("t", vec![container("web", "sim/pull:3600s")])]).await;
    agent.settle().await;
    let begun = tokio::time::Instant::now();
    agent.stop_task("t").await;
    agent.until_status("t", "STOPPED").await;
    assert!(begun.elapsed() < Duration::from_secs(1));
    assert_eq!(host.sim.launches(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_start_that_times_out_is_not_reported_as_stopped_until_the_runtime_confirms_it() {
    use std::time::Duration;

    use crate::runtime::sim::{Options, Sim};

    let pass = async |seconds| {
        tokio::time::timeout(Duration::from_secs(seconds), std::future::pending::<()>()).await.unwrap_err();
    };
    let mut host = Host::new();
    let options = Options { start_latency: Duration::from_secs(60), ..Options::default() };
    host.sim = Sim::new(
        options,
        berth_process::clock::Clock::simulated(0),
        berth_process::entropy::Entropy::seeded(1),
    );
    let mut agent = host.start().await;
    agent.add_tasks([task("t", vec![container("web", "nginx")])]).await;
    pass(10).await;
    host.sim.set_down(true);
    pass(600).await;
    assert_eq!(agent.status("t").await, "PENDING");
    host.sim.set_down(false);
    assert!(agent.until_status("t", "STOPPED").await.stopped_reason.starts_with("DockerTimeoutError"));
}
