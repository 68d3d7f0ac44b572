//! Tests of rolling deployments, observed by a client that keeps probing the tasks.

use std::time::Duration;

use anyhow::ensure;
use berth_tests::harness::fleet::{Fleet, ServiceSpec};
use berth_tests::harness::require_docker;
use berth_tests::harness::wait::{throughout, until};

use super::{LATER, SOON, deploy};

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_update_never_has_fewer_healthy_tasks_than_the_minimum() {
    if !require_docker() {
        return;
    }
    let fleet = Fleet::builder().start().await;
    fleet.register("web", "1", &[]).await.unwrap();
    fleet.create_service(&ServiceSpec::new("web", 6).percent(50, 150)).await.unwrap();
    until("the service comes up", SOON, async || fleet.running("web", 6).await.map(drop)).await;
    let probe = fleet.probe("web");
    until("the client finds all six", SOON, async || {
        let seen = probe.results();
        ensure!(seen.max_healthy == 6, "{seen:?}");
        Ok(())
    })
    .await;
    // Start a new probe of the service's tasks. The first probe's minimum healthy count is too low, because it includes
    // the time before the probe had found all tasks.
    let probe = fleet.probe("web");
    fleet.register("web", "2", &[("DRAIN_MS", "200")]).await.unwrap();
    fleet.deploy_newest("web").await.unwrap();
    Box::pin(until("the rollout completes", LATER, async || {
        let service = fleet.api().service("web").await?;
        ensure!(service.deployments.len() == 1, "{} deployments", service.deployments.len());
        let tasks = fleet.running("web", 6).await?;
        let old = tasks.iter().filter(|task| !task.task_definition_arn().ends_with(":2")).count();
        ensure!(old == 0, "{old} tasks of the old revision");
        Ok(())
    }))
    .await;
    let seen = probe.results();
    assert!(seen.min_healthy >= 3, "at least 50 % of 6 have to answer: {seen:?}");
    assert!(seen.max_healthy <= 9, "at most 150 % of 6 may run: {seen:?}");
    assert!(seen.revisions.contains("2"), "{seen:?}");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_starting_task_counts_only_once_it_responds() {
    if !require_docker() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).start().await;
    deploy(&fleet, "web", 3).await;
    let before = fleet.probe("web");
    until("the client finds all three", SOON, async || {
        ensure!(before.results().max_healthy == 3, "{:?}", before.results());
        Ok(())
    })
    .await;
    let probe = fleet.probe("web");
    fleet.register_with_health_check("web", "2", &[("START_DELAY_MS", "3000")]).await.unwrap();
    fleet.deploy_newest("web").await.unwrap();
    until("the new revision takes over", LATER, async || {
        let tasks = fleet.running("web", 3).await?;
        ensure!(tasks.iter().all(|task| task.task_definition_arn().ends_with(":2")), "old tasks are left");
        Ok(())
    })
    .await;
    let seen = probe.results();
    assert!(seen.min_healthy >= 3, "at least 100 % of 3 have to answer: {seen:?}");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_steady_service_is_left_alone() {
    if !require_docker() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).start().await;
    deploy(&fleet, "web", 6).await;
    let before = fleet.all_containers().unwrap();
    throughout("nothing is replaced", Duration::from_secs(10), async || {
        let now = fleet.all_containers()?;
        ensure!(now == before, "the containers changed: {now:?}");
        Ok(())
    })
    .await;
    fleet.finish().await;
}
