//! Tests of what the engine does when no controller acknowledges its reports, and when it has lost its ledger.

use berth_process::entropy::Entropy;
use berth_proto::agent::v1::LocalRestart;
use berth_proto::ecs::v1 as ecs;

use super::super::*;
use super::host::{Host, RunningEngine, after, container, task};
use crate::definition::Interner;
use crate::runtime::{Image, Runtime as _, Status};
use crate::task::container::Exit;

fn service(containers: Vec<ecs::ContainerDefinition>) -> wire::ManifestTask {
    wire::ManifestTask { local_restart: LocalRestart::Always.into(), ..task("t", containers) }
}

/// A task with a pause container, and a container that has initialised something and exited.
fn with_pause_and_init() -> wire::ManifestTask {
    let init = ecs::ContainerDefinition { essential: Some(false), ..container("init", "sim/exit-after:1s") };
    let web = after(container("web", "nginx"), "init", ecs::ContainerCondition::Complete);
    let mut task = service(vec![web, init, container("worker", "nginx")]);
    task.task_definition.as_mut().unwrap().set_pid_mode(ecs::PidMode::Task);
    task
}

async fn running(host: &Host, task: wire::ManifestTask) -> (RunningEngine, wire::TaskReport) {
    let mut agent = host.start().await;
    agent.add_tasks([task]).await;
    let report = agent.until_status("t", "RUNNING").await;
    agent.settle().await;
    (agent, report)
}

async fn alive(host: &Host) -> Vec<String> {
    let mut containers = host.sim.list().await.unwrap();
    containers.retain(|container| container.status == Status::Running);
    let mut ids: Vec<_> = containers.into_iter().map(|container| container.runtime_id).collect();
    ids.sort();
    ids
}

fn restarts(report: &wire::TaskReport) -> Vec<u32> {
    report.containers.iter().map(|container| container.restart_count).collect()
}

#[tokio::test(start_paused = true)]
async fn with_controllers_a_crash_ends_the_task() {
    let host = Host::new();
    let (mut agent, report) = running(&host, service(vec![container("web", "nginx")])).await;
    host.sim.exit(&report.containers[0].runtime_id, 3);
    let stopped = agent.until_status("t", "STOPPED").await;
    assert_eq!((stopped.containers[0].exit_code, restarts(&stopped)), (Some(3), vec![0]));
}

