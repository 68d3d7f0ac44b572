//! Tests of `berth apply` against real clusters: Compose networks, ports and jobs, and convergence after drift.

use std::net::{SocketAddr, TcpStream, UdpSocket};

use anyhow::{Result, ensure};
use berth_tests::harness::client::read;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_hosts, require_shell_image};
use serde_json::{Value, json};

use super::SOON;

/// Runs `berth apply`, and returns the lines of the plan that change something.
async fn apply(fleet: &Fleet, text: &str, flags: &[&str]) -> Result<Vec<String>> {
    let arguments = [&["apply", "-f", "-", "--name", "shop", "--timeout", "2m"], flags].concat();
    let output = fleet.berth_piped(&arguments, text.as_bytes()).await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?
        .lines()
        .filter(|line| !line.starts_with("= "))
        .map(str::to_owned)
        .collect())
}

/// Runs a shell command in the container of a service.
fn inside(fleet: &Fleet, agent: usize, service: &str, command: &str) -> Result<String> {
    let engine = fleet.engine(agent);
    let id = engine.docker(&[
        "ps",
        "-q",
        "--filter",
        &format!("label=com.amazonaws.ecs.container-name={service}"),
    ])?;
    Ok(engine.docker(&["exec", id.trim(), "sh", "-c", command])?.trim().to_owned())
}

const PROJECT: &str = "
x-near: &near {image: 'berth-shell:1', deploy: {placement: {constraints: ['node.labels.ecs.availability-zone == a']}}}
services:
  db:
    image: berth-shell:1
    container_name: main_db
    environment: {REVISION: first}
    deploy: {placement: {constraints: ['node.labels.ecs.availability-zone != a']}}
    ports: ['8081:8080', '127.0.0.1:8082:8080', '8053:53/udp', '9000-9004:9000-9004']
    networks: {back: {aliases: [sql.example.test]}}
  migrate: {<<: *near, networks: [back], command: [wget, -qO-, 'db:8080'], depends_on: {db: {condition: service_started}}}
  app: {<<: *near, networks: [back], depends_on: {migrate: {condition: service_completed_successfully}}}
  other: {<<: *near, network_mode: bridge}
networks: {back: {internal: true}}";

