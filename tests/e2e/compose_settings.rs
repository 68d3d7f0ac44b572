//! The container settings of a Compose file, as seen from inside a task with its own network.

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_hosts, require_shell_image};

use super::LATER;

const FILE: &str = r"
name: shop
services:
  web:
    image: berth-shell:1
    entrypoint: []
    command: sleep 3600
    stop_signal: SIGKILL
    hostname: front
    domainname: shop.example
    extra_hosts: ['legacy:192.0.2.7']
    dns_search: corp.example
    dns_opt: ['timeout:3']
    sysctls: {net.core.somaxconn: 777}
    user: '1000'
    read_only: true
    secrets: [{source: password, uid: '1000', mode: 0400}]
    configs: [large, empty]
secrets: {password: {environment: SHOP_PASSWORD}}
configs: {large: {file: large.bin}, empty: {content: ''}}
";

#[tokio::test(flavor = "multi_thread")]
async fn names_secrets_and_configs_reach_the_container() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    let dir = tempfile::tempdir().expect("the temporary directory is created");
    let file = dir.path().join("compose.yaml");
    let large: Vec<u8> = (0..=255).cycle().take(100_000).collect();
    std::fs::write(&file, FILE).expect("the file is written");
    std::fs::write(dir.path().join(".env"), "SHOP_PASSWORD='pa$word-4711'").expect("the file is written");
    std::fs::write(dir.path().join("large.bin"), &large).expect("the file is written");
    fleet
        .berth(&["apply", "-f", file.to_str().expect("the path is UTF-8")])
        .await
        .expect("apply the Compose file");
    let task = until("the task runs", LATER, async || fleet.running("shop-web", 1).await).await.remove(0);
    let run = async |script| {
        let output = fleet
            .berth_output(&["exec", "--force", task.task_arn(), "--", "sh", "-c", script])
            .await
            .expect("the CLI runs");
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    };
    for (script, expected) in [
        ("hostname", "front"),
        ("hostname -f", "front.shop.example"),
        ("grep -c -e front -e '192.0.2.7.legacy' /etc/hosts", "2"),
        ("grep -c -e corp.example -e timeout:3 /etc/resolv.conf", "2"),
        ("cat /proc/sys/net/core/somaxconn", "777"),
        ("cat /run/secrets/password /empty", "pa$word-4711"),
        ("stat -c '%u %a' /run/secrets/password", "1000 400"),
    ] {
        assert_eq!(String::from_utf8_lossy(&run(script).await).trim(), expected, "{script}");
    }
    assert!(run("cat /large").await == large, "a binary file that spans several secrets is intact");
    fleet.finish().await;
}
