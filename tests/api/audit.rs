//! The audit trail, through boto3, the AWS CLI and `berth`.

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::{require_aws_clients, require_shell_image};

use crate::clients::Clients;

/// Returns test clients that can also run `berth` as the administrator.
pub(crate) fn clients(python: &std::path::Path, fleet: &Fleet) -> Clients {
    let command = fleet.berth_command(&[]).expect("the CLI is built");
    let command = command.as_std();
    let variable = |name: &str| {
        let value = command.get_envs().find(|(known, _)| *known == name).and_then(|(_, value)| value);
        value.and_then(|value| value.to_str()).expect("the harness sets the variable")
    };
    Clients::new(python, fleet)
        .with("BERTH", command.get_program().to_str().expect("the path is UTF-8"))
        .with("BERTH_HOME", variable("BERTH_HOME"))
        .with("BERTH_ENDPOINTS", variable("BERTH_ENDPOINTS"))
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_secret_reads_and_denials_are_recorded_without_secrets() {
    let Some(python) = require_aws_clients() else { return };
    if !require_shell_image() {
        return;
    }
    let fleet =
        Fleet::builder().controllers(1).agents(1).controller_flag("--regions eu-west-1").start().await;
    clients(&python, &fleet).run("audit.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suggested_policy_allows_exactly_the_calls_that_were_made() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().start().await;
    clients(&python, &fleet).run("suggest.py").await;
    fleet.finish().await;
}
