//! Tests of authorisation through boto3, the CLI and the console.

use berth_proto::DESCRIPTOR_SET;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::{require_aws_clients, require_hosts, require_session_plugin, require_shell_image};
use prost_reflect::DescriptorPool;

use crate::clients::Clients;

/// Returns test clients whose environment also lets them run `berth`.
fn clients(python: &std::path::Path, fleet: &Fleet) -> Clients {
    let berth = fleet.berth_command(&[]).expect("the CLI is built");
    let variable = |name: &str| {
        let found = berth.as_std().get_envs().find(|(one, _)| *one == name);
        found.and_then(|(_, value)| value?.to_str()).expect("the harness sets the variable").to_owned()
    };
    let endpoints: Vec<_> =
        (0..fleet.controllers()).map(|one| format!("http://{}", fleet.aws_address_of(one))).collect();
    Clients::new(python, fleet)
        .with("BERTH", berth.as_std().get_program().to_str().expect("the path is UTF-8"))
        .with("BERTH_HOME", &variable("BERTH_HOME"))
        .with("BERTH_ENDPOINTS", &variable("BERTH_ENDPOINTS"))
        .with("AWS_ENDPOINTS", &endpoints.join(" "))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_is_denied_over_the_aws_protocols_and_the_console() {
    let Some(python) = require_aws_clients() else { return };
    let mut paths = Vec::new();
    let pool = DescriptorPool::decode(DESCRIPTOR_SET).unwrap();
    for service in pool.services().filter(|service| service.package_name().starts_with("berth.")) {
        let callable = service.methods().filter(|method| !method.is_client_streaming());
        paths.extend(callable.map(|method| format!("{}/{}", service.full_name(), method.name())));
    }
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    clients(&python, &fleet).with("OPERATIONS", &paths.join(" ")).run("access_denied.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_get_what_their_policies_say_on_every_controller() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(3).agents(0).start().await;
    clients(&python, &fleet).run("access_sessions.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limited_keys_reach_neither_other_clusters_nor_the_host() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = super::fleet().await;
    clients(&python, &fleet).run("access_limits.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_teams_share_a_cluster() {
    let Some(python) = require_aws_clients().filter(|_| require_hosts() && require_shell_image()) else {
        return;
    };
    let Some(plugin) = require_session_plugin() else { return };
    // Use a separate host: the tasks call the task endpoint, and agents on one host would compete for its port.
    let fleet =
        Fleet::builder().controllers(1).agents(1).on_hosts().controller_flag("--task-healthy-after 1s");
    let mut fleet = fleet.start().await;
    fleet.allow("AccessDeniedException");
    clients(&python, &fleet).with("PLUGIN", plugin.to_str().unwrap()).run("access_teams.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deny_with_a_condition_holds_or_is_reported() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = super::fleet().await;
    clients(&python, &fleet).run("condition_keys.py").await;
    fleet.finish().await;
}
