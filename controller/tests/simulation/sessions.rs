//! Scenarios with agent sessions during elections, and with the timer that declares a host lost.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::agent::Agent;
use crate::proxy::Proxy;
use crate::workload::resources;
use crate::world::{HOME, scenario, until};

#[test]
fn a_new_session_waits_a_second_for_a_leader() {
    scenario(3, async |world| {
        let survivor = (world.leader().await + 1) % 3;
        world.others(survivor).for_each(|other| world.crash(other));
        // After this delay the surviving controller has noticed that its leader is down, but does not count as
        // partitioned yet.
        sleep(Duration::from_millis(1_500)).await;
        let began = Instant::now();
        let status = Agent::new(&world, HOME, 1).connect(survivor).await.unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "{status}");
        assert!(began.elapsed() >= Duration::from_secs(1), "rejected after {:?}", began.elapsed());
    });
}

#[test]
fn a_session_survives_the_loss_of_the_leader_with_reports_in_flight() {
    scenario(3, async |world| {
        let (api, leader) = (world.api(), world.leader().await);
        let follower = (leader + 1) % 3;
        let agent = Agent::new(&world, HOME, 1).start(follower);
        resources::definition(&api, "job", "job").await;
        let task = until("a task is placed", async || {
            let mut run = api.call("ecs.RunTask", json!({"task_definition": "job"})).await?;
            ensure!(run["tasks"].is_array(), "{run}");
            Ok(run["tasks"][0]["task_arn"].take())
        })
        .await;
        let has_status = async |status: &str| {
            let read = api.at(follower).call("ecs.DescribeTasks", json!({"tasks": [task]})).await?;
            ensure!(read["tasks"][0]["last_status"] == status, "{read}");
            Ok(())
        };
        until("it runs", async || has_status("RUNNING").await).await;
        // The follower forwards the agent's report to the leader, and never receives the response.
        world.others(leader).for_each(|other| world.delay(leader, other));
        agent.exit_all();
        until("the report is recorded", async || has_status("STOPPED").await).await;
        assert_eq!(agent.sessions(), 1);
    });
}

#[test]
fn a_leader_without_a_quorum_ends_its_sessions() {
    scenario(2, async |world| {
        let leader = world.leader().await;
        let (agent, proxy) =
            (Agent::new(&world, HOME, 1).start(leader), Proxy::start(&world, HOME, 1, leader));
        let await_sessions = async |are_open: bool| {
            until("both sessions open or end", async || {
                ensure!((agent.has_session(), proxy.has_session()) == (are_open, are_open), "{are_open}");
                Ok(())
            })
            .await;
        };
        await_sessions(true).await;
        world.crash(1 - leader);
        let began = Instant::now();
        await_sessions(false).await;
        // The sessions must end early enough for their agents to reach another controller before the hosts are declared
        // lost.
        assert!(began.elapsed() < Duration::from_secs(10), "ended after {:?}", began.elapsed());
        world.heal();
        await_sessions(true).await;
    });
}

#[test]
fn a_lost_hosts_tasks_are_replaced_and_then_stopped_when_it_returns() {
    scenario(1, async |world| {
        let (api, lost) = (world.api(), Agent::new(&world, HOME, 1).start(0));
        resources::definition(&api, "web", "web").await;
        let service = json!({"service_name": "web", "task_definition": "web", "desired_count": 1});
        api.must_call("ecs.CreateService", service).await;
        let await_tasks = async |agents: &[&Agent], count: usize| {
            until("the tasks are where they should be", async || {
                let running: usize = agents.iter().map(|agent| agent.running("service:web")).sum();
                ensure!(running == count, "{running} are running");
                Ok(())
            })
            .await;
        };
        await_tasks(&[&lost], 1).await;
        sleep(Duration::from_secs(1)).await;
        let (spare, began) = (Agent::new(&world, HOME, 2).start(0), Instant::now());
        lost.set_cut_off(true);
        await_tasks(&[&spare], 1).await;
        assert!((9..16).contains(&began.elapsed().as_secs()), "replaced after {:?}", began.elapsed());
        lost.set_cut_off(false);
        await_tasks(&[&lost, &spare], 1).await;
    });
}
