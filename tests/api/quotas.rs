//! Tests of cluster quotas.

use berth_tests::harness::{binary, require_aws_clients};

use super::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_holds_under_concurrent_calls_and_is_explained() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = super::fleet().await;
    let home = fleet.ca_file().parent().unwrap().display().to_string();
    let berth = binary::path("berth").unwrap().display().to_string();
    Clients::new(&python, &fleet).with("BERTH_HOME", &home).with("BERTH", &berth).run("quotas.py").await;
    fleet.finish().await;
}
