//! Tests of priorities, placement strategies and the warnings of dry runs.

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::{binary, require_aws_clients};

use super::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn every_client_sets_priorities_and_a_dry_run_says_what_would_stop() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(2).simulated();
    let fleet = fleet.controller_flag("--task-healthy-after 1s").start().await;
    let home = fleet.ca_file().parent().unwrap().display().to_string();
    let berth = binary::path("berth").unwrap().display().to_string();
    Clients::new(&python, &fleet).with("BERTH_HOME", &home).with("BERTH", &berth).run("priority.py").await;
    fleet.finish().await;
}
