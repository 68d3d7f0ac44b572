//! `make bench`: measures Berth's performance goals on this machine.
//!
//! It prints results and asserts nothing. Results depend on the machine, so baselines are measured in the same run
//! where possible. `berth-bench NAME…` runs only the named benchmarks.
#![forbid(unsafe_code)]

mod api;
mod backup;
mod capacity;
mod deployments;
mod events;
mod failover;
mod footprint;
mod install;
mod isolation;
mod launch;
mod logs;
mod metrics;
mod monitoring;
mod names;
mod network;
mod peers;
mod placement;
mod proxy;
mod registry;
mod scale;
mod stacks;
mod wake;
mod writes;

use std::time::Duration;

use berth_tests::harness::{require_docker, require_hosts, require_registry};

#[tokio::main]
async fn main() {
    berth_tests::harness::timing::use_defaults();
    let wanted: Vec<String> = std::env::args().skip(1).collect();
    let is_wanted = |name: &str| wanted.is_empty() || wanted.iter().any(|it| it == name);
    if is_wanted("footprint") {
        footprint::measure().await;
    }
    if is_wanted("failover") {
        failover::measure().await;
    }
    if is_wanted("placement") {
        placement::measure().await;
    }
    if is_wanted("events") {
        Box::pin(events::measure()).await;
    }
    if is_wanted("stacks") {
        Box::pin(stacks::measure_sizes()).await;
        Box::pin(stacks::measure_pattern()).await;
    }
    if is_wanted("capacity") {
        Box::pin(capacity::measure()).await;
    }
    if is_wanted("metrics") {
        metrics::measure().await;
    }
    if is_wanted("scale") {
        Box::pin(scale::measure()).await;
    }
    if is_wanted("writes") {
        writes::measure().await;
    }
    if is_wanted("watch") {
        Box::pin(writes::watch::measure()).await;
    }
    if is_wanted("api") {
        Box::pin(api::measure()).await;
    }
    if is_wanted("proxy") {
        proxy::measure().await;
    }
    if is_wanted("registry")
        && let Some(docker_registry) = require_registry()
    {
        registry::measure(&docker_registry).await;
    }
    if is_wanted("deployments") && require_docker() {
        deployments::measure().await;
    }
    if is_wanted("launch") && require_docker() {
        launch::measure().await;
    } else if is_wanted("run-task") && require_docker() {
        launch::one_by_one().await;
    }
    if is_wanted("wake") && require_hosts() {
        Box::pin(wake::measure()).await;
    }
    if is_wanted("backup") && require_hosts() {
        Box::pin(backup::measure_backups()).await;
    }
    if is_wanted("restore") && require_docker() {
        Box::pin(backup::measure_restores()).await;
    }
    if is_wanted("database") && require_hosts() {
        Box::pin(backup::measure_database()).await;
    }
    if is_wanted("monitoring") {
        Box::pin(monitoring::measure()).await;
    }
    if is_wanted("install") {
        install::measure().await;
    }
    if is_wanted("isolation") && require_hosts() {
        isolation::measure().await;
    }
    if is_wanted("peers") && require_hosts() {
        Box::pin(peers::measure(&wanted)).await;
    } else if is_wanted("update") && require_hosts() {
        Box::pin(peers::measure(&["--measure=update".to_owned()])).await;
    }
    if is_wanted("network") && require_hosts() {
        network::measure().await;
    }
    if is_wanted("names") && require_hosts() {
        names::measure().await;
    }
    if is_wanted("logs") && require_docker() {
        logs::measure().await;
    }
}

#[expect(clippy::print_stdout, reason = "a benchmark prints its results")]
fn report(what: &str, figure: &str) {
    println!("{what:<52} {figure:>16}");
}

fn rate(count: usize, duration: Duration) -> String {
    #[expect(clippy::cast_precision_loss, reason = "task counts are below 2^52")]
    let rate = count as f64 / duration.as_secs_f64();
    format!("{rate:.1}/s")
}
