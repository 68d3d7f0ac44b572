//! Tests of the AWS-compatible API with unmodified boto3 and AWS CLI clients.
//!
//! The checks are scripts in `clients/`, written in the client's own language, that exit with 0 or print what is wrong.
//! Agents are simulated: behaviour inside containers is covered by the end-to-end tests.
#![forbid(unsafe_code)]

mod access;
mod acme;
mod apply;
mod audit;
mod autoscaling;
mod balancers;
mod clients;
mod coverage;
mod errors;
mod events;
mod federation;
mod guardduty;
mod iam;
mod library;
mod limits;
mod manual;
mod network;
mod notifications;
mod outbound;
mod priority;
mod quotas;
mod regions;
mod registry;
mod s3;
mod schedules;
mod sdk;
mod secrets;
mod stack_types;
mod stacks;
mod status;
mod terraform;
mod traces;
mod transactions;

use std::time::Duration;

use berth_process::tls;
use berth_tests::harness::daemon::Namespaces;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{
    require_aws_clients, require_docker, require_go_program, require_hosts, require_shell_image,
};

use clients::Clients;

/// Starts one controller and simulated agents, which run no containers.
async fn fleet() -> Fleet {
    Fleet::builder().controllers(1).simulated().controller_flag("--task-healthy-after 1s").start().await
}

/// Runs one script of `clients/` against a new fleet.
async fn run(program: &str) {
    let Some(python) = require_aws_clients() else { return };
    let mut fleet = fleet().await;
    let berth = berth_tests::harness::binary::path("berth").expect("berth is built").display().to_string();
    Clients::new(&python, &fleet).with("BERTH", &berth).run(program).await;
    fleet.allow("a request would fail on AWS");
    fleet.finish().await;
}

