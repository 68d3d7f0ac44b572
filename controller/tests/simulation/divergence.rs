//! Tests that a controller is reported if its replicated state differs from that of the other controllers.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use tokio::time::sleep;

use crate::api::items;
use crate::trace;
use crate::world::{scenario, until};

#[test]
fn a_controller_that_replays_a_changed_log_is_reported() {
    scenario(3, async |world| {
        trace::allow_error("state differs");
        let (api, leader) = (world.api(), world.leader().await);
        let damaged = (leader + 1) % 3;
        api.at(damaged).must_call("ecs.CreateCluster", json!({"cluster_name": "original"})).await;
        sleep(Duration::from_secs(1)).await;
        world.crash(damaged);
        world.tamper(damaged, "original", "tampered");
        world.restart(damaged);
        // Controllers compare their states at the first write after every tenth minute, so wait for that minute and
        // then write.
        sleep(Duration::from_secs(20)).await;
        api.at(leader).must_call("ecs.CreateCluster", json!({"cluster_name": "later"})).await;
        until("the leader reports that controller, and not the other", async || {
            let listed = api.at(leader).must_call("admin.ListControllers", json!({})).await;
            let differing = items(&listed["controllers"]).iter().filter(|it| it["state_differs"] == true);
            let addresses: Vec<_> = differing.map(|it| it["address"].as_str().unwrap()).collect();
            ensure!(addresses == [format!("controller-{damaged}:7400")], "{listed}");
            Ok(())
        })
        .await;
    });
}
