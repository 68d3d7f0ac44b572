//! Tests of load balancers: a service keeps one address, and no request fails while its tasks change.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_proto::ecs::v1::ContainerInstanceStatus;
use berth_proto::elb::v2 as elb;
use berth_tests::harness::client::Client;
use berth_tests::harness::daemon::Daemon;
use berth_tests::harness::fleet::{Fleet, Member, NETWORK};
use berth_tests::harness::wait::until;
use berth_tests::harness::{http, port, require_docker, require_hosts};

use super::{LATER, SOON};

/// Starts an HTTP server on the test machine that responds to every request with 200. Returns its port.
fn serve() -> Result<u16> {
    let listener = TcpListener::bind("0.0.0.0:0")?;
    let port = listener.local_addr()?.port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = [0; 1_000];
            if stream.read(&mut request).is_ok_and(|length| length > 0) {
                let _ =
                    stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
            }
        }
    });
    Ok(port)
}

fn ensure_responds(address: SocketAddr) -> Result<()> {
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_millis(100))?;
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.1 200"), "{response}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_virtual_ip_fails_over_when_its_host_is_lost() {
    if !require_hosts() {
        return;
    }
    let pool = format!("--traffic-addresses {NETWORK}.200/31");
    let fleet = Fleet::builder().controllers(1).agents(2).on_hosts().simulated().controller_flag(&pool);
    let mut fleet = fleet.start().await;
    let proxies = [
        fleet.start_proxy_on_host(0).await.expect("the proxy starts"),
        fleet.start_proxy_on_host(1).await.expect("the proxy starts"),
    ];
    let (port, group) = fleet.create_balancer_for("shop", "ip").await.expect("the load balancer is created");
    let address = fleet.balancer_address("shop").await.expect("the load balancer has a virtual IP");
    let [first, second, third, _] = address.octets();
    let here = format!("{first}.{second}.{third}.1");
    fleet
        .register_target(&group, &here, serve().expect("the server starts"))
        .await
        .expect("the target is registered");
    let at = SocketAddr::from((address, port));
    until("it answers at its address", SOON, async || ensure_responds(at)).await;
    let has_it = |proxy: &Daemon| proxy.log().contains("acquired a virtual IP");
    let holder = proxies.iter().position(has_it).expect("one proxy holds the virtual IP");
    assert!(!has_it(&proxies[1 - holder]), "only one of them has it");
    fleet.allow_disturbance();
    fleet.power_off(Member::Agent(holder));
    until("it answers elsewhere", SOON, async || ensure_responds(at)).await;
    assert!(has_it(&proxies[1 - holder]), "{}", proxies[1 - holder].log_tail());
    drop(proxies);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_virtual_ip_fails_over_without_controllers_and_ends_with_one_holder() {
    if !require_hosts() {
        return;
    }
    let pool = format!("--traffic-addresses {NETWORK}.200/31");
    let fleet = Fleet::builder().controllers(1).agents(3).on_hosts().simulated().controller_flag(&pool);
    let mut fleet = fleet.start().await;
    let (port, _) = fleet.create_balancer_for("shop", "ip").await.expect("the load balancer is created");
    let address =
        fleet.balancer_address("shop").await.expect("the load balancer has a virtual IP").to_string();
    let mut proxies = Vec::new();
    for host in 0..3 {
        proxies.push(fleet.start_proxy_on_host(host).await.expect("the proxy starts"));
        until("the proxy listens", SOON, async || {
            let sockets = fleet.on_host(Member::Agent(host), &["ss", "-ltn"])?;
            ensure!(sockets.contains(&format!(":{port} ")), "{sockets}");
            Ok(())
        })
        .await;
    }
    let only_holder = |fleet: &Fleet, except: Option<usize>| -> Result<usize> {
        let has_it = |host| {
            fleet
                .on_host(Member::Agent(host), &["ip", "address"])
                .expect("ip lists the addresses")
                .contains(&address)
        };
        let holders: Vec<usize> = (0..3).filter(|host| Some(*host) != except && has_it(*host)).collect();
        ensure!(holders.len() == 1, "held by {holders:?}");
        Ok(holders[0])
    };
    let first = until("one host has the address", SOON, async || only_holder(&fleet, None)).await;
    fleet.allow_disturbance();
    fleet.kill(Member::Controller(0));
    fleet.partition(Member::Agent(first));
    until("another host takes it over", LATER, async || only_holder(&fleet, Some(first))).await;
    fleet.heal(Member::Agent(first));
    until("one of the two releases it", SOON, async || only_holder(&fleet, None)).await;
    fleet.start(Member::Controller(0)).await;
    drop(proxies);
    fleet.finish().await;
}

/// A Python script that claims a virtual IP with a gratuitous ARP packet, as a proxy with the highest possible state
/// revision would.
const CLAIM: &str = "
import socket, sys
link = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
link.bind(('eth0', 0))
own, address = link.getsockname()[4], socket.inet_aton(sys.argv[1])
arp = bytes.fromhex('0806 0001 0800 0604 0001') + own + address + bytes(6) + address
link.send(bytes([255] * 6) + own + arp + b'berth1' + bytes([255] * 8))
";

#[tokio::test(flavor = "multi_thread")]
async fn a_virtual_ip_is_removed_when_a_later_holder_claims_it() {
    if !require_hosts() {
        return;
    }
    let pool = format!("--traffic-addresses {NETWORK}.200/31");
    let fleet = Fleet::builder().controllers(1).agents(2).on_hosts().simulated().controller_flag(&pool);
    let fleet = fleet.start().await;
    let proxy = fleet.start_proxy_on_host(0).await.expect("the proxy starts");
    fleet.create_balancer_for("shop", "ip").await.expect("the load balancer is created");
    let address =
        fleet.balancer_address("shop").await.expect("the load balancer has a virtual IP").to_string();
    let has_it = || {
        fleet
            .on_host(Member::Agent(0), &["ip", "address"])
            .expect("ip lists the addresses")
            .contains(&address)
    };
    let logged = |text: &str| {
        ensure!(proxy.log().contains(text), "{}", proxy.log_tail());
        Ok(())
    };
    until("the proxy acquires the address", SOON, async || logged("acquired a virtual IP")).await;
    assert!(has_it());
    fleet.on_host(Member::Agent(1), &["python3", "-c", CLAIM, &address]).expect("the ARP claim is sent");
    until("the proxy releases it", SOON, async || logged("no longer holding")).await;
    assert!(!has_it(), "it is removed without waiting for its lifetime to end");
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_during_deployments_a_drain_and_a_leader_failover() {
    if !require_docker() {
        return;
    }
    let mut fleet = Fleet::builder().agents(2).shipped_timings().start().await;
    let proxy = fleet.start_proxy("proxy").await.expect("the proxy starts");
    fleet.register("shop", "1", &[("REVISION", "0")]).await.expect("the task definition is registered");
    let (at, calls) =
        fleet.expose_service("shop", 1).await.expect("the service responds through its load balancer");
    let clients = Client::of_each_kind(at, &calls);
    for revision in ["1", "2", "3"] {
        fleet
            .register("shop", "2", &[("REVISION", revision)])
            .await
            .expect("the task definition is registered");
        fleet.deploy_newest("shop").await.expect("the service is updated");
        if revision == "2" {
            let leader = fleet.leader().await;
            fleet.allow_disturbance();
            fleet.kill(Member::Controller(leader));
        }
        until("the new revision alone is there", LATER, async || {
            let tasks = fleet.running("shop", 1).await?;
            let reported = fleet.target_states(&calls.group).await?;
            ensure!(reported == ["healthy"], "{reported:?}");
            let endpoint = fleet.endpoint(&tasks[0])?;
            let text = berth_tests::harness::http::get(endpoint, "/").await?;
            ensure!(text.contains(&format!("revision={revision}\n")), "{text}");
            Ok(())
        })
        .await;
    }
    let task = fleet.running("shop", 1).await.expect("one task is running").remove(0);
    let host = fleet.agent_of(&task).expect("the task is on a known host");
    fleet
        .set_instance_status(host, ContainerInstanceStatus::Draining)
        .await
        .expect("the instance is set to DRAINING");
    until("another host has it", LATER, async || {
        let task = fleet.running("shop", 1).await?.remove(0);
        ensure!(fleet.agent_of(&task)? != host, "it is where it was");
        Ok(())
    })
    .await;
    for client in clients {
        let seen = client.finish();
        assert!(seen.failures.is_empty() && seen.successes > 20, "{seen:?}\n{}", proxy.log_tail());
    }
    drop(proxy);
    fleet.finish().await;
}

fn page(text: &str) -> Vec<elb::Action> {
    let (status_code, message_body) = (Some("200".to_owned()), Some(text.to_owned()));
    let fixed_response_config =
        Some(elb::FixedResponseConfig { status_code, message_body, content_type: None });
    vec![elb::Action {
        r#type: Some("fixed-response".to_owned()),
        fixed_response_config,
        ..Default::default()
    }]
}

/// Creates a load balancer whose routes take 1.4 MiB, because each of its 16 addresses gets a copy of every rule.
/// Returns its listener's ARN and port.
async fn large_balancer(fleet: &Fleet, name: &str) -> Result<(Option<String>, u16)> {
    let (mut api, port) = (fleet.api(), port::reserve()?);
    let host_addresses = (1..=16).map(|last| format!("127.0.0.{last}")).collect();
    let request =
        elb::CreateLoadBalancerRequest { name: Some(name.to_owned()), host_addresses, ..Default::default() };
    let mut made = api.load_balancers.create_load_balancer(request).await?.into_inner();
    let request = elb::CreateListenerRequest {
        load_balancer_arn: made.load_balancers.remove(0).load_balancer_arn,
        protocol: Some("HTTP".to_owned()),
        port: Some(port.into()),
        default_actions: page("old"),
        ..Default::default()
    };
    let listener_arn =
        api.listeners.create_listener(request).await?.into_inner().listeners.remove(0).listener_arn;
    for priority in 1..=90 {
        let methods = Some(elb::ValuesConfig { values: vec!["PUT".to_owned()] });
        let field = Some("http-request-method".to_owned());
        let request = elb::CreateRuleRequest {
            listener_arn: listener_arn.clone(),
            conditions: vec![elb::RuleCondition {
                field,
                http_request_method_config: methods,
                ..Default::default()
            }],
            priority: Some(priority),
            actions: page(&"x".repeat(1_000)),
            ..Default::default()
        };
        api.rules.create_rule(request).await?;
    }
    Ok((listener_arn, port))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_routing_table_over_four_mebibytes_is_served_and_updated() {
    let fleet = Fleet::builder().controllers(1).agents(0).simulated().start().await;
    let [first, second, third] = ["a", "b", "c"].map(|name| Box::pin(large_balancer(&fleet, name)));
    let ((listener_arn, port), ..) =
        tokio::try_join!(first, second, third).expect("the load balancers are created");
    let proxy = fleet.start_proxy("proxy").await.expect("the proxy starts");
    let serves = async |text: &str| {
        let body = http::get(SocketAddr::from(([127, 0, 0, 1], port)), "/").await?;
        ensure!(body == text, "{body}");
        Ok(())
    };
    until("it serves the table", SOON, async || serves("old").await).await;
    let request =
        elb::ModifyListenerRequest { listener_arn, default_actions: page("new"), ..Default::default() };
    fleet.api().listeners.modify_listener(request).await.expect("the listener is modified");
    until("it serves the change", SOON, async || serves("new").await).await;
    let cached = std::fs::metadata(fleet.scratch("proxy").join("data/routes"))
        .expect("the proxy has cached its routes")
        .len();
    assert!(cached > 4 << 20, "{cached}");
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_internal_load_balancer_serves_hosts_but_not_the_internet() {
    if !require_hosts() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().simulated();
    let fleet = fleet.agent_flag("--attribute berth.public-addresses=192.0.2.1").start().await;
    let proxy = fleet.start_proxy_on_host(0).await.expect("the proxy starts");
    let request = elb::CreateLoadBalancerRequest {
        name: Some("admin".to_owned()),
        scheme: Some("internal".to_owned()),
        ..Default::default()
    };
    let made = fleet.api().load_balancers.create_load_balancer(request).await.unwrap().into_inner();
    let forward = elb::Action {
        r#type: Some("forward".to_owned()),
        target_group_arn: Some(fleet.create_target_group("admin", "ip").await.unwrap()),
        ..Default::default()
    };
    let request = elb::CreateListenerRequest {
        load_balancer_arn: made.load_balancers[0].load_balancer_arn.clone(),
        protocol: Some("HTTP".to_owned()),
        port: Some(8_099),
        default_actions: vec![forward],
        ..Default::default()
    };
    fleet.api().listeners.create_listener(request).await.unwrap();
    // The clients' addresses exist only in the host's namespace. Any response, also a 503, means that one was admitted.
    let get_from = |client: &str| {
        fleet.on_host(Member::Agent(0), &["ip", "address", "replace", client, "dev", "lo"]).unwrap();
        fleet.on_host(
            Member::Agent(0),
            &["curl", "-sS", "--noproxy", "*", "--interface", client, "127.0.0.1:8099"],
        )
    };
    until("a private client is served", SOON, async || get_from("192.168.77.1")).await;
    get_from("192.0.2.1").expect("the host's public address is served");
    get_from("192.0.2.2").expect_err("another public address is refused");
    drop(proxy);
    fleet.finish().await;
}