/// Runs one script of `clients/` against a new fleet whose agent runs real containers.
async fn run_with_containers(program: &str) {
    let Some(python) = require_aws_clients() else { return };
    if !require_docker() {
        return;
    }
    let fleet =
        Fleet::builder().controllers(1).agents(1).controller_flag("--task-healthy-after 1s").start().await;
    Clients::new(&python, &fleet).run(program).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn boto3_manages_the_lifecycle_of_a_service() {
    run("life.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn boto3_manages_the_lifecycle_of_a_service_with_real_containers() {
    run_with_containers("life.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn boto3_stores_secrets_that_only_containers_see() {
    let Some(python) = require_aws_clients() else { return };
    if !require_docker() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(1).start().await;
    Clients::new(&python, &fleet).run("parameters.py").await;
    assert_eq!(fleet.files_with("s3cret"), Vec::<std::path::PathBuf>::new(), "a value in the clear");
    // A restarted controller can decrypt the secrets on its disk.
    fleet.kill(Member::Controller(0));
    fleet.start(Member::Controller(0)).await;
    until("the value is there", Duration::from_secs(60), async || {
        let reported = fleet.berth(&["secret", "get", "prod/db"]).await?;
        anyhow::ensure!(reported.contains("s3cret-two"), "{reported}");
        Ok(())
    })
    .await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn real_world_task_definitions_run_and_stop() {
    let Some(python) = require_aws_clients() else { return };
    if !require_hosts() || !require_shell_image() {
        return;
    }
    // Use a separate host: the task definitions need host ports, and some need their own IP addresses.
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    Clients::new(&python, &fleet).run_within("corpus.py", Duration::from_secs(600)).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_runs_in_the_subnet_and_the_group_that_ec2_describes() {
    let Some(python) = require_aws_clients() else { return };
    if !require_hosts() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(2).on_hosts().start().await;
    Clients::new(&python, &fleet).run("networks.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vpc_and_its_resources_are_created_changed_and_deleted() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().start().await;
    Clients::new(&python, &fleet).run("vpcs.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_aws_cli_alone_manages_a_fargate_service_on_three_hosts() {
    let Some(python) = require_aws_clients() else { return };
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(3).on_hosts().start().await;
    Clients::new(&python, &fleet).run("fargate.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_are_stored_and_assumed_and_registry_login_works() {
    let Some(python) = require_aws_clients() else { return };
    let registry = "--registry https://registry.example.org --registry-secret registry";
    let fleet = Fleet::builder().controllers(1).agents(0).controller_flag(registry).start().await;
    Clients::new(&python, &fleet).run("identities.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn load_balancers_are_created_before_their_service_and_outlive_it() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(2).simulated().start().await;
    Clients::new(&python, &fleet).run("balancers.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_are_created_before_their_service_and_deleted_right_after_it() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(2).simulated().start().await;
    Clients::new(&python, &fleet).run("names.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn codedeploy_and_aws_ecs_deploy_roll_out_a_new_version() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().start().await;
    Clients::new(&python, &fleet).run("codedeploy.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scaling_resources_read_back_unchanged_and_scale_a_service() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().start().await;
    Clients::new(&python, &fleet).run("autoscaling.py").await;
    Clients::new(&python, &fleet).run("cloudwatch.py").await;
    Clients::new(&python, &fleet).run("remote_write.py").await;
    Clients::new(&python, &fleet).run("deployment_alarm.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_follow_listener_rules_and_clients_are_sticky() {
    let (Some(python), Some(h2spec)) = (require_aws_clients(), require_go_program("h2spec")) else { return };
    let authority = tls::CertificateAuthority::generate("shop").expect("the CA is generated");
    let names = ["shop.example", "127.0.0.1"].map(str::to_owned);
    let certificate = authority.issue(&names).expect("the CA issues a certificate");
    let dir = tempfile::tempdir().expect("the temporary directory is created");
    let trusted = dir.path().join("ca.pem");
    std::fs::write(&trusted, &authority.certificate_pem).expect("the file is written");
    let fleet = Fleet::builder().controllers(1).agents(0);
    let fleet = fleet.controller_flag("--traffic-addresses 127.1.0.0/24");
    let fleet = fleet.controller_flag(&format!("--webhook-ca {}", trusted.display())).start().await;
    let proxy = fleet.start_supervised_proxy("proxy").await.expect("the proxy starts");
    let clients = Clients::new(&python, &fleet)
        .with("LISTENER_PORT", &free_port())
        .with("H2SPEC", &h2spec.display().to_string())
        .with("KEEPER", &proxy.pid().expect("the proxy is running").to_string())
        .with("TLS_PORT", &free_port())
        .with("TCP_PORT", &free_port())
        .with("UDP_PORT", &free_port())
        .with("AUTHORITY", &authority.certificate_pem)
        .with("CERTIFICATE", &certificate.certificate_pem)
        .with("PRIVATE_KEY", &certificate.key_pem);
    clients.run("traffic.py").await;
    drop(proxy);
    fleet.finish().await;
}

fn free_port() -> String {
    berth_tests::harness::port::reserve().expect("a port is free").to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn acme_certificates_are_issued_to_the_owner_of_a_host_name() {
    let (Some(python), Some(pebble)) = (require_aws_clients(), require_go_program("pebble")) else { return };
    let (directory, http, names) = (free_port(), free_port(), free_port());
    let authority = tls::CertificateAuthority::generate("acme").expect("the CA is generated");
    let certificate = authority.issue(&["127.0.0.1".to_owned()]).expect("the CA issues a certificate");
    let dir = tempfile::tempdir().expect("the temporary directory is created");
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("the file is written");
        path.display().to_string()
    };
    let settings = serde_json::json!({ "pebble": {
        "listenAddress": format!("127.0.0.1:{directory}"),
        "managementListenAddress": format!("127.0.0.1:{}", free_port()),
        "certificate": write("certificate", &certificate.certificate_pem),
        "privateKey": write("key", &certificate.key_pem),
        "httpPort": http.parse::<u16>().expect("the port is a number"),
        "tlsPort": 5001,
    }});
    let log = std::fs::File::create(dir.path().join("log")).expect("the log file is created");
    let mut server = Namespaces::Current
        .command()
        .arg(pebble)
        .args(["-config", &write("settings", &settings.to_string())])
        .args(["-dnsserver", &format!("127.0.0.1:{names}")])
        // Skip Pebble's artificial delays. Validation stays as strict as that of a real ACME server.
        .env("PEBBLE_VA_NOSLEEP", "1")
        .stderr(log.try_clone().expect("the file handle is cloned"))
        .stdout(log)
        .spawn()
        .expect("Pebble starts");
    // Wait for Pebble, which generates keys before it listens: a failed order is retried only after a minute.
    until("Pebble listens", Duration::from_secs(60), async || {
        Ok(std::net::TcpStream::connect(format!("127.0.0.1:{directory}")).map(drop)?)
    })
    .await;
    let fleet = Fleet::builder().controllers(1).agents(0);
    let fleet = fleet.controller_flag(&format!("--acme-directory https://127.0.0.1:{directory}/dir"));
    let fleet = fleet.controller_flag(&format!("--webhook-ca {}", write("ca", &authority.certificate_pem)));
    let mut fleet = fleet.start().await;
    // Pebble rejects one nonce in twenty. After several in a row, the controller starts the order again.
    fleet.allow("badNonce");
    let proxy = fleet.start_proxy("proxy").await.expect("the proxy starts");
    let clients = Clients::new(&python, &fleet).with("NAMES_PORT", &names).with("HTTP_PORT", &http);
    clients.with("TLS_PORT", &free_port()).run("certificates.py").await;
    server.kill().and_then(|()| server.wait()).expect("Pebble stops");
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_are_stored_and_read_by_cloudwatch_clients() {
    run_with_containers("logs.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn boto3_acts_for_a_task_in_its_own_cluster() {
    let Some(python) = require_aws_clients().filter(|_| require_hosts()) else { return };
    // Use a separate host: the task calls the task endpoint, and agents on one host would compete for its port.
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    Clients::new(&python, &fleet).with("TASK_HOST", &fleet.address(Member::Agent(0))).run("inside.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn badly_signed_requests_reach_no_handler() {
    run("signatures.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn over_tls_clients_trust_the_installations_own_ca() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).controller_flag("--aws-tls").start().await;
    Clients::over_tls(&python, &fleet).run("tls.py").await;
    Clients::over_tls(&python, &fleet).run("s3_signature_keys.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_aws_cli_behaves_as_documented() {
    run("cli.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn implicit_aws_behaviour_that_tools_rely_on_holds() {
    run("fidelity.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn definitions_that_people_deploy_to_ecs_survive_a_round_trip() {
    run("definitions.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_contain_the_fields_of_the_aws_examples() {
    run("examples.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ecs_deploy_deploys_scales_and_runs() {
    run("deploy_tool.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn boto3_deploys_and_rolls_back_a_managed_daemon() {
    run("daemons.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paginated_lists_are_complete() {
    run("pages.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_responds_as_in_its_golden_file() {
    run("operations.py").await;
}
