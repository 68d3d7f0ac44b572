//! Tests with real software and default settings: `--wait` succeeds only once the application serves requests.

use std::net::SocketAddr;

use berth_tests::harness::client::read;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_hosts;
use berth_tests::harness::software::{NGINX, SHOP, require_software};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_ends_when_the_application_serves_requests() {
    if !require_hosts() || !require_software(&[NGINX, SHOP]) {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    fleet.load_images(&[NGINX, SHOP]).unwrap();
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    let berth = async |line: &str| fleet.berth_output(&line.split(' ').collect::<Vec<_>>()).await.unwrap();
    let succeeds = async |line: &str| {
        let output = berth(line).await;
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };

    let slow = async {
        let container =
            json!({"name": "web", "image": SHOP, "memory": 128, "portMappings": [{"containerPort": 8000}]});
        let file = fleet.scratch("slow.json");
        std::fs::write(&file, json!({"family": "slow", "containerDefinitions": [container]}).to_string())
            .unwrap();
        succeeds(&format!("td register -f {}", file.display())).await;
        succeeds("service create slow -t slow --port 8000 --expose 8000 --wait").await;
        let address: SocketAddr = format!("{}:8000", fleet.address(Member::Agent(0))).parse().unwrap();
        assert!(read(address, "/", &mut None).unwrap().contains("version"));
        let events = succeeds("service events slow").await;
        assert_eq!(events.matches("has started").count(), 1, "the first task had time to start: {events}");
    };
    let corrected = async {
        let wrong_port = berth(&format!("up site --image {NGINX} --port 81 --timeout 10s")).await;
        assert_eq!(wrong_port.status.code(), Some(4), "{wrong_port:?}");
        let url = succeeds("up site --port 80 --grace-period 300 --quiet").await;
        let curl =
            ["curl", "--silent", "--fail", "--noproxy", "*", "--connect-to", "::127.0.0.1:", url.trim()];
        assert!(fleet.on_host(Member::Agent(0), &curl).unwrap().contains("Welcome to nginx"));
        assert_eq!(fleet.api().service("site").await.unwrap().health_check_grace_period_seconds(), 300);
    };
    tokio::join!(slow, corrected);
    drop(proxy);
    fleet.finish().await;
}
