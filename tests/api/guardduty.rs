//! GuardDuty's API, its events and its CloudFormation types.

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::{binary, require_aws_clients};

use crate::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn findings_and_gaps_reach_rules_unless_a_filter_archives_them() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().start().await;
    let clients = Clients::new(&python, &fleet)
        .with("BERTH", &binary::path("berth").unwrap().display().to_string())
        .with("BERTH_ENDPOINTS", fleet.controller_address(0))
        .with("BERTH_HOME", &fleet.scratch("identity").display().to_string());
    clients.run("guardduty.py").await;
    fleet.finish().await;
}
