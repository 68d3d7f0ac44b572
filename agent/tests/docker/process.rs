//! Tests of container failures and health checks.

use std::convert::identity;

use berth_agent::runtime::Runtime as _;
use berth_process::clock::Clock;
use berth_proto::ecs::v1::{self as ecs, HealthStatus, TaskStopCode};
use futures::{StreamExt as _, stream};

use crate::host::{Host, shell, task};

#[tokio::test]
async fn an_oom_kill_is_reported_as_out_of_memory() {
    let Some(mut host) = Host::start("an_oom_kill_is_reported_as_out_of_memory").await else { return };
    // Sleep before using up the memory: with cgroup v1, containerd starts watching for OOM kills only after the process
    // has started.
    let mut greedy = shell("greedy", "sleep 1; exec tail /dev/zero");
    greedy.memory = Some(16);
    greedy.linux_parameters = Some(ecs::LinuxParameters { max_swap: Some(0), ..Default::default() });
    let began_ms = Clock::system().unix_ms();
    let id = host.add_task(task(vec![greedy])).await;
    let stopped = host.until_status(&id, "STOPPED").await;
    assert_eq!(stopped.containers[0].exit_code, Some(137));
    assert_eq!(stopped.containers[0].reason, "OutOfMemoryError: Container killed due to memory usage");

    // Docker sometimes leaves `OOMKilled` false, so its events must report the OOM kill too.
    let runtime_id = &stopped.containers[0].runtime_id;
    let has_event = (0..20).map(|_| host.runtime.reports_out_of_memory(runtime_id, began_ms));
    assert!(stream::iter(has_event).any(identity).await);
}

#[tokio::test]
async fn another_kill_is_not_reported_as_out_of_memory() {
    let Some(mut host) = Host::start("another_kill_is_not_reported_as_out_of_memory").await else { return };
    let id = host.add_task(task(vec![shell("killed", "exit 137")])).await;
    let stopped = host.until_status(&id, "STOPPED").await;
    assert_eq!((stopped.containers[0].exit_code, stopped.containers[0].reason.as_str()), (Some(137), ""));
}

#[tokio::test]
async fn a_command_that_does_not_exist_cannot_be_started() {
    let Some(mut host) = Host::start("a_command_that_does_not_exist_cannot_be_started").await else { return };
    let mut broken = shell("broken", "");
    broken.command = vec!["/nowhere".to_owned()];
    let id = host.add_task(task(vec![broken, shell("good", "sleep 600")])).await;
    let stopped = host.until_status(&id, "STOPPED").await;
    assert_eq!(stopped.stop_code(), TaskStopCode::TaskFailedToStart);
    let text = "CannotStartContainerError: Error response from daemon: ";
    assert!(stopped.stopped_reason.starts_with(text), "{}", stopped.stopped_reason);
}

#[tokio::test]
async fn an_unavailable_image_fails_the_task_with_a_pull_error() {
    let Some(mut host) = Host::start("an_unavailable_image_fails_the_task_with_a_pull_error").await else {
        return;
    };
    let mut broken = shell("broken", "");
    // Nothing listens on this port, so the pull fails immediately.
    broken.image = Some("127.0.0.1:9/nowhere/nothing:1".to_owned());
    let id = host.add_task(task(vec![broken])).await;
    let stopped = host.until_status(&id, "STOPPED").await;
    assert_eq!(stopped.stop_code(), TaskStopCode::TaskFailedToStart);
    let text = "CannotPullContainerError: Error response from daemon: ";
    assert!(stopped.stopped_reason.starts_with(text), "{}", stopped.stopped_reason);
}

#[tokio::test]
async fn a_dependent_container_starts_after_a_passing_health_check() {
    let Some(mut host) = Host::start("a_dependent_container_starts_after_a_passing_health_check").await
    else {
        return;
    };
    let check = |command: &str| ecs::HealthCheck {
        command: vec!["CMD-SHELL".to_owned(), command.to_owned()],
        interval: Some(1),
        ..Default::default()
    };
    let mut db = shell("db", "sleep 600");
    // The first two checks fail. The third logs the time, in whole seconds, before it passes.
    let third =
        "echo >>/tmp/checks; [ $(busybox wc -l </tmp/checks) -ge 3 ] && busybox date +%s >/proc/1/fd/1";
    db.health_check = Some(ecs::HealthCheck { retries: Some(10), ..check(third) });
    let mut web = shell("web", "sleep 600");
    web.depends_on = vec![ecs::ContainerDependency {
        container_name: Some("db".to_owned()),
        condition: Some(ecs::ContainerCondition::Healthy.into()),
    }];
    let id = host.add_task(task(vec![web, db])).await;
    let running = host.until(&id, |report| report.health_status() == HealthStatus::Healthy).await;
    assert_eq!(running.containers[1].health_status(), HealthStatus::Healthy);
    let running = host.until_status(&id, "RUNNING").await;
    assert_eq!(running.containers[0].health_status, None, "it has no check");
    let passed_at_s: i64 =
        host.logs(&running.containers[1].runtime_id).lines().next().unwrap().parse().unwrap();
    let web = host.runtime.inspect(&running.containers[0].runtime_id).await.unwrap().unwrap();
    assert!(
        web.started_at_ms >= Some(passed_at_s * 1_000),
        "{:?} is before {passed_at_s}",
        web.started_at_ms
    );
}
