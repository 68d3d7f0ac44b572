//! The IAM API, and the roles of access keys.

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::{binary, require_aws_clients};

use super::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn boto3_manages_users_groups_and_policies() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    Clients::new(&python, &fleet).run("iam_entities.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_role_of_a_key_allows_its_commands_and_no_others() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = super::fleet().await;
    let dir = |file: &std::path::Path| file.parent().unwrap().display().to_string();
    let ports: Vec<String> = (0..7).map(|_| super::free_port()).collect();
    let clients = Clients::new(&python, &fleet)
        .with("BERTH_HOME", &dir(&fleet.ca_file()))
        .with("BERTH_BIN_DIR", &dir(&binary::path("berth").unwrap()))
        .with("PORTS", &ports.join(" "));
    clients.run("key_roles.py").await;
    fleet.finish().await;
}
