//! Scenarios in which controllers can write no log, while all hosts are well.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::agent::Agent;
use crate::api::{Api, items};
use crate::proxy::Proxy;
use crate::workload::resources;
use crate::world::{HOME, World, scenario, until};

#[test]
fn hosts_leave_a_leader_whose_disk_is_full() {
    scenario(3, async |world| hosts_leave(&world, world.leader().await).await);
}

#[test]
fn hosts_leave_a_follower_whose_disk_is_full() {
    scenario(3, async |world| hosts_leave(&world, (world.leader().await + 1) % 3).await);
}

#[test]
fn a_host_that_returns_last_after_all_disks_were_full_is_not_lost() {
    scenario(3, async |world| {
        let leader = world.leader().await;
        let agents = [1, 2, 3].map(|number| Agent::new(&world, HOME, number).start(leader));
        let api = world.api();
        api.at(leader);
        let tasks = run_service(&api, &agents).await;
        (0..3).for_each(|controller| world.fill_disk(controller));
        assert!(api.call("ecs.CreateCluster", json!({"cluster_name": "later"})).await.is_err());
        agents[2].set_cut_off(true);
        sleep(Duration::from_secs(20)).await;
        assert!(!agents.iter().any(Agent::has_session));
        world.heal();
        until("the other hosts are back", async || {
            ensure!(agents[..2].iter().all(Agent::has_session));
            Ok(())
        })
        .await;
        sleep(Duration::from_secs(2)).await;
        agents[2].set_cut_off(false);
        sleep(Duration::from_secs(3)).await;
        assert_eq!(task_arns(&api).await, tasks);
    });
}

/// One host has its session with the controller `full`, and so would be the only silent one.
async fn hosts_leave(world: &World, full: usize) {
    let other = (full + 1) % 3;
    let agents = [(1, full), (2, other), (3, other)]
        .map(|(number, controller)| Agent::new(world, HOME, number).start(controller));
    let proxy = Proxy::start(world, HOME, 1, full);
    let api = world.api();
    api.at(other);
    let tasks = run_service(&api, &agents).await;
    assert!(proxy.has_session());
    world.fill_disk(full);
    let began = Instant::now();
    let write = until("the others take a write", async || {
        Ok(api.call("ecs.CreateCluster", json!({"cluster_name": "later"})).await?)
    });
    let left = async {
        while proxy.has_session() && began.elapsed() < Duration::from_secs(30) {
            sleep(Duration::from_millis(10)).await;
        }
        began.elapsed()
    };
    let (_cluster, left_after) = tokio::join!(write, left);
    assert!(left_after < Duration::from_secs(7), "the proxy left after {left_after:?}");
    sleep(Duration::from_secs(12)).await;
    assert!(proxy.has_session() && agents.iter().all(Agent::has_session));
    assert_eq!(agents.each_ref().map(Agent::sessions), [2, 1, 1]);
    assert_eq!(task_arns(&api).await, tasks);
}

/// Runs one task on each host, and returns their ARNs.
async fn run_service(api: &Api, agents: &[Agent]) -> Vec<String> {
    until("the hosts are connected", async || {
        ensure!(agents.iter().all(Agent::has_session));
        Ok(())
    })
    .await;
    resources::definition(api, "web", "web").await;
    let service = json!({"service_name": "web", "task_definition": "web", "desired_count": agents.len()});
    api.must_call("ecs.CreateService", service).await;
    until("each host runs a task", async || {
        ensure!(agents.iter().all(|agent| agent.running("service:web") == 1));
        Ok(())
    })
    .await;
    sleep(Duration::from_secs(2)).await;
    task_arns(api).await
}

/// Returns the tasks that run or have run, so that a replacement shows even after it has been stopped.
async fn task_arns(api: &Api) -> Vec<String> {
    let mut arns = Vec::new();
    for status in ["DESIRED_STATUS_RUNNING", "DESIRED_STATUS_STOPPED"] {
        let listed = api.must_call("ecs.ListTasks", json!({"desired_status": status})).await;
        arns.extend(items(&listed["task_arns"]).iter().map(|arn| format!("{status} {arn}")));
    }
    arns
}
