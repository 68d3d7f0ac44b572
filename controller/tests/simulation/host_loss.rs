//! Scenarios in which a host's neighbours report it as silent, and with faults that must not cost a task.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::agent::Agent;
use crate::elections::elections;
use crate::world::{HOME, Setup, World, scenario, simulate, until};
use crate::{isolation, trace};

const GROUP: &str = "service:web";

fn losses() -> usize {
    trace::count("declaring a container instance lost")
}

async fn wait(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

/// Starts four hosts. The first runs both tasks of the service, so that spreading would not keep them.
async fn start(world: &World, volumes: Value, deployment: Value) -> [Agent; 4] {
    start_with(world, 2, volumes, deployment).await
}

async fn start_with(world: &World, tasks: usize, volumes: Value, deployment: Value) -> [Agent; 4] {
    let host =
        |number: u8| Agent::new(world, HOME, number).with_task_network().with_volumes().start(number.into());
    let (api, first) = (world.api(), host(1));
    let container = json!({"name": "main", "image": "web", "memory": 16});
    let definition = json!({"family": "web", "container_definitions": [container], "volumes": volumes});
    api.must_call("ecs.RegisterTaskDefinition", definition).await;
    let service = json!({
        "service_name": "web", "task_definition": "web", "desired_count": tasks, "deployment_configuration": deployment,
        "availability_zone_rebalancing": "AVAILABILITY_ZONE_REBALANCING_DISABLED",
    });
    api.must_call("ecs.CreateService", service).await;
    until("the tasks run", async || {
        ensure!(first.running(GROUP) == tasks);
        Ok(())
    })
    .await;
    let hosts = [first, host(2), host(3), host(4)];
    wait(3).await;
    hosts
}

/// Cuts off the first host for five seconds, which its neighbours notice after three.
async fn unplug([lost, one, other, _]: &[Agent; 4]) {
    lost.set_cut_off(true);
    wait(3).await;
    [one, other].into_iter().for_each(|witness| witness.report_silent(&[lost]));
    wait(2).await;
}

/// Checks that the first host is declared lost, but only after the timeout.
async fn assert_waits(hosts: &[Agent; 4]) {
    unplug(hosts).await;
    assert_eq!(losses(), 0);
    wait(10).await;
    assert_ne!(losses(), 0);
}

#[test]
fn an_unreachable_host_is_replaced_early_and_keeps_its_tasks_if_it_returns() {
    scenario(3, async |world| {
        let hosts = start(&world, json!([]), json!({})).await;
        unplug(&hosts).await;
        assert_eq!(hosts[1..].iter().map(|host| host.running(GROUP)).sum::<usize>(), 2);
        hosts[0].set_cut_off(false);
        wait(10).await;
        assert_eq!(hosts.each_ref().map(|host| host.running(GROUP)), [2, 0, 0, 0]);
        assert_eq!((hosts[0].started(), losses()), (2, 1));
    });
}

#[test]
fn the_controllers_and_two_neighbours_must_agree_at_the_same_time() {
    scenario(1, async |world| {
        let [host, one, other, _] = &start(&world, json!([]), json!({})).await;
        one.report_silent(&[host, host]);
        other.report_silent(&[host]);
        wait(3).await;
        other.report_silent(&[]);
        host.set_cut_off(true);
        wait(6).await;
        assert_eq!(losses(), 0);
    });
}

#[test]
fn several_silent_hosts_get_the_whole_timeout() {
    scenario(1, async |world| {
        let hosts = start(&world, json!([]), json!({})).await;
        hosts[3].set_cut_off(true);
        assert_waits(&hosts).await;
    });
}

#[test]
fn a_host_with_data_gets_the_whole_timeout() {
    scenario(1, async |world| {
        let volumes = json!([{"name": "data", "host": {"source_path": "/srv/data"}}]);
        assert_waits(&start(&world, volumes, json!({})).await).await;
    });
}

#[test]
fn a_host_with_a_persistent_volume_gets_the_whole_timeout() {
    scenario(1, async |world| {
        let docker =
            json!({"scope": "SCOPE_SHARED", "autoprovision": true, "labels": {"berth.volume": "data"}});
        let volumes = json!([{"name": "data", "docker_volume_configuration": docker}]);
        assert_waits(&start_with(&world, 1, volumes, json!({})).await).await;
    });
}

#[test]
fn a_service_with_at_most_one_task_gets_the_whole_timeout() {
    scenario(1, async |world| {
        assert_waits(&start_with(&world, 1, json!([]), json!({"at_most_one": true})).await).await;
    });
}

#[test]
fn a_service_that_allows_no_surplus_gets_the_whole_timeout() {
    scenario(1, async |world| {
        let deployment = json!({"maximum_percent": 100, "minimum_healthy_percent": 0});
        assert_waits(&start(&world, json!([]), deployment).await).await;
    });
}

#[test]
fn a_draining_host_gets_the_whole_timeout() {
    scenario(1, async |world| {
        let hosts = start(&world, json!([]), json!({})).await;
        let request = json!({"container_instances": [hosts[0].instance_id()], "status": "CONTAINER_INSTANCE_STATUS_DRAINING"});
        world.api().must_call("ecs.UpdateContainerInstancesState", request).await;
        assert_waits(&hosts).await;
    });
}

#[test]
fn a_raised_timeout_is_obeyed() {
    isolation::run_each(isolation::seeds(1), |seed| {
        let mut setup = Setup::new(1);
        setup.config.instance_lost_after = berth_process::config::NonZeroDuration::from_secs(11);
        simulate(seed, setup, async |world| assert_waits(&start(&world, json!([]), json!({})).await).await);
    });
}

#[test]
fn pauses_and_slow_links_cost_no_task_and_no_election() {
    scenario(3, async |world| {
        let hosts = start(&world, json!([]), json!({})).await;
        let (leader, before) = (world.leader().await, elections());
        let pause = |most_ms| sleep(Duration::from_millis(world.entropy().below(most_ms)));
        for latency_ms in [10, 200, 200] {
            world.set_latency(Duration::from_millis(latency_ms));
            wait(2).await;
            world.others(leader).for_each(|other| world.delay(leader, other));
            pause(300).await;
            world.repair_network();
            wait(2).await;
            let follower = (leader + world.choose(&[1, 2])) % 3;
            world.others(follower).for_each(|other| world.delay(follower, other));
            pause(2_500).await;
            world.repair_network();
            wait(2).await;
            // The kernel of a paused agent's host still answers its neighbours.
            hosts[0].set_cut_off(true);
            pause(6_000).await;
            hosts[0].set_cut_off(false);
            wait(4).await;
        }
        wait(10).await;
        assert_eq!((losses(), elections()), (0, before));
        assert_eq!((hosts[0].running(GROUP), hosts.each_ref().map(Agent::started)), (2, [2, 0, 0, 0]));
    });
}
