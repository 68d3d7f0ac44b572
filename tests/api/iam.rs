//! The IAM API, and the roles of access keys.

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::require_aws_clients;

use super::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn boto3_manages_users_groups_and_policies() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    Clients::new(&python, &fleet).run("iam_entities.py").await;
    fleet.finish().await;
}
