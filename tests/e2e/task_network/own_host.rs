//! Tests of traffic that enters a task from its own host: that of the proxy, and that of host ports.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::client::read;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_hosts, require_shell_image};

use super::scripts::{CONNECT, LISTEN, LISTEN_UDP};
use super::{LATER, SOON, get};

const HOST: Member = Member::Agent(0);
const PROJECT: &str = "
services:
  app: {image: 'berth-app:1'}
  edge:
    image: berth-shell:1
    environment: {REVISION: first}
    x-berth: {release: ['true']}
    ports:
      - {target: 8080, published: 80, mode: host}
      - {target: 9999, published: 9999, mode: host}
      - {target: 9999, published: 53, protocol: udp, mode: host}";

async fn berth(fleet: &Fleet, line: &str) -> Result<String> {
    fleet.berth(&line.split(' ').collect::<Vec<_>>()).await
}

fn get_on_host(fleet: &Fleet, address: &str) -> Result<String> {
    fleet.on_host(HOST, &["curl", "--silent", "--fail", "--noproxy", "*", "--max-time", "2", address])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_group_keeps_out_the_local_proxy_until_the_events_cure_is_applied() {
    if !require_hosts() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    fleet.register_awsvpc("net", &[]).await.unwrap();
    berth(&fleet, "security-group create closed").await.unwrap();
    berth(&fleet, "service create web -t net --security-group closed --port 8080 --expose 8091")
        .await
        .unwrap();
    let (address, cure) = until("the task listens, and an event names its group", LATER, async || {
        let task = fleet.api().tasks(Some("web")).await?.pop().context("no task")?;
        get(&fleet, &task, "http://127.0.0.1:8080/")?;
        let events = fleet.api().service("web").await?.events;
        let event = events.iter().find(|it| it.message().contains(" closed) allows the health checks"));
        let (_, cure) = event.and_then(|it| it.message().split_once(": berth ")).context("no event")?;
        Ok((fleet.task_with_address(task.task_arn()).await?.1, cure.to_owned()))
    })
    .await;
    assert!(get_on_host(&fleet, &format!("{address}:8080")).is_err());
    assert!(get_on_host(&fleet, "127.0.0.1:8091").is_err());
    berth(&fleet, &cure).await.unwrap();
    until("the load balancer serves it", LATER, async || get_on_host(&fleet, "127.0.0.1:8091")).await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_port_keeps_the_clients_address_and_follows_a_deployment() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    let address = fleet.address(HOST);
    let at = |port| SocketAddr::new(address.parse().unwrap(), port);
    // One socket throughout, so that the second task gets the flow that the first one had.
    let client = UdpSocket::bind("0.0.0.0:0").unwrap();
    client.connect(at(53)).unwrap();
    client.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    let own = client.local_addr().unwrap().ip().to_string();
    for revision in ["first", "second"] {
        let (line, file) = (["apply", "-f", "-", "-p", "shop"], PROJECT.replace("first", revision));
        let output = fleet.berth_piped(&line, file.as_bytes()).await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let edge = until("another machine, the host and the task reach the port", LATER, async || {
            ensure!(read(at(80), "/", &mut None)?.contains(revision));
            let edge = fleet.running("shop-edge", 1).await?.remove(0);
            get_on_host(&fleet, "127.0.0.1")?;
            get_on_host(&fleet, &address)?;
            get(&fleet, &edge, &address)?;
            ensure!(get(&fleet, &edge, "http://169.254.170.2/v2/metadata")?.contains(edge.task_arn()));
            Ok(edge)
        })
        .await;
        assert_eq!(edge.containers[0].network_bindings.len(), 3);
        let seen = until("the task tells the client its address", LATER, async || {
            std::thread::scope(|scope| {
                scope.spawn(|| fleet.in_task(&edge, &["python3", "-c", LISTEN]));
                let server = scope.spawn(|| fleet.in_task(&edge, &["python3", "-c", LISTEN_UDP]));
                let tcp = std::process::Command::new("python3").args(["-c", CONNECT, &address]).output()?;
                ensure!(tcp.status.success());
                let mut reply = [0; 16];
                loop {
                    let is_last = server.is_finished();
                    if let Ok(length) = client.send(b"x").and_then(|_| client.recv(&mut reply)) {
                        return Ok([&tcp.stdout[..], &reply[..length]]
                            .map(|it| String::from_utf8_lossy(it).trim().to_owned()));
                    }
                    ensure!(!is_last, "no datagram came back");
                }
            })
        })
        .await;
        assert_eq!(seen, [own.as_str(); 2]);
    }
    // The application runs once the agent's probe has passed its security group, to the port of the image's EXPOSE.
    until("the application runs", SOON, async || fleet.running("shop-app", 1).await).await;
    assert!(berth(&fleet, "task-definition describe shop-app -o json").await.unwrap().contains("image-port"));
    assert!(!fleet.log(HOST).contains("not listening on its service ports"));
    berth(&fleet, "run shop-edge -- wget -qO- app:8080").await.unwrap();
    fleet.scale("shop-edge", 2).await.unwrap();
    until("placement knows that the port is taken", SOON, async || {
        let events = fleet.api().service("shop-edge").await?.events;
        ensure!(events.iter().any(|it| it.message().contains("already using a port")), "{events:?}");
        Ok(())
    })
    .await;
    fleet.finish().await;
}
