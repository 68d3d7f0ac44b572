//! Tests that services find each other by name, and that calls between them survive the failure of a host, a proxy or
//! an agent.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use berth_proto::ecs::v1::{
    ContainerInstanceStatus, DeploymentConfiguration, DeploymentStrategy, NetworkMode, Task,
    UpdateServiceRequest,
};
use berth_tests::harness::fleet::{Fleet, LookupStats, Member};
use berth_tests::harness::require_hosts;
use berth_tests::harness::wait::until;

use super::{LATER, SOON};

const CLIENT: &str = "e2e/names/ask.c";

/// The duration above which a DNS query is assumed to have been lost. musl's resolver retries after 2.5 seconds.
const LOST_MS: u64 = 2_000;

/// Registers `family`, starts a task on the given agent's host, and waits until it runs.
async fn start(fleet: &Fleet, family: &str, mode: NetworkMode, agent: usize, groups: &[&str]) -> Task {
    fleet.register_named(family, mode).await.expect("the task definition is registered");
    let started = match mode {
        NetworkMode::Awsvpc => fleet.start_awsvpc_task(family, agent, groups).await,
        _ => fleet.start_task_on(family, agent).await,
    };
    let arn = started.expect("the task starts");
    until("the client runs", SOON, async || {
        let task = fleet.api().task(&arn).await?;
        ensure!(task.last_status() == "RUNNING", "{}: {}", task.last_status(), task.stopped_reason());
        Ok(task)
    })
    .await
}

/// Creates an `awsvpc` service that uses Service Connect in the namespace `shop`, and waits until its tasks run.
async fn serve(fleet: &Fleet, family: &str, count: i32, groups: &[&str]) {
    fleet.register_named(family, NetworkMode::Awsvpc).await.expect("the task definition is registered");
    fleet.create_named(family, count, Some(groups)).await.expect("the service is created");
    let count = usize::try_from(count).expect("the count is not negative");
    until("the service comes up", SOON, async || fleet.running(family, count).await.map(drop)).await;
}

fn ensure_reachable(fleet: &Fleet, task: &Task, client: &Path, name: &str) -> Result<()> {
    let requested = fleet.resolve_from_task(task, client, name, 1)?;
    ensure!(requested.failures == 0, "{requested:?}");
    Ok(())
}

