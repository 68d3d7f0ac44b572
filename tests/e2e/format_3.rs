//! Tests that the data, flags and field numbers of commit a98e7af6 (storage format 3) still work.
//!
//! `format_3/record.py` wrote the fixtures: the data directories of a controller, an agent and a proxy, and the API's
//! responses at that time. Never change them.

use anyhow::ensure;
use berth_tests::harness::client::localhost;
use berth_tests::harness::fleet::{Fleet, Member, unpack};
use berth_tests::harness::requirement::require_faketime;
use berth_tests::harness::slot::acquire_permit;
use berth_tests::harness::wait::until;
use berth_tests::harness::{http, require_aws_clients, require_docker};

use super::SOON;
use super::formats::{Format, REWOUND};

const FORMAT: Format = Format("format-3");

/// The port of the HTTP listener in the stored fixture data.
const LISTENER_PORT: u16 = 19_090;

#[tokio::test(flavor = "multi_thread")]
async fn stored_data_opens() {
    let Some(python) = require_aws_clients().filter(|_| require_docker() && require_faketime()) else {
        return;
    };
    if std::env::var_os(REWOUND).is_none() {
        let _turn = acquire_permit().await;
        return FORMAT.rerun_after_the_recording("format_3::stored_data_opens");
    }
    let archive = FORMAT.file("stored.tar.gz");
    let fleet = Fleet::builder().controllers(1).agents(0).spare_agents(1).stored_in(&archive);
    let fleet = fleet.controller_flag("--instance-lost-after 1h").controller_flag("--regions eu-west-1");
    let mut fleet = fleet.start().await;
    FORMAT.check_cli_output(&fleet).await;
    FORMAT.check_aws_responses(&python, &fleet);
    FORMAT.check_command(&fleet, "volumes.json", &["volume", "list"]).await;
    FORMAT.check_command(&fleet, "second-volumes.json", &["volume", "list", "--region", "eu-west-1"]).await;
    FORMAT.check_command(&fleet, "runs.json", &["schedule", "history", "yearly"]).await;

    // The agent registers as the same instance, and reports that the container of its recorded task does not exist.
    fleet.berth(&["service", "scale", "web", "0"]).await.unwrap();
    unpack(&archive, "agent", &fleet.data_dir(Member::Agent(0))).unwrap();
    fleet.join(0).await;
    assert_eq!(fleet.instance(0), FORMAT.text("instance").trim());
    until("the recorded task stops", SOON, async || {
        let listed = fleet.berth_json(&["task", "list", "--all", "--service", "web"]).await?;
        ensure!(listed["tasks"][0]["lastStatus"] == "STOPPED", "{listed}");
        Ok(())
    })
    .await;

    // No controller is running, so the proxy can only know the listener from its own data directory.
    fleet.stop(Member::Agent(0)).await;
    fleet.stop(Member::Controller(0)).await;
    unpack(&archive, "proxy", &fleet.scratch("proxy").join("data")).unwrap();
    let proxy = fleet.start_proxy("proxy").await.unwrap();
    let body =
        until("the proxy listens", SOON, async || http::get(localhost(LISTENER_PORT), "/format").await).await;
    assert_eq!(body, "format 3");
    drop(proxy);
    fleet.finish().await;
}

#[test]
fn flags_still_exist() {
    FORMAT.check_flags(&["berth-controller", "berth-agent", "berth-proxy"]);
}

#[test]
fn field_numbers_still_exist() {
    FORMAT.check_field_numbers();
}
