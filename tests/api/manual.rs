//! The manual's examples work, and its generated references are current.

use std::path::Path;
use std::process::Command;

use berth_tests::harness::command::output;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::requirement::require_grpc_clients;
use berth_tests::harness::{binary, require_aws_clients, require_docker};

use super::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn the_api_examples_work() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).simulated();
    let fleet = fleet.controller_flag("--task-healthy-after 1s --regions eu-west-1").start().await;
    clients(&python, &fleet, "api").run("manual.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_load_balancer_examples_serve_requests() {
    let Some(python) = require_aws_clients().filter(|_| require_docker()) else { return };
    let fleet = Fleet::builder().controllers(1).agents(1).controller_flag("--task-healthy-after 1s");
    let fleet = fleet.start().await;
    let proxy = fleet.start_proxy("proxy").await.unwrap();
    clients(&python, &fleet, "traffic").run("manual.py").await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_grpc_examples_deploy_services() {
    let Some((python, grpcurl)) = require_grpc_clients() else { return };
    let fleet = super::fleet().await;
    let path = format!("{}:{}", std::env::var("PATH").unwrap(), grpcurl.parent().unwrap().display());
    let clients = clients(&python, &fleet, "grpc").with("PATH", &path);
    // Use the same Go flags as tools/go-program.sh, so that the standard library that it compiled is reused.
    clients.with("GOFLAGS", "'-gcflags=all=-N -l -dwarf=false'").run("manual.py").await;
    for service in ["from-grpcurl", "from-python", "from-go"] {
        fleet.running(service, 2).await.unwrap();
    }
    for ttl in ["0s", "301s"] {
        assert_eq!(fleet.berth_output(&["token", "--ttl", ttl]).await.unwrap().status.code(), Some(2));
    }
    fleet.finish().await;
}

#[test]
fn the_generated_references_are_current() {
    let Some(python) = require_aws_clients() else { return };
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/reference.py");
    let check = std::env::var_os("BERTH_UPDATE").is_none().then_some("--check");
    output(Command::new(python).arg(script).args(check).arg(binaries())).unwrap();
}

#[test]
fn the_limits_reference_evaluates_constants_and_rejects_unknown_expressions() {
    let Some(python) = require_aws_clients() else { return };
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/limits_reference.py");
    output(Command::new(python).args(["-m", "doctest"]).arg(script)).unwrap();
}

fn clients(python: &Path, fleet: &Fleet, suite: &str) -> Clients {
    let home = fleet.ca_file().parent().expect("the CA file has a parent directory").display().to_string();
    Clients::new(python, fleet)
        .with("SUITE", suite)
        .with("LISTENER_PORT", &super::free_port())
        .with("BERTH_HOME", &home)
        .with("BERTH_BIN_DIR", &binaries())
}

fn binaries() -> String {
    binary::path("berth")
        .expect("the CLI is built")
        .parent()
        .expect("the binary has a parent directory")
        .display()
        .to_string()
}