#[tokio::test(flavor = "multi_thread")]
async fn services_reach_each_other_across_hosts_only_on_a_shared_network() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(2).on_hosts().start().await;
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    let host = |port| SocketAddr::new(fleet.address(Member::Agent(0)).parse().unwrap(), port);
    apply(&fleet, PROJECT, &["--wait"]).await.unwrap();
    assert_eq!(apply(&fleet, PROJECT, &[]).await.unwrap(), [""; 0]);
    let events = fleet.berth(&["service", "events", "shop-migrate"]).await.unwrap();
    assert_eq!(events.matches("has started").count(), 1, "{events}");

    let get = |from, to: &str| inside(&fleet, 0, from, &format!("timeout 3 wget -qO- {to}:8080"));
    for name in ["db", "main_db", "sql.example.test"] {
        assert!(get("app", name).unwrap().contains("revision=first"), "{name}");
    }
    inside(&fleet, 1, "main_db", "wget -qO- app:8080 db:8080").unwrap();
    let cached = inside(&fleet, 0, "app", "ping -c1 db | head -1 | tr '(' ')' | cut -d')' -f2").unwrap();
    assert!(get("other", &cached).is_err(), "it shares no network");
    let outside = format!("timeout 3 wget -qO- {}", host(8081));
    assert!(inside(&fleet, 1, "main_db", &outside).is_err(), "its network is internal");

    assert!(read(host(8081), "/", &mut None).unwrap().contains("revision=first"));
    assert!(TcpStream::connect(host(9004)).is_ok() && TcpStream::connect(host(8082)).is_err());
    let local = [
        "run",
        "--rm",
        "--network=host",
        "berth-shell:1",
        "wget",
        "-qO-",
        "127.0.0.1:8082",
        "127.0.0.1:8081",
    ];
    fleet.engine(0).docker(&local).unwrap();
    // The kernel's count of UDP packets to closed ports shows whether any arrived.
    let has_datagrams = || {
        ensure!(inside(&fleet, 1, "main_db", "awk '/^Udp: [0-9]/ {print $3}' /proc/net/snmp")? != "0");
        Ok(())
    };
    assert!(has_datagrams().is_err());
    UdpSocket::bind("0.0.0.0:0").unwrap().send_to(b"x", host(8053)).unwrap();
    until("the published UDP port delivers", SOON, async || has_datagrams()).await;

    // syslogd resolves the name once and keeps one UDP socket.
    inside(&fleet, 0, "app", "syslogd -R db:514; logger first").unwrap();
    apply(&fleet, &PROJECT.replace("first", "second"), &["--wait"]).await.unwrap();
    until("the cached address leads to the new task", SOON, async || {
        ensure!(get("app", &cached)?.contains("revision=second"));
        inside(&fleet, 0, "app", "logger second")?;
        has_datagrams()
    })
    .await;

    let failing = PROJECT.replace("[wget, -qO-, 'db:8080']", "['false']").replace("first", "second");
    let failure = apply(&fleet, &failing, &[]).await.unwrap_err().to_string();
    assert!(failure.contains("shop-migrate did not complete"), "{failure}");
    assert_eq!(apply(&fleet, &failing, &["--dry-run"]).await.unwrap(), ["~ service shop-migrate"]);
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_converges_after_drift_failures_and_removed_settings() {
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().start().await;
    let converge = async |text: &str| {
        let changed = apply(&fleet, text, &["--prune"]).await.unwrap();
        assert_eq!(apply(&fleet, text, &["--prune"]).await.unwrap(), [""; 0], "{text}");
        changed
    };
    let manifest = |image: &str, mut service: Value| {
        (service["serviceName"], service["taskDefinition"], service["desiredCount"]) =
            (json!("shop-web"), json!("shop-web"), json!(2));
        let container =
            json!({"name": "web", "image": image, "memory": 16, "portMappings": [{"containerPort": 80}]});
        json!({"services": [service], "taskDefinitions": [{"family": "shop-web", "containerDefinitions": [container]}]}).to_string()
    };
    let exposed = json!({"expose": {"port": 80, "at": 8000}});
    converge(&manifest("a", json!({"scaling": {"min": 3, "max": 5, "cpu": 60}}))).await;
    converge(&manifest("a", json!({"scaling": {"min": 3, "max": 5, "memory": 60}}))).await;
    converge(&manifest("a", exposed.clone())).await;
    assert!(fleet.berth(&["service", "scaling", "shop-web"]).await.is_err());
    // The service is rejected, so its revision is not registered either.
    apply(&fleet, &manifest("b", json!({"expose": {"port": 81, "at": 8000}})), &[]).await.unwrap_err();
    assert_eq!(
        converge(&manifest("b", exposed.clone())).await,
        ["~ task definition shop-web", "~ service shop-web"]
    );
    for drift in [&["service", "scale", "shop-web", "0"][..], &["load-balancer", "delete", "shop-web-8000"]] {
        fleet.berth(drift).await.unwrap();
        assert_eq!(converge(&manifest("b", exposed.clone())).await, ["~ service shop-web"]);
    }

    let compose = |keys: &str| format!("services: {{web: {{image: a, {keys}}}}}");
    let http = compose("ports: [{target: 80, published: 8000, app_protocol: http}]");
    converge(&http).await;
    let described = fleet.berth(&["service", "describe", "shop-web"]).await.unwrap();
    assert!(described.contains(" http://") && described.contains(":8000/\nImage:"), "{described}");
    fleet.berth(&["service", "update", "shop-web", "--strategy", "canary=30%/10m"]).await.unwrap();
    assert_eq!(converge(&http).await, [""; 0]);
    for (keys, balancers) in [
        ("network_mode: host", 0),
        ("ports: ['8000:80']", 1),
        ("ports: ['8000:81']", 1),
        ("ports: ['8000:81/udp']", 1),
        ("ports: ['127.0.0.1:8000:81']", 1),
        ("ports: ['8000-8009:8000-8009']", 6),
        ("ports: ['8009:80']", 1),
    ] {
        assert!(converge(&compose(keys)).await.contains(&"~ service shop-web".to_owned()), "{keys}");
        let all = fleet.berth_json(&["load-balancer", "list"]).await.unwrap();
        assert_eq!(all["LoadBalancers"].as_array().unwrap().len(), balancers, "{keys}");
    }
    let renamed = converge("services: {front: {image: a, ports: ['8009:80']}}").await;
    assert!(renamed.contains(&"- service shop-web".to_owned()), "{renamed:?}");
    fleet.finish().await;
}
