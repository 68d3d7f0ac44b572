//! Tests that apply real fault rules in a temporary network namespace. Latency and packet loss need netem, which some
//! kernels lack.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use tokio::net::TcpSocket;

use super::*;

const SOON: Duration = Duration::from_secs(1);

fn site(task: &str) -> FaultTarget {
    FaultTarget {
        table: format!("{TABLE_PREFIX}01234567-{task}"),
        interfaces: vec!["lo".to_owned()],
        ..FaultTarget::default()
    }
}

async fn send_request(kind: &str, step: &str, body: &str) -> Result<&'static str, FaultError> {
    let order = parse(kind, step, body.as_bytes()).expect("the fault request is valid");
    execute(site("aa"), order).await
}

/// Returns whether a TCP connection from address `from` to `to:port` succeeds.
async fn connects(from: [u8; 4], to: [u8; 4], port: u16) -> bool {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from((from, 0))).unwrap();
    match timeout(SOON, socket.connect(SocketAddr::from((to, port)))).await {
        Ok(connected) => {
            connected.expect("a blackhole drops packets instead of rejecting the connection");
            true
        }
        Err(_) => false,
    }
}

/// Reports a skipped test, unless the process runs as root.
fn skips_without_root() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        let mut skip = std::process::Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/skip.sh"));
        assert!(skip.arg("injecting network faults needs root").status().unwrap().success());
    }
    !is_root
}

/// Runs `work` in a new network namespace that has only a loopback interface. Skips it unless the process runs as root.
async fn in_new_namespace<F: Future<Output = ()>>(work: impl FnOnce() -> F + Send + 'static) {
    if skips_without_root() {
        return;
    }
    let work = || async {
        crate::program::run("ip", &["link", "set", "lo", "up"], "").await?;
        work().await;
        Ok(())
    };
    Namespace::New.run(work).await.expect("the network namespace can be set up");
}

#[tokio::test]
async fn a_blackhole_drops_all_but_exempt_traffic_until_it_is_stopped() {
    in_new_namespace(|| async {
        let (one, other) = (TcpListener::bind("0.0.0.0:0").unwrap(), TcpListener::bind("0.0.0.0:0").unwrap());
        let (port, open) = (one.local_addr().unwrap().port(), other.local_addr().unwrap().port());
        let (kind, near, far) = ("network-blackhole-port", [127, 0, 0, 1], [127, 0, 0, 2]);
        for (traffic, spared) in [("egress", (near, far)), ("ingress", (far, near))] {
            let body = format!(
                r#"{{"Port":{port},"Protocol":"tcp","TrafficType":"{traffic}","SourcesToFilter":["127.0.0.2"]}}"#
            );
            assert_eq!(send_request(kind, "status", &body).await, Ok("not-running"));
            assert_eq!(send_request(kind, "stop", &body).await, Ok("stopped"), "what never ran");
            assert!(connects(near, near, port).await);
            for _ in 0..2 {
                assert_eq!(send_request(kind, "start", &body).await, Ok("running"));
            }
            assert_eq!(send_request(kind, "status", &body).await, Ok("running"));
            assert!(!connects(near, near, port).await, "{traffic}");
            assert!(connects(near, near, open).await, "{traffic}");
            assert!(connects(spared.0, spared.1, port).await, "{traffic}");
            assert!(!connects(spared.1, spared.0, port).await, "{traffic}");
            assert_eq!(send_request(kind, "stop", &body).await, Ok("stopped"));
            assert!(connects(near, near, port).await);
        }
        assert_eq!(kernel::observe().await.unwrap(), Observed::default());
    })
    .await;
}

