//! Tests of the daily commands, and of the example pipeline. Each runs a script from the folder of the same name.

use std::time::Duration;

use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::{require_hosts, require_shell_image};

use super::compose_commands::run_script;

const LIMIT: Duration = Duration::from_secs(900);

async fn run_on_a_host(script: &str) {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LIMIT).start().await;
    let proxy = fleet.start_proxy_on_host(0).await.expect("the proxy starts");
    run_script(&fleet, script, &[&fleet.address(Member::Agent(0))]).await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_verbs_find_a_project_or_a_service_however_it_was_deployed() {
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().limit(LIMIT).start().await;
    run_script(&fleet, "../daily/verbs.sh", &[]).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_user_breaks_understands_and_rolls_back_a_project_in_plain_words() {
    run_on_a_host("../daily/bad_day.sh").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_pipeline_deploys_rolls_back_and_makes_previews() {
    run_on_a_host("../daily/pipeline.sh").await;
}
