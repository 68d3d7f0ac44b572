//! Tests of a wrong clock on a single controller, which has no peers to compare its clock with.

use anyhow::ensure;
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::requirement::require_faketime;
use berth_tests::harness::wait::until;

use crate::SOON;

const CONTROLLER: Member = Member::Controller(0);
const DAY_SECONDS: f64 = 86_400.0;

async fn has_offset(fleet: &Fleet, seconds: f64) {
    until("the host's clock has the expected offset from cluster time", SOON, async || {
        let offset = fleet.metric(CONTROLLER, "berth_raft_clock_offset_seconds").await?;
        ensure!((offset - seconds).abs() < 600.0, "{offset}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_with_a_wrong_clock_deletes_nothing_and_is_undone_by_a_reset() {
    if !require_faketime() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(0).start().await;

    fleet.berth(&["secret", "create", "old", "value"]).await.unwrap();
    fleet.berth(&["secret", "delete", "old"]).await.unwrap();
    fleet.stop(CONTROLLER).await;

    let clock = fleet.scratch("clock");
    std::fs::write(&clock, "+40d").unwrap();
    let library =
        output(std::process::Command::new("faketime").args(["-m", "now", "printenv", "LD_PRELOAD"])).unwrap();
    let variables = [
        ("LD_PRELOAD", library.trim()),
        ("FAKETIME_TIMESTAMP_FILE", clock.to_str().unwrap()),
        ("FAKETIME_CACHE_DURATION", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("NO_FAKE_STAT", "1"),
    ];
    for (name, value) in variables {
        fleet.daemon_mut(CONTROLLER).set_variable(name, value);
    }
    fleet.start(CONTROLLER).await;
    until("the reaper has run, and the wrong time is in the log", SOON, async || {
        let berth = async |arguments: &[&str]| -> anyhow::Result<_> {
            Ok(fleet.berth_command(arguments)?.envs(variables).output().await?)
        };
        let listed = berth(&["reconciler", "list", "-o", "json"]).await?;
        let listed: serde_json::Value = serde_json::from_slice(&listed.stdout)?;
        let mut reconcilers = listed["reconcilers"].as_array().into_iter().flatten();
        ensure!(reconcilers.any(|one| one["name"] == "reaper" && !one["lastRunAt"].is_null()), "{listed}");
        ensure!(berth(&["cluster", "create", "ahead"]).await?.status.success(), "cannot write");
        Ok(())
    })
    .await;

    std::fs::write(&clock, "+0").unwrap();
    has_offset(&fleet, -40.0 * DAY_SECONDS).await;
    assert!(fleet.berth(&["controller", "list"]).await.unwrap().contains("behind cluster time"));
    fleet.berth(&["controller", "reset-time"]).await.unwrap();
    has_offset(&fleet, 0.0).await;
    fleet.berth(&["secret", "restore", "old"]).await.unwrap();

    // A clock jump while the controller runs does not change the cluster time.
    std::fs::write(&clock, "+30d").unwrap();
    has_offset(&fleet, 30.0 * DAY_SECONDS).await;
    std::fs::write(&clock, "+0").unwrap();
    has_offset(&fleet, 0.0).await;
    fleet.allow("this host's clock");
    fleet.finish().await;
}
