//! Tests of who can reach tasks, and of the probes that notice when peers cannot.

use anyhow::{Result, ensure};
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_hosts;
use berth_tests::harness::wait::until;

use super::{LATER, SOON, start};

/// A shell script that adds a machine beside the host, with a route through it, and requests the URL `$0` from there.
/// It prints the HTTP status, which is 000 without a response.
const NEIGHBOUR: &str = "unshare --net sh -ec '
    ip link add eth0 type veth peer name beside netns 1
    nsenter --net=/proc/1/ns/net sh -ec \"ip address add 192.0.2.1/24 dev beside; ip link set beside up\"
    ip address add 192.0.2.2/24 dev eth0; ip link set eth0 up; ip route add default via 192.0.2.1
    curl --silent --noproxy \"*\" --max-time 2 --output /dev/null --write-out \"%{http_code}\" $0 || true
' $0";

fn expect_peers(fleet: &Fleet, agent: usize, text: &str) -> Result<()> {
    let peers = fleet.ops_response(Member::Agent(agent), "/peers")?;
    ensure!(peers.contains(text), "{peers}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn outsiders_do_not_reach_tasks_and_a_blocked_overlay_is_reported() {
    if !require_hosts() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(2).on_routed_hosts().start().await;
    let host = Member::Agent(0);
    until("the probes pass", SOON, async || expect_peers(&fleet, 0, r#""status":"ok""#)).await;
    let block = "add table ip cloud; add chain ip cloud closed { type filter hook input priority -50; }; \
                 add rule ip cloud closed udp dport 4789 drop";
    fleet.register_awsvpc("net", &[]).await.unwrap();
    let (_, address) = start(&fleet, 0, &[]).await;
    fleet.on_host(host, &["nft", block]).unwrap();

    let url = format!("http://{address}:8080/healthz");
    assert_eq!(fleet.on_host(host, &["sh", "-c", NEIGHBOUR, &url]).unwrap().trim(), "000");

    until("the host names the cure", LATER, async || {
        expect_peers(&fleet, 0, r#""fault":"The task network to "#)?;
        expect_peers(&fleet, 0, "allow UDP port 4789")
    })
    .await;
    fleet.on_host(host, &["nft", "delete table ip cloud"]).unwrap();
    until("the host recovers", SOON, async || expect_peers(&fleet, 0, r#""fault":null"#)).await;
    fleet.finish().await;
}
