//! Tests of domains and their certificates, with Pebble and bind9. The steps are in `domains/scenarios.py`.

use std::path::Path;
use std::time::Duration;

use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::{require_aws_clients, require_go_program, require_hosts, require_named};

#[tokio::test(flavor = "multi_thread")]
async fn curl_verifies_a_domain_a_wildcard_and_their_renewals() {
    run("first_day").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn projects_share_the_ports_and_their_domains_follow_their_files() {
    run("projects").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_orders_name_their_cause_and_succeed_once_it_is_gone() {
    run("failures").await;
}

/// Runs a scenario on the host of the agent and the proxy, where it also starts the DNS and ACME servers.
async fn run(scenario: &str) {
    let (true, Some(python), Some(pebble), Some(named)) =
        (require_hosts(), require_aws_clients(), require_go_program("pebble"), require_named())
    else {
        return;
    };
    let dir = tempfile::tempdir().expect("the temporary directory is created");
    let flag = format!("--acme-dns-dir {}", dir.path().join("programs").display());
    let builder = Fleet::builder().controllers(1).agents(1).on_hosts().limit(Duration::from_secs(480));
    let mut fleet = builder.controller_flag(&flag).start().await;
    if scenario == "failures" {
        fleet.allow("cannot issue a certificate");
    }
    let proxy = fleet.start_proxy_on_host(0).await.expect("the proxy starts");
    let berth = fleet.berth_command(&[]).expect("the CLI is built");
    let (berth, key) = (berth.as_std(), fleet.admin_key());
    let mut line = vec!["env".to_owned()];
    line.extend(
        berth
            .get_envs()
            .map(|(name, value)| format!("{}={}", name.display(), value.unwrap_or_default().display())),
    );
    line.extend([
        format!("BERTH={}", berth.get_program().display()),
        format!("PEBBLE={}", pebble.display()),
        format!("NAMED={}", named.display()),
        format!("AWS_ENDPOINT_URL=http://{}", fleet.aws_address()),
        format!("AWS_ACCESS_KEY_ID={}", key.access_key_id),
        format!("AWS_SECRET_ACCESS_KEY={}", key.secret_access_key),
        python.display().to_string(),
        Path::new(env!("CARGO_MANIFEST_DIR")).join("e2e/domains/scenarios.py").display().to_string(),
        scenario.to_owned(),
        dir.path().display().to_string(),
        fleet.address(Member::Agent(0)),
    ]);
    let line: Vec<&str> = line.iter().map(String::as_str).collect();
    fleet.on_host(Member::Agent(0), &line).expect("the scenario passes");
    drop(proxy);
    fleet.finish().await;
}
