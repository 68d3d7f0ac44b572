//! Data, flags and field numbers of commit f66c109, format 2, still work.
//!
//! `format_2/record.py` wrote the fixtures: the data directories of a controller, an agent and a proxy, and the API's responses at
//! that time. Never change them.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use berth_tests::harness::client::here;
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::{Fleet, Member, unpack};
use berth_tests::harness::requirement::require_faketime;
use berth_tests::harness::slot::turn;
use berth_tests::harness::wait::until;
use berth_tests::harness::{http, require_aws_clients, require_docker};
use serde_json::Value;

use super::SOON;
use super::formats::{Format, lacks_nothing};

const FORMAT: Format = Format("format-2");

/// The port of the recorded HTTP listener.
const LISTENER_PORT: u16 = 19_080;

/// Set for the process that runs at the time of the recording.
const REWOUND: &str = "BERTH_TEST_CLOCK_REWOUND";

#[tokio::test(flavor = "multi_thread")]
async fn stored_data_opens() {
    let Some(python) = require_aws_clients().filter(|_| require_docker() && require_faketime()) else {
        return;
    };
    if std::env::var_os(REWOUND).is_none() {
        let _turn = turn().await;
        return rerun_after_the_recording("format_2::stored_data_opens");
    }
    let archive = FORMAT.file("stored.tar.gz");
    let fleet = Fleet::builder().controllers(1).agents(0).spare_agents(1).stored_in(&archive);
    let mut fleet = fleet.controller_flag("--instance-lost-after 1h").start().await;
    FORMAT.check_cli_output(&fleet).await;
    let recorded = serde_json::from_str(&FORMAT.text("aws.json")).unwrap();
    lacks_nothing("aws.json", &recorded, &aws_responses(&python, &fleet)).unwrap();

    // The agent is the same instance, and reports that the container of its recorded task is gone.
    fleet.berth(&["service", "scale", "web", "0"]).await.unwrap();
    unpack(&archive, "agent", &fleet.data_dir(Member::Agent(0))).unwrap();
    fleet.join(0).await;
    assert_eq!(fleet.instance(0), FORMAT.text("instance").trim());
    until("the recorded task stops", SOON, async || {
        let listed = fleet.berth_json(&["task", "list", "--all"]).await?;
        ensure!(listed["tasks"][0]["lastStatus"] == "STOPPED", "{listed}");
        Ok(())
    })
    .await;

    // Without a controller, the proxy can only know the rule from its own data.
    fleet.stop(Member::Agent(0)).await;
    fleet.stop(Member::Controller(0)).await;
    unpack(&archive, "proxy", &fleet.scratch("proxy").join("data")).unwrap();
    let proxy = fleet.start_proxy("proxy").await.unwrap();
    let body =
        until("the proxy listens", SOON, async || http::get(here(LISTENER_PORT), "/format").await).await;
    assert_eq!(body, "format 2");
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

/// Metrics and certificates expire, so the test and its child processes run with their clocks set back.
fn rerun_after_the_recording(test: &str) {
    let recorded_at: i64 = FORMAT.text("recorded-at").trim().parse().expect("a Unix time");
    let mut command = Command::new("faketime");
    command.args(["-m", "--exclude-monotonic", &format!("@{}", recorded_at + 60)]);
    command.arg(std::env::current_exe().expect("the test binary exists"));
    let printed = output(command.args(["--exact", test, "--nocapture"]).env(REWOUND, "1"));
    assert!(printed.expect("the test passes").contains(" 1 passed"), "{test} did not run");
}

fn aws_responses(python: &Path, fleet: &Fleet) -> Value {
    let mut command = Command::new(python);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("e2e/format_2/queries.py"));
    command.arg(FORMAT.text("recorded-at").trim()).envs([
        ("AWS_ENDPOINT_URL", format!("http://{}", fleet.aws_address()).as_str()),
        ("AWS_ACCESS_KEY_ID", fleet.admin_key().access_key_id.as_str()),
        ("AWS_SECRET_ACCESS_KEY", fleet.admin_key().secret_access_key.as_str()),
        ("AWS_DEFAULT_REGION", "us-east-1"),
        ("AWS_CONFIG_FILE", "/nonexistent"),
        ("NO_PROXY", "127.0.0.1"),
    ]);
    serde_json::from_str(&output(&mut command).expect("the queries succeed")).expect("it prints JSON")
}