#[tokio::test]
async fn sweep_removes_a_stopped_tasks_faults_and_keeps_the_others() {
    in_new_namespace(|| async {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(SOON)).unwrap();
        let port = socket.local_addr().unwrap().port();
        let arrives = || {
            // Ignore the error: sending fails locally when an egress blackhole drops the packet.
            let _ = UdpSocket::bind("127.0.0.1:0").unwrap().send_to(b"x", ("127.0.0.1", port));
            socket.recv(&mut [0]).is_ok()
        };
        let begin = async |task: &str, traffic: &str| {
            let body = format!(r#"{{"Port":{port},"Protocol":"udp","TrafficType":"{traffic}"}}"#);
            let order = parse("network-blackhole-port", "start", body.as_bytes()).unwrap();
            assert_eq!(execute(site(task), order).await, Ok("running"));
        };
        assert!(arrives());
        begin("aa", "ingress").await;
        begin("bb", "egress").await;
        assert!(!arrives());
        for (left, is_open) in [("bb", false), ("", true)] {
            let observed = kernel::observe().await.unwrap();
            let is_wanted = |table: &str| table.ends_with(&format!("-{left}")) && !left.is_empty();
            kernel::apply(&rules::sweep(&observed, is_wanted)).await.unwrap();
            assert_eq!(arrives(), is_open, "{left}");
        }
        assert_eq!(kernel::observe().await.unwrap(), Observed::default());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_sweep_is_retried_until_no_fault_is_left() {
    let mut results = vec![Ok(true), Err("nft failed".to_owned()), Ok(true), Ok(false), Ok(true)].into_iter();
    let (begun, token) = (Notify::new(), CancellationToken::new());
    let sweeps = sweep_until_shutdown(|| std::future::ready(results.next().unwrap()), &begun, &token);
    assert!(timeout(FAULT_RETRY * 10, sweeps).await.is_err(), "it runs until shutdown");
    assert_eq!(results.len(), 1, "it rests after the sweep that found nothing");
}

#[tokio::test]
async fn a_partly_applied_fault_is_rolled_back() {
    in_new_namespace(|| async {
        let fault = parse(
            "network-latency",
            "start",
            br#"{"DelayMilliseconds":1,"JitterMilliseconds":0,"Sources":["127.0.0.1"]}"#,
        );
        let Ok(FaultRequest::Start(fault)) = fault else { panic!("{fault:?}") };
        let nowhere = FaultTarget { interfaces: vec!["nowhere".to_owned()], ..site("aa") };
        let error = begin(&fault, &nowhere, &Observed::default()).await.unwrap_err();
        assert!(error.contains("nowhere"), "{error}");
        assert_eq!(kernel::observe().await.unwrap(), Observed::default());
    })
    .await;
}

#[tokio::test]
async fn latency_and_packet_loss_work_on_hosts_that_support_them() {
    if skips_without_root() {
        return;
    }
    if let Err(missing) = check().await {
        assert!(missing.contains("tc -batch"), "rules are no problem anywhere: {missing}");
        return;
    }
    in_new_namespace(|| async {
        let server = TcpListener::bind("0.0.0.0:0").unwrap();
        let (port, near) = (server.local_addr().unwrap().port(), [127, 0, 0, 1]);
        let late = r#"{"DelayMilliseconds":3000,"JitterMilliseconds":0,"Sources":["127.0.0.1"]}"#;
        let lost = r#"{"LossPercent":100,"Sources":["127.0.0.0/8"],"SourcesToFilter":["127.0.0.9"]}"#;
        for (kind, body, other, running) in [
            ("network-latency", late, "network-packet-loss", "latency"),
            ("network-packet-loss", lost, "network-latency", "packet loss"),
        ] {
            assert!(connects(near, near, port).await);
            assert_eq!(send_request(kind, "start", body).await, Ok("running"));
            assert!(!connects(near, near, port).await, "{kind}");
            assert_eq!(send_request(kind, "status", "").await, Ok("running"));
            for again in [late, lost] {
                let requested = if again == late { "network-latency" } else { "network-packet-loss" };
                assert_eq!(send_request(requested, "start", again).await, Err(FaultError::Running(running)));
            }
            assert_eq!(send_request(other, "status", "").await, Ok("not-running"));
            assert_eq!(send_request(other, "stop", "").await, Ok("stopped"));
            assert!(!connects(near, near, port).await, "the other one was told to stop");
            assert_eq!(send_request(kind, "stop", "").await, Ok("stopped"));
        }
        assert!(connects(near, near, port).await);
        assert_eq!(kernel::observe().await.unwrap(), Observed::default());
    })
    .await;
}
