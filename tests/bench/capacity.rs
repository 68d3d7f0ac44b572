//! Measures how soon a task that fits on no host makes the leader call a machine driver's `create`.

use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use berth_tests::harness::fleet::{Fleet, ServiceSpec};
use berth_tests::harness::wait::until;

use super::report;

const ROUNDS: usize = 9;
const LIMIT: Duration = Duration::from_secs(60);

pub(crate) async fn measure() {
    let fleet = Fleet::builder().agents(0).test_driver().start().await;
    let create = ["capacity", "create", "pool", "--max", "20", "--shape", "small"];
    until("the group is created", LIMIT, async || fleet.berth(&create).await).await;
    fleet.register_sized("web", 1000).await.expect("register a task definition");
    fleet.create_service(&ServiceSpec::new("web", 0)).await.expect("create a service");
    let mut delays = Vec::new();
    for round in 0..ROUNDS {
        let began = SystemTime::UNIX_EPOCH.elapsed().expect("the clock is after 1970").as_millis();
        fleet
            .scale("web", i32::try_from(round).expect("the round fits an i32") + 1)
            .await
            .expect("scale the service");
        let called = until("the driver is called", LIMIT, async || {
            fleet.test_driver().calls_of("create").get(round).map(|call| call.unix_ms).context("not yet")
        })
        .await;
        delays.push(u128::from(called.unsigned_abs()).saturating_sub(began));
        until("the task runs", LIMIT, async || fleet.running("web", round + 1).await).await;
    }
    delays.sort_unstable();
    report("UpdateService to the driver's create, median of 9", &format!("{} ms", delays[ROUNDS / 2]));
    report("UpdateService to the driver's create, worst of 9", &format!("{} ms", delays[ROUNDS - 1]));
    fleet.finish().await;
}
