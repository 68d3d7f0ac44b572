//! Controllers that are far from each other and from their agents.

use std::time::Duration;

use anyhow::ensure;
use berth_proto::agent::v1::Lease;
use berth_proto::agent::v1::agent_message::Message as Up;
use serde_json::json;
use tokio::time::sleep;

use crate::agent::Agent;
use crate::elections::elections;
use crate::proxy::Proxy;
use crate::trace;
use crate::workload::resources;
use crate::world::{HOME, World, scenario, until};

#[test]
fn controllers_work_300_ms_apart() {
    scenario(3, async |world| operate(&world, Duration::from_millis(300)).await);
}

#[test]
fn controllers_work_400_ms_apart() {
    scenario(3, async |world| operate(&world, Duration::from_millis(400)).await);
}

async fn operate(world: &World, round_trip: Duration) {
    let (api, leader) = (world.api(), world.leader().await);
    resources::definition(&api, "web", "web").await;
    api.must_call(
        "ecs.CreateService",
        json!({"service_name": "web", "task_definition": "web", "desired_count": 1}),
    )
    .await;
    world.set_latency(round_trip / 2);
    // The election, the sessions and the catching up all need new connections over the slow links.
    world.crash(leader);
    sleep(Duration::from_secs(1)).await;
    api.must_call("ecs.CreateCluster", json!({"cluster_name": "missed"})).await;
    world.restart(leader);
    world.await_voters().await;
    let (agent, proxy) = (Agent::new(world, HOME, 1).start(leader), Proxy::start(world, HOME, 1, leader));
    until("the task runs", async || {
        ensure!(agent.running("service:web") == 1 && proxy.has_session());
        Ok(())
    })
    .await;

    // A first write also opens connections, which can take longer than this client waits.
    for controller in 0..3 {
        api.at(controller).must_call("ecs.ListClusters", json!({})).await;
        api.at(controller).must_call("ecs.CreateCluster", json!({"cluster_name": "first"})).await;
    }
    let before = (elections(), agent.sessions());
    for turn in 0..9 {
        let name = format!("turn-{turn}");
        agent.send(Up::RenewLease(Lease::default()));
        api.at(turn % 3)
            .call("ssm.PutParameter", json!({"name": name, "value": name, "type": "String"}))
            .await
            .unwrap();
        let read = api.at((turn + 1) % 3).call("ssm.GetParameter", json!({"name": name})).await.unwrap();
        assert_eq!(read["parameter"]["value"], name);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(agent.leases(), turn + 1);
    }
    assert_eq!((elections(), agent.sessions()), before);
    assert_eq!(trace::count("declaring a container instance lost"), 0);
}
