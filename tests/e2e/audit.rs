//! Tests of the audit trail while controllers are replaced, and of its page in the console.

use anyhow::ensure;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_browser;
use berth_tests::harness::wait::until;
use tokio::process::Command;

use crate::SOON;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/audit.py");

/// Waits until the audit trail records the creation of exactly these clusters, each once.
async fn has_clusters(fleet: &Fleet, expected: &[&str]) {
    until("the trail has every event", SOON, async || {
        let events = fleet.berth_json(&["audit", "--action", "CreateCluster"]).await?;
        let events = events.as_array().into_iter().flatten().filter(|event| event["errorCode"].is_null());
        let names: Vec<_> = events.rev().map(|event| &event["requestParameters"]["clusterName"]).collect();
        ensure!(names == expected, "{names:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trail_outlives_every_disk_that_it_was_written_to() {
    let mut fleet = Fleet::builder().controllers(3).agents(0).start().await;
    fleet.allow_disturbance();
    fleet.berth(&["cluster", "create", "first"]).await.unwrap();
    has_clusters(&fleet, &["first"]).await;
    for controller in (0..3).map(Member::Controller) {
        until("every disk has copied the trail", SOON, async || {
            ensure!(fleet.metric(controller, "berth_audit_whole").await? > 0.0, "not yet");
            Ok(())
        })
        .await;
    }
    for controller in (0..3).rev().map(Member::Controller) {
        fleet.kill(controller);
        fleet.lose_disk(controller);
        has_clusters(&fleet, &["first"]).await;
        fleet.start(controller).await;
        until("the new disk has copied the trail", SOON, async || {
            ensure!(fleet.metric(controller, "berth_audit_whole").await? > 0.0, "not yet");
            // Wait until this controller is a voter again. Otherwise replacing the next controller would lose the
            // quorum.
            crate::recovery::ensure_voters(&fleet, 3).await
        })
        .await;
    }
    has_clusters(&fleet, &["first"]).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trail_is_read_with_a_warning_while_one_controller_is_new_and_another_is_down() {
    let mut fleet = Fleet::builder().controllers(2).spare_controllers(1).agents(0).start().await;
    fleet.allow_disturbance();
    fleet.berth(&["cluster", "create", "first"]).await.unwrap();
    has_clusters(&fleet, &["first"]).await;
    fleet.start(Member::Controller(2)).await;
    until("three controllers vote", SOON, async || crate::recovery::ensure_voters(&fleet, 3).await).await;
    // Delete the second controller's audit trail, as if that controller had just joined. It cannot finish copying the
    // audit trail while the third controller is down.
    fleet.kill(Member::Controller(2));
    fleet.kill(Member::Controller(1));
    std::fs::remove_dir_all(fleet.data_dir(Member::Controller(1)).join("audit")).unwrap();
    fleet.start(Member::Controller(1)).await;
    has_clusters(&fleet, &["first"]).await;
    let warns = async |fleet: &Fleet, expected: bool| {
        until("the warning is right", SOON, async || {
            let output = fleet.berth_output(&["audit"]).await?;
            let errors = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success() && errors.contains("may be missing") == expected, "{errors}");
            Ok(())
        })
        .await;
    };
    warns(&fleet, true).await;
    fleet.start(Member::Controller(2)).await;
    warns(&fleet, false).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_that_stops_stores_its_last_events() {
    let mut fleet = Fleet::builder().controllers(1).agents(0).start().await;
    for name in ["first", "second", "third"] {
        fleet.berth(&["cluster", "create", name]).await.unwrap();
        fleet.stop(Member::Controller(0)).await;
        fleet.start(Member::Controller(0)).await;
    }
    has_clusters(&fleet, &["first", "second", "third"]).await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_shows_and_filters_the_trail() {
    let Some(axe) = require_browser() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    fleet.berth(&["cluster", "create", "shop"]).await.unwrap();
    let markup = "<img src=x onerror=\"document.title='taken'\">";
    let request = berth_proto::ecs::v1::DeleteClusterRequest { cluster: Some(markup.to_owned()) };
    for _ in 0..55 {
        fleet.api().clusters.delete_cluster(request.clone()).await.unwrap_err();
    }
    let link = fleet.berth(&["console", "--no-browser"]).await.unwrap();
    let mut browser = Command::new("python3");
    let status = browser.arg("-B").arg(PAGE).arg(link.trim()).arg(axe).kill_on_drop(true).status().await;
    assert!(status.unwrap().success(), "see above for what is wrong");
    fleet.finish().await;
}
