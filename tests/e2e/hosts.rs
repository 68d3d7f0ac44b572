//! Tests of losing whole hosts through network and power failures.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::hosts::{HostOptions, Hosts};
use berth_tests::harness::require_hosts;
use berth_tests::harness::slot::{Slot, acquire_permit};
use berth_tests::harness::wait::{throughout, until};

use super::{LATER, SOON, deploy};

/// Checks that the service is stable, by the condition that AWS's waiters, Terraform and `berth service wait` use.
async fn is_stable(fleet: &Fleet) -> anyhow::Result<()> {
    let service = fleet.api().service("web").await?;
    let (running, desired) = (service.running_count(), service.desired_count());
    ensure!(running == desired, "{running} tasks count as running, {desired} are wanted");
    ensure!(service.deployments.len() == 1, "a deployment is under way");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_hosts_tasks_are_replaced_and_the_surplus_stops_when_it_returns() {
    if !require_hosts() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).on_hosts().start().await;
    deploy(&fleet, "web", 6).await;
    let lost = Member::Agent(0);
    // The kernel of a paused agent's host still answers its neighbours.
    let agent = fleet.pid(lost).unwrap().to_string();
    output(Command::new("kill").args(["-STOP", &agent])).unwrap();
    throughout("a paused agent is waited for", Duration::from_secs(5), async || {
        ensure!(fleet.instances_declared_lost() == 0);
        Ok(())
    })
    .await;
    // `nsenter` stops together with its child.
    let parent = output(Command::new("ps").args(["-o", "ppid=", &agent])).unwrap();
    output(Command::new("kill").args(["-CONT", &agent, parent.trim()])).unwrap();
    until("the agent is back", SOON, async || {
        ensure!(fleet.log(Member::Controller(0)).matches("an agent's session started").count() > 3);
        Ok(())
    })
    .await;
    fleet.partition(lost);
    until("the instance is declared lost and its tasks are replaced", LATER, async || {
        let tasks = fleet.running("web", 6).await?;
        let there = tasks.iter().filter(|task| fleet.agent_of(task).is_ok_and(|agent| agent == 0)).count();
        ensure!(there == 0, "{there} tasks still count on the lost host");
        is_stable(&fleet).await?;
        let lost = fleet.api().service("web").await?.lost_count();
        ensure!(lost == 2, "{lost} tasks are shown as lost");
        Ok(())
    })
    .await;
    assert_eq!(fleet.instances_declared_lost(), 1);
    assert!(fleet.log(Member::Controller(0)).contains("neighbours cannot reach it either"));
    // The lost host cannot receive a stop request, so its containers keep running.
    assert_eq!(fleet.containers(0).unwrap().len(), 2);
    fleet.heal(lost);
    until("the host is back and stopped what is not wanted any more", LATER, async || {
        fleet.running("web", 6).await?;
        let left = fleet.all_containers()?.len();
        ensure!(left == 6, "{left} containers run");
        let instances = fleet.api().instances().await?;
        let connected = instances.iter().filter(|instance| instance.agent_connected()).count();
        ensure!(connected == 3, "{connected} agents are connected");
        is_stable(&fleet).await
    })
    .await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_costs_only_the_tasks_of_its_host() {
    if !require_hosts() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).on_hosts().start().await;
    deploy(&fleet, "web", 6).await;
    let elsewhere = [fleet.containers(1).unwrap(), fleet.containers(2).unwrap()].concat();
    fleet.power_off(Member::Agent(0));
    until("six tasks run on the other hosts", LATER, async || {
        let tasks = fleet.running("web", 6).await?;
        ensure!(
            tasks.iter().all(|task| fleet.agent_of(task).is_ok_and(|agent| agent != 0)),
            "one is on the dead host"
        );
        Ok(())
    })
    .await;
    let now = [fleet.containers(1).unwrap(), fleet.containers(2).unwrap()].concat();
    assert!(
        elsewhere.iter().all(|container| now.contains(container)),
        "the other hosts' tasks were not touched"
    );

    fleet.power_on(Member::Agent(0)).await;
    until("the agent is connected", SOON, async || {
        ensure!(fleet.api().instances().await?.iter().all(|instance| instance.agent_connected()), "not yet");
        Ok(())
    })
    .await;
    fleet.scale("web", 9).await.unwrap();
    until("the host takes tasks again", LATER, async || {
        let tasks = fleet.running("web", 9).await?;
        ensure!(fleet.containers(0)?.len() >= 2, "fewer than two there");
        ensure!(fleet.all_containers()?.len() == tasks.len(), "a container without a task runs");
        Ok(())
    })
    .await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_runtime_restart_affects_no_task_on_other_hosts() {
    if !require_hosts() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(2).on_hosts().start().await;
    deploy(&fleet, "web", 4).await;
    let elsewhere = fleet.containers(1).unwrap();
    fleet.kill_engine(0);
    throughout("what cannot be asked about is not taken for stopped", Duration::from_secs(5), async || {
        fleet.running("web", 4).await.map(drop)
    })
    .await;
    // When it starts, this Docker daemon stops the containers that were left running.
    fleet.restart_engine(0).await;
    until("four tasks run again, and nothing else", LATER, async || {
        fleet.running("web", 4).await?;
        let running = fleet.all_containers()?.len();
        ensure!(running == 4, "{running} containers run");
        ensure!(fleet.containers(0)?.len() == 2, "the host takes tasks again");
        Ok(())
    })
    .await;
    let now = fleet.containers(1).unwrap();
    assert!(elsewhere.iter().all(|container| now.contains(container)), "those of the other host stayed");
    fleet.allow("lost the connection to the container runtime");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hosts_of_the_harness_lose_and_regain_network_and_power() {
    if !require_hosts() {
        return;
    }
    let _turn = acquire_permit().await;
    let slot = Slot::take().unwrap();
    let mut hosts = Hosts::start(&slot, &[true, false], HostOptions::default()).await.unwrap();
    let engine = hosts.engine(0);
    engine.docker(&["run", "--detach", "--publish", "9000:8080", "--label", "it=1", "berth-app:1"]).unwrap();
    let address = (hosts.address(0), 9000).into();
    let responses = async || berth_tests::harness::http::get(address, "/").await.map(drop);
    until("the container answers from outside", SOON, responses).await;
    hosts.partition(0).unwrap();
    assert!(responses().await.is_err(), "a host that is cut off does not answer");
    hosts.heal(0).unwrap();
    until("it answers again", SOON, responses).await;

    hosts.power_off(0);
    assert!(engine.docker(&["version"]).is_err(), "nothing runs without power");
    hosts.power_on(0).await.unwrap();
    hosts.wait_for_engines().await.unwrap();
    let containers = engine.containers("it=1").unwrap();
    assert_eq!(containers.iter().map(|container| container.running).collect::<Vec<_>>(), [false]);
}
