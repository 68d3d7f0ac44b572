//! Tests of tasks that are prepared while their predecessors run.

use berth_proto::ecs::v1::{Secret, TaskStopCode};
use tokio::time::Instant;

use super::super::*;
use super::host::{Host, container, task};

fn standby(task: wire::ManifestTask) -> wire::ManifestTask {
    wire::ManifestTask { standby: true, desired_status: wire::DesiredTaskStatus::Stopped.into(), ..task }
}

#[tokio::test(start_paused = true)]
async fn a_standby_task_pulls_and_then_waits_without_a_container() {
    let host = Host::new();
    let mut agent = host.start().await;
    let next = task("t", vec![container("db", "sim/pull:30s"), container("log", "nginx")]);
    let begun = Instant::now();
    agent.add_tasks([standby(next.clone())]).await;
    agent.until_status("t", "PENDING").await;
    assert_eq!(begun.elapsed().as_secs(), 30);
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert!(agent.engine.locate("t", "").await.is_empty());

    let released = Instant::now();
    agent.add_tasks([next]).await;
    agent.until_status("t", "RUNNING").await;
    assert_eq!(released.elapsed().as_secs(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_agent_does_not_start_a_standby_task() {
    let host = Host::new();
    let mut agent = host.start().await;
    agent.add_tasks([standby(task("t", vec![container("db", "nginx")]))]).await;
    agent.until_status("t", "PENDING").await;
    agent.kill().await;
    let mut agent = host.start().await;
    agent.settle().await;
    assert_eq!(agent.status("t").await, "PENDING");
    assert!(agent.engine.locate("t", "").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_standby_task_without_its_image_or_secret_is_never_prepared() {
    let mut with_secret = container("db", "nginx");
    with_secret.secrets.push(Secret { name: Some("KEY".to_owned()), value_from: Some("key".to_owned()) });
    for (container, cause) in
        [(container("db", "sim/pull-fail"), "CannotPull"), (with_secret, "unable to pull secrets")]
    {
        let mut agent = Host::new().start().await;
        agent.add_tasks([standby(task("t", vec![container]))]).await;
        let stopped = agent.until_status("t", "STOPPED").await;
        assert_eq!(stopped.stop_code(), TaskStopCode::TaskFailedToStart);
        assert!(stopped.stopped_reason.contains(cause), "{stopped:?}");
        assert!(agent.seen["t"].iter().all(|report| report.last_status != "PENDING"));
    }
}
