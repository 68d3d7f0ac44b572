//! Tests of services that sleep when idle and wake on a request, and of previews that expire.

use std::net::SocketAddr;

use anyhow::ensure;
use berth_tests::harness::client::localhost;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{http, require_docker, require_hosts, require_shell_image};
use serde_json::Value;
use tokio::task::JoinSet;

use super::LATER;

async fn until_service(fleet: &Fleet, name: &str, claim: &str, holds: impl Fn(&Value) -> bool) {
    until(&format!("{name} {claim}"), LATER, async || {
        let service = fleet.berth_json(&["service", "describe", name]).await?["services"][0].take();
        ensure!(holds(&service), "{service}");
        Ok(())
    })
    .await;
}

async fn until_asleep(fleet: &Fleet, name: &str) {
    let is_asleep = |it: &Value| it["sleeping"] == true && it["runningCount"] == 0;
    until_service(fleet, name, "sleeps", is_asleep).await;
}

/// Sends 100 requests at once, and checks that one new task responds to all of them.
async fn wake(fleet: &Fleet, name: &str, address: SocketAddr) {
    let requests: JoinSet<_> = (0..100).map(|_| http::request(LATER, address, "GET", "/")).collect();
    let responses: Vec<String> =
        requests.join_all().await.into_iter().map(|it| it.expect("a response")).collect();
    assert!(responses.iter().all(|it| *it == responses[0]), "{responses:?}");
    let events = fleet.berth(&["service", "events", name]).await.expect("list the events");
    assert_eq!(events.matches("has started 1 tasks").count(), 2, "{events}");
    let scaling = fleet.berth(&["service", "scaling", name]).await.expect("list the scaling activities");
    assert_eq!(scaling.matches("a request arrived").count(), 1, "{scaling}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_requests_to_a_sleeping_service_start_one_task() {
    if !require_docker() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(3).agents(1).start().await;
    let proxy = fleet.start_proxy("proxy").await.unwrap();
    let create = async |name: &str, setting: (&str, &str)| {
        fleet.register(name, "1", &[setting]).await.unwrap();
        let (port, group) = fleet.create_balancer(name).await.unwrap();
        fleet.create_balanced(name, 1, &group).await.unwrap();
        fleet.berth(&["service", "update", name, "--idle", "5s"]).await.unwrap();
        localhost(port)
    };
    let slow = create("slow", ("START_DELAY_MS", "500")).await;
    let leaderless = create("leaderless", ("DRAIN_MS", "0")).await;
    let stopping = create("stopping", ("DRAIN_MS", "25000")).await;

    let last = until("the task runs", LATER, async || fleet.running("stopping", 1).await).await.remove(0);
    let last = fleet.endpoint(&last).unwrap();
    until("the last task has had SIGTERM", LATER, async || {
        ensure!(http::get(last, "/healthz").await.is_err_and(|error| error.to_string().contains(" 503")));
        Ok(())
    })
    .await;
    wake(&fleet, "stopping", stopping).await;

    until_asleep(&fleet, "slow").await;
    wake(&fleet, "slow", slow).await;

    until_asleep(&fleet, "leaderless").await;
    let leader = fleet.leader().await;
    fleet.allow_disturbance();
    fleet.kill(Member::Controller(leader));
    wake(&fleet, "leaderless", leaderless).await;
    drop(proxy);
    fleet.finish().await;
}

const PREVIEW: &str = "
x-berth: {expires: 1h}
services:
  web:
    image: berth-shell:1
    restart: always
    ports: ['8081:8080']
    volumes: ['data:/data']
    x-berth: {idle: 5s, domain: shop-web.example.test}
volumes: {data: }";

#[tokio::test(flavor = "multi_thread")]
async fn previews_wake_behind_domains_and_ports_and_expire_without_losing_data() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    let apply = async |text: &str| {
        let output =
            fleet.berth_piped(&["apply", "-f", "-", "--name", "shop"], text.as_bytes()).await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    let shell = async |line: &str| {
        until("the command runs", LATER, async || {
            let filter = "--filter=label=com.amazonaws.ecs.container-name=web";
            let id = fleet.engine(0).docker(&["ps", "-q", filter])?;
            fleet.engine(0).docker(&["exec", id.trim(), "sh", "-c", line])
        })
        .await
    };
    let describe =
        async || fleet.berth_json(&["service", "describe", "shop-web"]).await.unwrap()["services"][0].take();
    apply(PREVIEW).await;
    shell("echo order > /data/row").await;
    let up = "up site --image berth-app:1 --port 8080 --idle 5s --domain site.example.test";
    fleet.berth(&up.split(' ').collect::<Vec<_>>()).await.unwrap();

    until_asleep(&fleet, "shop-web").await;
    let before = describe().await;
    apply(PREVIEW).await;
    let after = describe().await;
    assert!(after["sleeping"] == true && after["expiresAt"] != before["expiresAt"], "{after}");
    let published = SocketAddr::new(fleet.address(Member::Agent(0)).parse().unwrap(), 8081);
    wake(&fleet, "shop-web", published).await;

    for name in ["site", "shop-web"] {
        until_asleep(&fleet, name).await;
        let host = format!("{name}.example.test");
        let curl = format!("curl -sSfk --noproxy * --resolve {host}:443:127.0.0.1 https://{host}");
        let response = fleet.on_host(Member::Agent(0), &curl.split(' ').collect::<Vec<_>>()).unwrap();
        assert!(response.contains("revision="), "{response}");
    }

    fleet.berth(&["up", "site", "--expires", "5s", "--detach"]).await.unwrap();
    apply(&PREVIEW.replace("1h", "5s")).await;
    for name in ["site", "shop-web"] {
        until_service(&fleet, name, "expires", |it| it["status"] == "INACTIVE").await;
    }
    assert!(!fleet.berth(&["domain", "list"]).await.unwrap().contains("site.example.test"));
    apply(PREVIEW).await;
    assert_eq!(shell("cat /data/row").await.trim(), "order");
    drop(proxy);
    fleet.finish().await;
}
