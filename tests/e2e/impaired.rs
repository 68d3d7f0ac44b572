//! Tests of hosts on which one component hangs or is down while the others keep running.

use anyhow::{Result, ensure};
use berth_proto::ecs::v1::NetworkMode;
use berth_tests::harness::daemon::{Daemon, Namespaces};
use berth_tests::harness::fleet::{Fleet, Member, ServiceSpec};
use berth_tests::harness::http::request_from_container;
use berth_tests::harness::require_hosts;
use berth_tests::harness::wait::until;

use super::{LATER, SOON, deploy};

async fn ensure_output(fleet: &Fleet, arguments: &[&str], text: &str) -> Result<()> {
    let output = fleet.berth(arguments).await?;
    ensure!(output.contains(text), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_avoids_a_frozen_docker_daemon_and_the_host_recovers() {
    if !require_hosts() {
        return;
    }
    let fault = "the container runtime is not responding";
    let mut fleet = Fleet::builder().controllers(1).agents(2).on_hosts().start().await;
    fleet.allow(fault);
    fleet.allow_disturbance();
    deploy(&fleet, "web", 2).await;
    let tasks = fleet.running("web", 2).await.unwrap();
    let old = tasks.iter().find(|task| fleet.agent_of(task).unwrap() == 0).unwrap().task_arn();
    fleet.signal_engine(0, "STOP");
    fleet.register("web", "2", &[]).await.unwrap();
    fleet.deploy_newest("web").await.unwrap();
    until("the deployment completes on the other host", LATER, async || {
        ensure!(fleet.api().service("web").await?.deployments.len() == 1);
        ensure!(fleet.containers(1)?.len() == 2);
        Ok(())
    })
    .await;
    assert_eq!(fleet.api().task(old).await.unwrap().last_status(), "STOPPING");
    ensure_output(&fleet, &["instance", "list"], "IMPAIRED").await.unwrap();
    ensure_output(&fleet, &["instance", "describe", fleet.instance(0)], fault).await.unwrap();
    ensure_output(&fleet, &["service", "explain", "web"], fault).await.unwrap();
    assert_eq!(fleet.readiness(Member::Agent(0)).unwrap(), format!("{fault}\n503"));

    fleet.signal_engine(0, "CONT");
    until("the host recovers", SOON, async || {
        ensure!(fleet.api().task(old).await?.last_status() == "STOPPED");
        ensure!(!fleet.berth(&["instance", "list"]).await?.contains("IMPAIRED"));
        Ok(())
    })
    .await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn service_connect_reaches_dynamic_ports_while_the_proxy_is_frozen_or_dead() {
    if !require_hosts() {
        return;
    }
    let fault = "berth-proxy is not responding";
    let mut fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    fleet.allow(fault);
    let client = fleet.build_client("e2e/names/ask.c").unwrap();
    let mut proxy = fleet.start_proxy_on_host(0).await.unwrap();
    fleet.set_default_namespace("shop").await.unwrap();
    fleet.create_balancer("shop").await.unwrap();
    fleet.register_named("api", NetworkMode::Bridge).await.unwrap();
    fleet.create_named("api", 1, None).await.unwrap();
    let task = until("the task runs", SOON, async || fleet.running("api", 1).await).await.remove(0);
    let responds = async |is_relayed: bool| {
        ensure!(fleet.host_resources(0)?.iter().any(|line| line.contains("berth-relay")) == is_relayed);
        ensure!(fleet.resolve_from_task(&task, &client, "api", 1)?.failures == 0);
        Ok(())
    };
    until("the proxy serves", SOON, async || responds(false).await).await;
    proxy.signal("STOP");
    until("the relay replaces a frozen proxy", SOON, async || responds(true).await).await;
    until("it is reported", SOON, async || ensure_output(&fleet, &["lb", "describe", "shop"], fault).await)
        .await;
    proxy.signal("CONT");
    until("the proxy serves again", SOON, async || responds(false).await).await;
    proxy.kill();
    until("the relay replaces a dead proxy", SOON, async || responds(true).await).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_outlive_the_agent_while_no_controller_runs() {
    if !require_hosts() {
        return;
    }
    let (agent, variable) = (Member::Agent(0), "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    let mut fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    fleet.register_with_role("web", "web-role").await.unwrap();
    fleet.create_service(&ServiceSpec::new("web", 1)).await.unwrap();
    let tasks = until("the task runs", SOON, async || fleet.running("web", 1).await).await;
    let endpoint = fleet.endpoint(&tasks[0]).unwrap();
    let credentials = async || request_from_container(endpoint, variable, "", None).await;
    let first = until("the task responds", SOON, &credentials).await;
    assert_eq!(first.0, 200);

    fleet.kill(Member::Controller(0));
    fleet.stop(agent).await;
    assert_eq!(credentials().await.unwrap(), first, "while the agent is stopped");
    assert_eq!(
        request_from_container(endpoint, variable, "0", None).await.unwrap().0,
        503,
        "a wrong id gets none"
    );
    fleet.start(agent).await;
    until("the agent serves again", SOON, async || {
        ensure!(
            request_from_container(endpoint, variable, "0", None).await?.0 == 400,
            "the standby responds"
        );
        Ok(())
    })
    .await;
    assert_eq!(credentials().await.unwrap(), first);
    fleet.kill(agent);
    assert_eq!(until("they are served after a crash", SOON, &credentials).await, first);
    fleet.start(Member::Controller(0)).await;
    fleet.start(agent).await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_server_feeds_the_watchdog_even_without_a_quorum() {
    let mut fleet = Fleet::builder().controllers(2).agents(1).simulated().start().await;
    fleet.allow("disconnecting agents");
    fleet.allow_disturbance();
    let mut proxy = fleet.start_proxy("proxy").await.unwrap();
    fleet.kill(Member::Controller(1));
    let prefix = fleet.scratch("notify").display().to_string();
    let check = async |daemon: &mut Daemon| {
        let path = format!("{prefix}-{}", daemon.name());
        let socket = tokio::net::UnixDatagram::bind(&path).unwrap();
        daemon.kill();
        daemon.set_variable("NOTIFY_SOCKET", &path);
        daemon.set_variable("WATCHDOG_USEC", "3000000");
        daemon.spawn(&Namespaces::Current).unwrap();
        daemon.ready().await.unwrap();
        let mut message = [0; 64];
        // Discard the systemd notifications sent during startup, because no liveness probe preceded them.
        while socket.try_recv(&mut message).is_ok() {}
        for _ in 0..3 {
            let length = tokio::time::timeout(SOON, socket.recv(&mut message)).await.unwrap().unwrap();
            assert_eq!(&message[..length], b"WATCHDOG=1\n", "{}", daemon.name());
        }
        daemon.kill();
        daemon.set_variable("WATCHDOG_USEC", "0");
        daemon.spawn(&Namespaces::Current).unwrap();
        daemon.ready().await.unwrap();
    };
    check(fleet.daemon_mut(Member::Controller(0))).await;
    check(fleet.daemon_mut(Member::Agent(0))).await;
    check(&mut proxy).await;
    drop(proxy);
    fleet.start(Member::Controller(1)).await;
    fleet.leader().await;
    fleet.finish().await;
}
