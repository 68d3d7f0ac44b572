//! Tests of engine restarts and of orphaned containers.

use berth_proto::ecs::v1::TaskStopCode;

use super::super::*;
use super::host::{Host, container, task};
use crate::runtime::{self, Runtime as _};

#[tokio::test(start_paused = true)]
async fn running_containers_are_adopted_and_not_started_again() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([task("t", vec![container("web", "nginx"), container("log", "fluentd")])]).await;
    let before = agent.until_status("t", "RUNNING").await;
    agent.kill().await;
    let mut agent = host.start().await;
    let after = agent.until_status("t", "RUNNING").await;
    assert_eq!(host.sim.launches(), 2);
    assert!(after.version > before.version, "versions go on over restarts");
    let ids = |report: &wire::TaskReport| {
        report.containers.iter().map(|container| container.runtime_id.clone()).collect::<Vec<_>>()
    };
    assert_eq!(ids(&after), ids(&before));
    assert_eq!(after.started_at, before.started_at);
    agent.stop_task("t").await;
    agent.until_status("t", "STOPPED").await;
}

#[tokio::test(start_paused = true)]
async fn an_exit_while_the_agent_was_down_is_reported_with_its_code() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([task("t", vec![container("web", "nginx")])]).await;
    let running = agent.until_status("t", "RUNNING").await;
    agent.kill().await;
    host.sim.exit(&running.containers[0].runtime_id, 42);
    let mut agent = host.start().await;
    let stopped = agent.until_status("t", "STOPPED").await;
    assert_eq!(stopped.containers[0].exit_code, Some(42));
    assert_eq!(stopped.stop_code(), TaskStopCode::EssentialContainerExited);
    assert_eq!(host.sim.launches(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_the_host_is_the_reason_only_for_the_tasks_that_it_ended() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks(["ended", "later"].map(|id| task(id, vec![container("web", "nginx")]))).await;
    let ended = agent.until_status("ended", "RUNNING").await;
    agent.settle().await;
    agent.kill().await;
    host.sim.exit(&ended.containers[0].runtime_id, 255);
    let mut agent = host.boot().await;
    assert_eq!(agent.until_status("ended", "STOPPED").await.stopped_reason, "The task's host restarted");
    let later = agent.until_status("later", "RUNNING").await;
    host.sim.exit(&later.containers[0].runtime_id, 1);
    assert_eq!(
        agent.until_status("later", "STOPPED").await.stopped_reason,
        "Essential container in task exited"
    );
}

#[tokio::test(start_paused = true)]
async fn container_restarts_continue_and_are_counted_across_an_agent_restart() {
    let host = Host::new();
    let mut agent = host.start().await;
    let mut web = container("web", "sim/crash-after:100s");
    web.restart_policy = Some(berth_proto::ecs::v1::ContainerRestartPolicy {
        enabled: Some(true),
        restart_attempt_period: Some(60),
        ..Default::default()
    });
    agent.add_tasks([task("t", vec![web])]).await;
    agent.until("t", |report| report.containers[0].restart_count == 2).await;
    agent.kill().await;
    let mut agent = host.start().await;
    let report = agent.until("t", |report| report.containers[0].restart_count == 3).await;
    assert_eq!(report.containers[0].last_exit_code, Some(1));
    assert_eq!(host.sim.launches(), 1, "it is the same container");
}

#[tokio::test(start_paused = true)]
async fn a_container_removed_while_the_agent_was_down_is_reported_as_vanished() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([task("t", vec![container("web", "nginx")])]).await;
    let running = agent.until_status("t", "RUNNING").await;
    agent.kill().await;
    host.sim.remove(&running.containers[0].runtime_id).await.unwrap();
    let mut agent = host.start().await;
    let stopped = agent.until_status("t", "STOPPED").await;
    assert_eq!(stopped.containers[0].reason, "ContainerVanishedError: No container matching saved ID found");
    assert_eq!(host.sim.launches(), 1, "it is not for the agent to replace it");
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_launch_is_completed_after_a_restart() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([task("t", vec![container("web", "sim/pull:60s")])]).await;
    agent.settle().await;
    agent.kill().await;
    let mut agent = host.start().await;
    agent.until_status("t", "RUNNING").await;
    assert_eq!(host.sim.launches(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_stopped_task_stays_stopped_after_an_agent_restart() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([task("t", vec![container("web", "sim/exit:3")])]).await;
    agent.until_status("t", "STOPPED").await;
    agent.kill().await;
    let mut agent = host.start().await;
    let stopped = agent.until_status("t", "STOPPED").await;
    assert_eq!(stopped.containers[0].exit_code, Some(3));
    assert_eq!(host.sim.launches(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_orphan_is_stopped_only_when_confirmed_for_the_current_generation() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([task("t", vec![container("web", "nginx")])]).await;
    agent.until_status("t", "RUNNING").await;
    agent.drop_task("t").await;
    agent.settle().await;
    let candidates = agent.candidates.clone().expect("the orphan is offered as a stop candidate");
    assert_eq!(
        (candidates.generation, candidates.task_ids.as_slice()),
        (agent.generation(), ["t".to_owned()].as_slice())
    );
    assert_eq!(agent.status("t").await, "RUNNING");
    agent.confirm(candidates.generation - 1, "t").await;
    agent.settle().await;
    assert_eq!(agent.status("t").await, "RUNNING", "a confirmation for another generation is void");
    agent.confirm(candidates.generation, "t").await;
    agent.until_status("t", "STOPPED").await;
}

#[tokio::test(start_paused = true)]
async fn a_confirmation_cannot_stop_a_task_on_the_manifest() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([task("t", vec![container("web", "nginx")])]).await;
    agent.until_status("t", "RUNNING").await;
    agent.confirm(agent.generation(), "t").await;
    agent.settle().await;
    assert_eq!(agent.status("t").await, "RUNNING");
}

#[tokio::test(start_paused = true)]
async fn an_orphan_that_returns_to_the_manifest_keeps_running() {
    let host = Host::new();
    let mut agent = host.start().await;
    let wanted = task("t", vec![container("web", "nginx")]);
    agent.add_tasks([wanted.clone()]).await;
    agent.until_status("t", "RUNNING").await;
    agent.drop_task("t").await;
    agent.add_tasks([wanted]).await;
    agent.confirm(agent.generation(), "t").await;
    agent.settle().await;
    assert_eq!(agent.status("t").await, "RUNNING");
    assert_eq!(host.sim.launches(), 1);
}

#[tokio::test(start_paused = true)]
async fn orphans_are_found_after_a_restart_too() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([task("t", vec![container("web", "nginx")])]).await;
    agent.until_status("t", "RUNNING").await;
    agent.drop_task("t").await;
    agent.settle().await;
    agent.kill().await;
    let mut agent = host.start().await;
    agent.add_tasks([]).await;
    agent.settle().await;
    assert_eq!(agent.candidates.clone().map(|candidates| candidates.task_ids), Some(vec!["t".to_owned()]));
    agent.confirm(agent.generation(), "t").await;
    agent.until_status("t", "STOPPED").await;
}

#[tokio::test(start_paused = true)]
async fn a_pause_container_is_adopted_and_removed_with_its_task() {
    let host = Host::new();
    let pauses = async || host.sim.list().await.unwrap().into_iter().filter(is_pause).collect::<Vec<_>>();
    for is_killed in [false, true] {
        let mut agent = host.start().await;
        let id = if is_killed { "killed" } else { "stopped" };
        let mut shares = task(id, vec![container("web", "nginx"), container("log", "fluentd")]);
        shares.task_definition.as_mut().unwrap().set_ipc_mode(berth_proto::ecs::v1::IpcMode::Task);
        agent.add_tasks([shares]).await;
        agent.until_status(id, "RUNNING").await;
        let [pause] = &pauses().await[..] else { panic!("there is one for both containers") };
        agent.kill().await;
        let mut agent = host.start().await;
        agent.settle().await;
        assert_eq!(agent.status(id).await, "RUNNING");
        if is_killed {
            host.sim.exit(&pause.runtime_id, 137);
        } else {
            agent.stop_task(id).await;
        }
        let stopped = agent.until_status(id, "STOPPED").await;
        assert_eq!(stopped.stopped_reason.contains("namespaces"), is_killed, "{}", stopped.stopped_reason);
        agent.settle().await;
        assert!(pauses().await.is_empty(), "nothing is left of it");
        agent.kill().await;
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_restore_outdated_records_are_replaced_and_no_task_runs_twice() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([task("runs", vec![container("web", "nginx")])]).await;
    agent.until_status("runs", "RUNNING").await;
    agent.engine.supersede([("runs".to_owned(), 9), ("ended".to_owned(), 7)].into()).await;
    agent.add_tasks([task("ended", vec![container("web", "nginx")])]).await;
    assert!(agent.until_status("ended", "STOPPED").await.version > 7);
    assert_eq!(agent.until("runs", |report| report.version > 9).await.last_status, "RUNNING");
    assert_eq!(host.sim.launches(), 1);
}

fn is_pause(listed: &runtime::ListedContainer) -> bool {
    listed.labels.contains_key(runtime::label::PAUSE)
}
