//! EventBridge Scheduler, scheduled rules and `berth schedule`.

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::{binary, require_aws_clients};

use crate::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn each_fire_time_has_a_run_or_a_reason() {
    let Some(python) = require_aws_clients() else { return };
    let zones = tempfile::tempdir().unwrap();
    std::fs::create_dir(zones.path().join("Europe")).unwrap();
    std::fs::copy("/usr/share/zoneinfo/Asia/Tokyo", zones.path().join("Europe/Paris")).unwrap();
    let flag = format!("--time-zones {}", zones.path().display());
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().controller_flag(&flag).start().await;
    let clients = Clients::new(&python, &fleet)
        .with("BERTH", &binary::path("berth").unwrap().display().to_string())
        .with("BERTH_ENDPOINTS", fleet.controller_address(0))
        .with("BERTH_HOME", &fleet.scratch("identity").display().to_string());
    clients.run("schedules.py").await;
    fleet.finish().await;
}
