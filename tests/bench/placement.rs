//! Measures how fast tasks are placed and committed, on simulated instances.

use std::time::Duration;

use anyhow::{Result, ensure};
use berth_proto::ecs::v1::Service;
use berth_tests::harness::fleet::{Fleet, Member, ServiceSpec};
use berth_tests::harness::wait::{until, until_every, until_precisely};
use tokio::time::Instant;

use super::gauge::Gauge;

const INSTANCES: usize = 5_000;
/// The maximum number of tasks in one service.
const TASKS: usize = 5_000;
const DEADLINE: Duration = Duration::from_secs(300);
/// Placement takes about half a second, so a longer pause would be a large part of the result.
const POLL: Duration = Duration::from_millis(10);

pub(crate) async fn measure(gauge: &mut Gauge) -> Result<()> {
    for build in gauge.builds() {
        let record = |what: &str, value| {
            gauge.record(&format!("{TASKS} tasks over {INSTANCES} instances: {what}"), build, value)
        };
        Box::pin(place(record)).await;
    }
    Ok(())
}

async fn place(mut record: impl FnMut(&str, f64)) {
    let fleet =
        Fleet::builder().agents(1).simulated().agent_flag(&format!("--sim-count {INSTANCES}")).start().await;
    until("all instances are registered", DEADLINE, async || {
        let cluster = fleet.api().cluster().await?;
        let count = usize::try_from(cluster.registered_container_instances_count())?;
        ensure!(count == INSTANCES, "{count} instances");
        Ok(())
    })
    .await;
    let leader = fleet.leader().await;
    let idle_kib = fleet.memory_kib(Member::Controller(leader)).unwrap_or(0);
    fleet.register("web", "1", &[]).await.expect("register a task definition");
    let began = Instant::now();
    let count = i32::try_from(TASKS).expect("the count fits an i32");
    fleet.create_service(&ServiceSpec::new("web", count)).await.expect("create a service");
    until_every(POLL, "all tasks are placed", DEADLINE, async || {
        placed(&fleet, |it| it.pending_count() + it.running_count()).await
    })
    .await;
    record("placed per second", TASKS as f64 / began.elapsed().as_secs_f64());
    until_precisely("all tasks run", DEADLINE, async || placed(&fleet, |it| it.running_count()).await).await;
    record("running per second", TASKS as f64 / began.elapsed().as_secs_f64());
    let full_kib = fleet.memory_kib(Member::Controller(leader)).unwrap_or(0);
    let bytes =
        full_kib.saturating_sub(idle_kib) * 1024 / u64::try_from(TASKS).expect("the count fits a u64");
    record("bytes of the leader for each", bytes as f64);
}

async fn placed(fleet: &Fleet, count: impl Fn(&Service) -> i32) -> Result<()> {
    let service = fleet.api().service("web").await?;
    let count = usize::try_from(count(&service))?;
    ensure!(count == TASKS, "{count} of {TASKS}");
    Ok(())
}