/// Checks that the resolvers of glibc, Java and Go all resolve the service's name. The C test client (`CLIENT`) covers
/// musl's resolver.
fn ensure_all_resolvers_work(fleet: &Fleet, task: &Task) -> Result<()> {
    let found = fleet.run_in_task_network(task, &["getent", "ahostsv4", "api.shop"])?;
    let address = found.split_whitespace().next().context("an address")?;
    if Path::new("/usr/bin/java").exists() {
        let program = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/names/Ask.java");
        let found = fleet.run_in_task_network(task, &["java", program, "api", "api.shop"])?;
        ensure!(found.split_whitespace().eq([address, address]), "Java finds {found}, and glibc {address}");
    }
    // The Docker CLI exercises Go's resolver. No daemon listens on that port, so it prints "Cannot connect" if the name
    // resolves, and a different error if it does not.
    for name in ["api", "api.shop"] {
        let host = format!("tcp://{name}:9");
        let said = fleet
            .run_in_task_network(task, &["docker", "--host", &host, "info"])
            .expect_err("no Docker daemon listens there");
        ensure!(said.to_string().contains("Cannot connect"), "Go, asked for {name}: {said}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn names_resolve_in_every_network_mode_and_throughout_a_deployment() {
    if !require_hosts() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(2).on_hosts().start().await;
    let client = fleet.build_client(CLIENT).expect("the test client compiles");
    fleet.set_default_namespace("shop").await.expect("the namespace is created");
    serve(&fleet, "api", 1, &[]).await;
    let mut clients = Vec::new();
    for (family, mode) in
        [("bridged", NetworkMode::Bridge), ("hosted", NetworkMode::Host), ("apart", NetworkMode::Awsvpc)]
    {
        let task = start(&fleet, family, mode, 0, &[]).await;
        for name in ["api", "api.shop", "API.shop."] {
            until("it is found", SOON, async || ensure_reachable(&fleet, &task, &client, name)).await;
        }
        ensure_all_resolvers_work(&fleet, &task).expect("every resolver finds the service");
        let seen = fleet.resolve_from_task(&task, &client, "api", 10_000).expect("the test client runs");
        assert!(seen.failures == 0 && seen.longest_ms < LOST_MS, "{family}: {seen:?}");
        clients.push(task);
    }

    let asking = clients
        .iter()
        .map(|task| fleet.start_lookup_client(task, &client, "api").expect("the test client starts"));
    let asking: Vec<_> = asking.collect();
    let before = fleet.running("api", 1).await.expect("one task is running")[0].task_arn().to_owned();
    fleet.register_named("api", NetworkMode::Awsvpc).await.expect("the task definition is registered");
    fleet.deploy_newest("api").await.expect("the service is updated");
    let gone = async || {
        let tasks = fleet.running("api", 1).await?;
        ensure!(tasks[0].task_arn() != before, "it is the old one");
        Ok(())
    };
    until("the new one is alone", LATER, gone).await;
    for one in asking {
        let (seen, said) = one.finish().expect("the test client ran until it was stopped");
        assert!(seen.attempts > 20 && seen.failures == 0, "{seen:?} {said}");
    }

    // Stop the agent on the clients' host. Docker and its containers keep running.
    fleet.stop(Member::Agent(0)).await;
    for task in &clients {
        ensure_reachable(&fleet, task, &client, "api").expect("names resolve while the agent is stopped");
    }
    fleet.start(Member::Agent(0)).await;
    until("the agent is back", SOON, async || fleet.running("api", 1).await.map(drop)).await;
    ensure_reachable(&fleet, &clients[0], &client, "api").expect("names resolve after the agent restarts");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_between_services_fails_when_a_host_dies() {
    if !require_hosts() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(3).on_hosts().start().await;
    let client = fleet.build_client(CLIENT).expect("the test client compiles");
    let mut proxies = Vec::new();
    for agent in 0..3 {
        proxies.push(fleet.start_proxy_on_host(agent).await.expect("the proxy starts"));
    }
    fleet.set_default_namespace("shop").await.expect("the namespace is created");
    let task = start(&fleet, "client", NetworkMode::Bridge, 0, &[]).await;
    for group in ["front", "back"] {
        fleet.berth(&["security-group", "create", group]).await.expect("the security group is created");
    }
    let rule = ["authorize", "back", "--ingress", "--protocol", "tcp", "--port", "8080", "--from", "front"];
    fleet.berth(&[&["security-group"], rule.as_slice()].concat()).await.expect("the ingress rule is added");
    let friend = start(&fleet, "friend", NetworkMode::Awsvpc, 0, &["front"]).await;
    // Proxies prefer targets in their own zone. Drain the client's host so that the services are placed on the other
    // hosts.
    fleet
        .set_instance_status(0, ContainerInstanceStatus::Draining)
        .await
        .expect("the instance is set to DRAINING");
    serve(&fleet, "api", 2, &[]).await;
    serve(&fleet, "back", 1, &["back"]).await;
    until("it is reached", SOON, async || ensure_reachable(&fleet, &task, &client, "api")).await;

    fleet.register_named("bridged", NetworkMode::Bridge).await.expect("the task definition is registered");
    fleet.create_named("bridged", 1, None).await.expect("the service is created");
    until("ports of a host are reached alike", SOON, async || {
        ensure_reachable(&fleet, &task, &client, "bridged")
    })
    .await;
    let closed = fleet.resolve_from_task(&task, &client, "back", 1).expect("the test client runs");
    assert_eq!(closed.failures, 1, "its group lets in others alone, whoever connects for them");
    until("a friend reaches it", SOON, async || ensure_reachable(&fleet, &friend, &client, "back")).await;

    let (port, group) = fleet.create_balancer_for("shop", "ip").await.expect("the load balancer is created");
    let api = fleet.running("api", 2).await.expect("two tasks are running")[0].task_arn().to_owned();
    let (_, address) = fleet.task_with_address(&api).await.expect("the task has an address");
    fleet.register_target(&group, &address, 8_080).await.expect("the target is registered");
    let name =
        format!("{}:{port}", fleet.balancer_name("shop").await.expect("the load balancer has a DNS name"));
    for one in [&task, &friend] {
        until("a load balancer is found by its name", SOON, async || {
            ensure_reachable(&fleet, one, &client, &name)
        })
        .await;
    }

    fleet.register_named("vault", NetworkMode::Awsvpc).await.expect("the task definition is registered");
    fleet.create_encrypted("vault", 1).await.expect("the service is created");
    until("what is reached over TLS is reached", SOON, async || {
        ensure_reachable(&fleet, &task, &client, "vault")
    })
    .await;
    let vault = fleet
        .agent_of(&fleet.running("vault", 1).await.expect("one task is running")[0])
        .expect("the task is on a known host");
    let proxy = proxies.remove(vault);
    drop(proxy);
    let closed = fleet.resolve_from_task(&task, &client, "vault", 1).expect("the test client runs");
    assert_eq!(closed.failures, 1, "nobody gets there but by the proxy of its host");
    ensure_reachable(&fleet, &task, &client, "api")
        .expect("a service without TLS needs no proxy on its host");
    proxies.insert(vault, fleet.start_proxy_on_host(vault).await.expect("the proxy starts"));

    // Each client sends 25 requests per second.
    let asking =
        (0..8).map(|_| fleet.start_lookup_client(&task, &client, "api").expect("the test client starts"));
    let asking: Vec<_> = asking.collect();
    let blue_green = DeploymentConfiguration {
        strategy: Some(DeploymentStrategy::BlueGreen.into()),
        bake_time_in_minutes: Some(0),
        ..Default::default()
    };
    let update = UpdateServiceRequest {
        service: Some("api".to_owned()),
        force_new_deployment: Some(true),
        deployment_configuration: Some(blue_green),
        ..Default::default()
    };
    fleet.api().services.clone().update_service(update).await.expect("the service is updated");
    fleet
        .berth(&["service", "wait", "api", "--timeout", "60s"])
        .await
        .expect("the blue/green deployment completes");
    fleet.allow_disturbance();
    fleet.power_off(Member::Agent(1));
    until("its task is replaced", LATER, async || {
        for task in fleet.running("api", 2).await? {
            ensure!(fleet.agent_of(&task)? == 2, "it is where nobody is");
        }
        Ok(())
    })
    .await;
    let mut all = LookupStats::default();
    for one in asking {
        let (seen, said) = one.finish().expect("the test client ran until it was stopped");
        assert_eq!(seen.failures, 0, "{seen:?} {said}");
        all.attempts += seen.attempts;
    }
    assert!(all.attempts > 1_000, "{all:?}");

    let proxy = proxies.swap_remove(0);
    drop(proxy);
    until("without the proxy it is reached directly", SOON, async || {
        ensure_reachable(&fleet, &task, &client, "api")
    })
    .await;
    drop(proxies);
    fleet.finish().await;
}
