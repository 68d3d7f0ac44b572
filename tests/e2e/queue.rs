//! Tests of one-off tasks that wait in the queue for capacity.

use anyhow::{Result, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::require_docker;
use berth_tests::harness::wait::until;

use super::SOON;

/// Runs a task of the family `large` with these CLI flags, and returns its id.
async fn run(fleet: &Fleet, flags: &[&str]) -> String {
    let ran = fleet
        .berth(&[&["task", "run", "large", "-o", "name"], flags].concat())
        .await
        .expect("the run request succeeds");
    ran.trim().to_owned()
}

async fn in_status(fleet: &Fleet, id: &str, status: &str) -> Result<ecs::Task> {
    let task = fleet.api().task(id).await?;
    ensure!(task.last_status() == status, "it is {}: {}", task.last_status(), task.stopped_reason());
    Ok(task)
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_tasks_start_by_priority_and_explain_why_they_wait() {
    if !require_docker() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    fleet.register_sized("large", 3000).await.unwrap();
    let first = run(&fleet, &["--queue"]).await;
    until("the first has room", SOON, async || in_status(&fleet, &first, "RUNNING").await).await;

    // Without `--queue`, a task that does not fit is rejected, as in ECS.
    let refused = fleet.berth_output(&["task", "run", "large"]).await.unwrap();
    let reported = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && reported.contains("RESOURCE:CPU"), "{reported}");

    let patient = run(&fleet, &["--queue"]).await;
    let urgent = run(&fleet, &["--queue", "--priority", "5"]).await;
    let hasty = run(&fleet, &["--queue", "--queue-timeout", "2s"]).await;
    in_status(&fleet, &patient, "PROVISIONING").await.unwrap();
    let text = fleet.berth(&["task", "explain", &patient]).await.unwrap();
    assert!(
        text.contains("is waiting for capacity")
            && text.contains("No instance can run it now: 1 instance: cpu"),
        "{text}"
    );
    let task = until("its time is over", SOON, async || in_status(&fleet, &hasty, "STOPPED").await).await;
    assert_eq!(task.stop_code(), ecs::TaskStopCode::TaskFailedToStart);
    assert!(
        task.stopped_reason().contains("has insufficient CPU units available"),
        "{}",
        task.stopped_reason()
    );

    fleet.berth(&["task", "stop", &first]).await.unwrap();
    until("the urgent one takes the place", SOON, async || in_status(&fleet, &urgent, "RUNNING").await).await;
    in_status(&fleet, &patient, "PROVISIONING").await.unwrap();
    let described = fleet.berth(&["task", "describe", &urgent]).await.unwrap();
    assert!(described.contains("1 of 1 instances were eligible"), "{described}");

    fleet.berth(&["task", "stop", &patient]).await.unwrap();
    in_status(&fleet, &patient, "STOPPED").await.unwrap();
    fleet.finish().await;
}