#[tokio::test(start_paused = true)]
async fn a_crash_just_before_the_session_ends_is_restarted_and_the_task_goes_on() {
    let host = Host::new();
    let (mut agent, report) = running(&host, service(vec![container("web", "nginx")])).await;
    host.sim.exit(&report.containers[0].runtime_id, 3);
    agent.alone_for(3, "t").await;
    agent.autonomy.session_closed();
    assert_eq!(restarts(&agent.alone_for(4, "t").await), [0], "a controller may still come");
    assert_eq!(restarts(&agent.alone_for(2, "t").await), [1]);
    agent.settle().await;
    assert_eq!((agent.status("t").await.as_str(), alive(&host).await.len()), ("RUNNING", 1));
    assert_eq!(host.sim.launches(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_crash_loop_backs_off_and_ends_when_the_controllers_return() {
    let host = Host::new();
    let (mut agent, _) = running(&host, service(vec![container("web", "sim/crash-after:2s")])).await;
    agent.autonomy.session_closed();
    let count = restarts(&agent.alone_for(600, "t").await)[0];
    assert!((18..26).contains(&count), "{count} restarts");
    assert_eq!(agent.until_status("t", "STOPPED").await.containers[0].exit_code, Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_task_with_a_lease_is_not_restarted() {
    let desired = wire::ManifestTask { fenced: true, ..service(vec![container("web", "nginx")]) };
    let mut task = Task::new(Arc::new(DesiredTask::from_message(desired, &Interner::default())), 0);
    task.admit();
    task.next(0);
    task.pulled(0, Image::default(), 0);
    task.next(0);
    task.created(0, "id".to_owned());
    task.next(0);
    task.started(0, Vec::new(), 0);
    assert_eq!(task.last_status(), "RUNNING");
    task.exited(0, &Exit::with_code(1, 1));
    task.next(1);
    assert_eq!(task.last_status(), "STOPPED");
}

#[tokio::test(start_paused = true)]
async fn only_what_its_service_would_replace_is_restarted() {
    use LocalRestart::{Always, Never, OnFailure, Unspecified};
    for (policy, group, code, expected) in [
        (Always, "", 0, "RUNNING"),
        (OnFailure, "", 1, "RUNNING"),
        (OnFailure, "", 0, "STOPPED"),
        (Never, "service:web", 1, "STOPPED"),
        (Unspecified, "service:web", 1, "RUNNING"),
        (Unspecified, "family:web", 1, "STOPPED"),
    ] {
        let host = Host::new();
        let task = service(vec![container("web", "nginx")]);
        let task = wire::ManifestTask { local_restart: policy.into(), group: group.to_owned(), ..task };
        let (agent, report) = running(&host, task).await;
        agent.autonomy.session_closed();
        host.sim.exit(&report.containers[0].runtime_id, code);
        assert_eq!(agent.alone_for(10, "t").await.last_status, expected, "{policy:?} {group} {code}");
        assert_eq!(alive(&host).await.len(), usize::from(expected == "RUNNING"));
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_shutdown_and_a_boot_the_same_containers_run_again() {
    let host = Host::new();
    let (agent, _) = running(&host, with_pause_and_init()).await;
    let before = alive(&host).await;
    agent.autonomy.session_closed();
    agent.engine.suspend_all().await;
    agent.alone_for(60, "t").await;
    assert_eq!(agent.engine.active().await.unwrap().suspended, 1);
    agent.kill().await;
    let left = alive(&host).await;
    assert_eq!(left.len(), 1, "only the pause container is left to the system");
    host.sim.exit(&left[0], 0);

    let agent = host.boot().await;
    agent.autonomy.session_closed();
    assert_eq!(restarts(&agent.alone_for(7, "t").await), [1, 0, 1]);
    assert_eq!(alive(&host).await, before);
}

#[tokio::test(start_paused = true)]
async fn an_exit_with_0_completes_a_task_unless_a_shutdown_caused_it() {
    for (has_rebooted, expected) in [(true, "RUNNING"), (false, "STOPPED")] {
        let host = Host::new();
        let task =
            wire::ManifestTask { local_restart: LocalRestart::OnFailure.into(), ..with_pause_and_init() };
        let (agent, _) = running(&host, task).await;
        agent.kill().await;
        alive(&host).await.iter().for_each(|id| host.sim.exit(id, 0));
        let agent = if has_rebooted { host.boot().await } else { host.start().await };
        agent.autonomy.session_closed();
        let report = agent.alone_for(10, "t").await;
        assert_eq!(report.last_status, expected);
        assert_eq!(restarts(&report)[0], u32::from(has_rebooted));
    }
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_is_refused_starts_nothing_and_the_controllers_learn_of_the_boot() {
    let host = Host::new();
    let (agent, _) = running(&host, with_pause_and_init()).await;
    agent.kill().await;
    alive(&host).await.iter().for_each(|id| host.sim.exit(id, 255));
    let mut agent = host.boot().await;
    agent.autonomy.refused();
    agent.alone_for(600, "t").await;
    assert!(alive(&host).await.is_empty());
    assert_eq!(agent.until_status("t", "STOPPED").await.stopped_reason, "The task's host restarted");
}

/// Draws exits of any container, restarts of the agent, reboots, power cuts, and controllers that come and go.
#[tokio::test(start_paused = true)]
async fn a_task_runs_whole_unless_it_was_reported_as_stopped_and_then_never_again() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..150 {
        let host = Host::new();
        let draw = Entropy::seeded(seed);
        let (mut agent, _) = running(&host, with_pause_and_init()).await;
        let before = alive(&host).await;
        agent.autonomy.session_closed();
        let mut has_met_controllers = false;
        for _ in 0..10 {
            match draw.below(10) {
                0..5 => host.sim.exit(&before[draw.below(3) as usize], 1),
                5 | 6 => {
                    agent.kill().await;
                    agent = host.start().await;
                    agent.autonomy.session_closed();
                }
                7 => {
                    if draw.below(2) == 0 {
                        agent.engine.suspend_all().await;
                        agent.alone_for(1, "t").await;
                    }
                    agent.kill().await;
                    before.iter().for_each(|id| host.sim.exit(id, 255));
                    agent = host.boot().await;
                    agent.autonomy.session_closed();
                }
                8 => {
                    agent.settle().await;
                    has_met_controllers = true;
                }
                _ => {}
            }
            agent.alone_for(draw.below(12), "t").await;
        }
        let status = agent.alone_for(120, "t").await.last_status;
        let expected = if status == "RUNNING" { before } else { Vec::new() };
        assert_eq!(alive(&host).await, expected, "seed {seed}: {status}");
        assert!(status == "RUNNING" || has_met_controllers, "seed {seed}: {status}");
        outcomes.insert(status);
    }
    assert_eq!(Vec::from_iter(outcomes), ["RUNNING", "STOPPED"]);
}

#[tokio::test(start_paused = true)]
async fn an_agent_without_its_ledger_takes_over_the_running_containers() {
    let mut host = Host::new();
    let (agent, report) = running(&host, with_pause_and_init()).await;
    let before = alive(&host).await;
    agent.kill().await;
    host.lose_ledger();
    let mut agent = host.start().await;
    agent.engine.supersede([("t".to_owned(), 40)].into()).await;
    agent.add_tasks([with_pause_and_init()]).await;
    let adopted = agent.until("t", |report| report.version > 40).await;
    let ids =
        |report: &wire::TaskReport| Vec::from_iter(report.containers.iter().map(|it| it.runtime_id.clone()));
    assert_eq!((adopted.last_status.as_str(), ids(&adopted)), ("RUNNING", ids(&report)));
    assert_eq!(alive(&host).await, before);
    host.sim.exit(&report.containers[0].runtime_id, 7);
    assert_eq!(agent.until_status("t", "STOPPED").await.containers[0].exit_code, Some(7));
}
