//! Tests of `berth apply` with a Copilot workspace: the deployed manifests must serve requests, resolve names and run a
//! job.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Result, ensure};
use berth_tests::harness::client::read;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_hosts;
use berth_tests::harness::wait::until;

use super::SOON;

const WEB: &str = "
name: web
type: Load Balanced Web Service
image: {location: 'berth-app:1', port: 8080}
http: {path: /, healthcheck: {path: healthz, interval: 5s, timeout: 2s}, deregistration_delay: 1s}
count: {range: 1-2, cpu_percentage: 99}
variables: {REVISION: base, API: 'http://api.${COPILOT_ENVIRONMENT_NAME}.${COPILOT_APPLICATION_NAME}.local:8080'}
environments:
  test: {variables: {REVISION: 1.10}}";
const API: &str = "
name: api
type: Backend Service
image: {location: 'berth-app:1', port: 8080}
secrets: {REVISION: /shop/revision}";
const JOB: &str = "
name: report
type: Scheduled Job
image: {location: 'berth-app:1'}
on: {schedule: none}
timeout: 10m
variables: {EXIT_CODE: 0}";

fn write(dir: &Path, path: &str, text: &str) {
    let path = dir.join(path);
    std::fs::create_dir_all(path.parent().expect("the file has a parent directory"))
        .expect("the directory is created");
    std::fs::write(path, text).expect("the file is written");
}

/// Runs `berth apply`, and returns the lines of the plan that change something.
async fn apply(fleet: &Fleet, dir: &Path) -> Result<Vec<String>> {
    let plan = fleet.berth(&["apply", "--prune", "-f", &dir.display().to_string()]).await?;
    Ok(plan.lines().filter(|line| !line.starts_with("= ")).map(str::to_owned).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workspace_is_deployed_changed_and_pruned() {
    if !require_hosts() {
        return;
    }
    let builder = Fleet::builder().controllers(1).agents(1).on_hosts();
    let fleet = builder.controller_flag("--task-healthy-after 1s").start().await;
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    let balancer = SocketAddr::new(fleet.address(Member::Agent(0)).parse().unwrap(), 80);
    let responds = async |path: &str, text: &str| {
        let claim = format!("{path} responds with {text}");
        until(&claim, SOON, async || {
            ensure!(read(balancer, path, &mut None)?.contains(text));
            Ok(())
        })
        .await;
    };
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("copilot");
    write(&dir, ".workspace", "application: shop");
    write(&dir, "environments/test/manifest.yml", "name: test\ntype: Environment");
    for (name, text) in [("web", WEB), ("api", API), ("report", JOB)] {
        write(&dir, &format!("{name}/manifest.yml"), text);
    }
    fleet.berth(&["parameter", "put", "/shop/revision", "secret"]).await.unwrap();

    let created =
        ["+ stack shop-test", "+ stack shop-test-api", "+ stack shop-test-report", "+ stack shop-test-web"];
    assert_eq!(apply(&fleet, &dir).await.unwrap(), created);
    responds("/", "revision=1.10").await;
    responds("/ask?at=API", "revision=secret").await;
    assert_eq!(apply(&fleet, &dir).await.unwrap(), [""; 0]);
    fleet.berth(&["schedule", "run", "shop-test-report"]).await.unwrap();
    until("the job has run", SOON, async || {
        let history = fleet.berth(&["schedule", "history", "shop-test-report"]).await?;
        ensure!(history.contains("SUCCEEDED"), "{history}");
        Ok(())
    })
    .await;

    write(&dir, "web/manifest.yml", &WEB.replace("1.10", "2"));
    std::fs::remove_dir_all(dir.join("report")).unwrap();
    assert_eq!(apply(&fleet, &dir).await.unwrap(), ["~ stack shop-test-web", "- stack shop-test-report"]);
    responds("/", "revision=2").await;
    assert!(fleet.berth(&["schedule", "run", "shop-test-report"]).await.is_err());

    let project = ["--cluster", "shop-test", "compose", "-p", "copilot/shop"];
    let history = fleet.berth(&[&project[..], &["history"]].concat()).await.unwrap();
    assert!(
        history.contains("variable REVISION of web changed") && history.contains("shop-test-report: removed"),
        "{history}"
    );
    fleet.berth(&[&project[..], &["rollback"]].concat()).await.unwrap();
    responds("/", "revision=1.10").await;
    fleet.berth(&["schedule", "run", "shop-test-report"]).await.unwrap();
    drop(proxy);
    fleet.finish().await;
}
