//! Checks the errors that AWS's API model lists for each operation. Each error must be provoked and compared with a
//! golden file, or else be listed as impossible.

use std::time::Duration;

use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_aws_clients;
use berth_tests::harness::wait::until;

use super::clients::Clients;
use super::coverage::operations;

fn served() -> String {
    operations().into_iter().collect::<Vec<_>>().join(",")
}

#[tokio::test(flavor = "multi_thread")]
async fn every_error_of_the_model_is_provoked_or_known_not_to_happen() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = super::fleet().await;
    let stranger = fleet.peer_key();
    let clients = Clients::new(&python, &fleet)
        .with("SERVED", &served())
        .with("STRANGER_ACCESS_KEY_ID", &stranger.access_key_id)
        .with("STRANGER_SECRET_ACCESS_KEY", &stranger.secret_access_key);
    clients.run("errors.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_without_a_quorum_fails_every_request() {
    let Some(python) = require_aws_clients() else { return };
    let mut fleet = Fleet::builder().controllers(3).agents(0).simulated().start().await;
    fleet.allow_disturbance();
    fleet.kill(Member::Controller(1));
    fleet.kill(Member::Controller(2));
    // Wait for the remaining controller to step down as leader. Until a leader notices that it has lost its quorum, it
    // proposes writes whose outcome is unknown.
    until("the survivor is not the leader", Duration::from_secs(60), async || {
        let log = fleet.log(Member::Controller(0));
        let count = |text| log.matches(text).count();
        let has_left =
            count("this controller is the leader") == count("this controller is no longer the leader");
        anyhow::ensure!(has_left, "it still is");
        Ok(())
    })
    .await;
    Clients::new(&python, &fleet).with("SERVED", &served()).run("errors_without_leader.py").await;
    fleet.start(Member::Controller(1)).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn edge_cases_get_the_answers_of_aws() {
    crate::run("edge_cases.py").await;
}
