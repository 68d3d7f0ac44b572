//! Tests that services which depend on the access rules of feature level 21 survive the upgrade.
//!
//! `grace_period/record.py` wrote the fixture. The service `empty` has an execution role without a policy, which a stack's
//! role passed. That of `denied` has a `Deny` on a condition key that was not set.

use anyhow::ensure;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::requirement::require_faketime;
use berth_tests::harness::slot::acquire_permit;
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_docker, require_shell_image};

use super::SOON;
use super::formats::{Format, REWOUND};

const FORMAT: Format = Format("level-21");

#[tokio::test(flavor = "multi_thread")]
async fn lasts_until_a_deployment_or_the_operators_command() {
    if !(require_docker() && require_shell_image() && require_faketime()) {
        return;
    }
    if std::env::var_os(REWOUND).is_none() {
        let _turn = acquire_permit().await;
        return FORMAT
            .rerun_after_the_recording("grace_period::lasts_until_a_deployment_or_the_operators_command");
    }
    let archive = FORMAT.file("stored.tar.gz");
    let mut fleet =
        Fleet::builder().controllers(1).agents(0).spare_agents(1).stored_in(&archive).start().await;
    fleet.allow("AccessDeniedException");
    prints(&fleet, "iam enforce --dry-run", "keep the earlier access rules").await;
    fleet.stop(Member::Controller(0)).await;
    fleet.start(Member::Controller(0)).await;
    fleet.join(0).await;

    for service in ["empty", "denied"] {
        fleet.berth(&["service", "scale", service, "1"]).await.unwrap();
        prints(&fleet, &format!("task list --service {service} -o json"), r#""lastStatus": "RUNNING""#).await;
    }
    prints(&fleet, "status", "Attach a policy to the role empty").await;
    prints(&fleet, "status", "Tasks of service:denied in the cluster default would not start").await;
    let refusal = fleet.berth(&["iam", "enforce"]).await.unwrap_err().to_string();
    assert!(refusal.contains("nothing was changed"), "{refusal}");

    fleet.berth(&["service", "update", "denied", "--force-new-deployment"]).await.unwrap();
    prints(&fleet, "task list --all --service denied -o json", "explicit deny").await;

    let mode = fleet.berth(&["iam", "enforce", "--force"]).await.unwrap();
    assert!(!mode.contains("earlier access rules"), "{mode}");
    fleet.berth(&["service", "scale", "empty", "2"]).await.unwrap();
    prints(&fleet, "task list --all --service empty -o json", "has no default rights").await;
    fleet.finish().await;
}

async fn prints(fleet: &Fleet, command: &str, text: &str) {
    let arguments: Vec<&str> = command.split(' ').collect();
    until(text, SOON, async || {
        let output = fleet.berth_output(&arguments).await?;
        ensure!(String::from_utf8_lossy(&output.stdout).contains(text), "{command}: {output:?}");
        Ok(())
    })
    .await;
}
