//! Tests of CloudFormation's resource types against the real services that they call.

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::require_aws_clients;

use crate::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn every_type_is_created_updated_rolled_back_and_deleted() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).test_driver().start().await;
    Clients::new(&python, &fleet).run("stack_types.py").await;
    fleet.finish().await;
}
