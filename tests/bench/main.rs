//! `make bench`: measures Berth's performance goals on this machine.
//!
//! It prints results and asserts nothing. Results depend on the machine, so baselines are measured in the same run
//! where possible. `berth-bench NAME…` runs only the named benchmarks, and `berth-bench compare OLD NEW NAME…`
//! runs them with two folders of programs in turn. `berth-bench budgets` is a test, which times nothing.
#![forbid(unsafe_code)]

mod api;
mod backup;
mod capacity;
mod counts;
mod deployments;
mod events;
mod failover;
mod footprint;
mod gauge;
mod image_change;
mod install;
mod isolation;
mod launch;
mod logs;
mod metrics;
mod monitoring;
mod names;
mod network;
mod outage;
mod peers;
mod placement;
mod proxy;
mod registry;
mod release;
mod scale;
mod stacks;
mod updates;
mod wake;
mod writes;

use std::time::Duration;

use anyhow::{Result, bail};
use berth_tests::harness::{require_docker, require_hosts, require_registry};

use gauge::Gauge;

/// The benchmarks that can compare two builds.
const COMPARABLE: [&str; 10] = [
    "changed-variable",
    "placement",
    "outage",
    "scale",
    "writes",
    "watch",
    "proxy",
    "counts",
    "backup",
    "peers",
];

#[tokio::main]
async fn main() -> Result<()> {
    let mut wanted: Vec<String> = std::env::args().skip(1).collect();
    if wanted == ["budgets"] {
        return Box::pin(counts::check_budgets()).await;
    }
    berth_tests::harness::timing::use_defaults();
    let gauge = &mut Gauge::take_from(&mut wanted)?;
    let is_comparison = gauge.is_comparison();
    let is_possible = |name: &str| !is_comparison || COMPARABLE.contains(&name);
    if let Some(name) = wanted.iter().find(|word| !word.starts_with("--") && !is_possible(word)) {
        bail!("{name} cannot compare builds; these can: {}", COMPARABLE.join(", "));
    }
    let is_wanted =
        |name: &str| is_possible(name) && (wanted.is_empty() || wanted.iter().any(|it| it == name));
    if is_wanted("footprint") {
        footprint::measure().await;
    }
    if is_wanted("failover") {
        failover::measure().await;
    }
    if is_wanted("placement") {
        gauge.repeat(10, placement::measure).await;
    }
    if is_wanted("outage") {
        gauge.repeat(1, outage::measure).await;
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
        gauge.repeat(3, scale::measure).await;
    }
    if is_wanted("writes") {
        gauge.repeat(6, writes::measure).await;
    }
    if is_wanted("watch") {
        gauge.repeat(6, writes::watch::measure).await;
    }
    if is_wanted("api") {
        Box::pin(api::measure()).await;
    }
    if is_wanted("proxy") {
        proxy::measure(gauge).await;
    }
    if is_wanted("counts") && counts::is_possible() {
        gauge.repeat(3, counts::measure).await;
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
        Box::pin(backup::measure_backups(gauge)).await;
    }
    if is_wanted("restore") && require_docker() {
        Box::pin(backup::measure_restores()).await;
    }
    if is_wanted("database") && require_hosts() {
        Box::pin(backup::measure_database()).await;
    }
    if is_wanted("changed-variable") {
        release::measure(gauge).await;
    }
    if is_wanted("image-change") {
        image_change::measure(gauge).await;
    }
    if is_wanted("changed-line") {
        updates::measure_changed_line(gauge).await;
    }
    if is_wanted("single-writer") {
        updates::measure_single_writer(gauge).await;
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
        Box::pin(peers::measure(gauge, &wanted)).await;
    } else if is_wanted("update") && require_hosts() {
        Box::pin(peers::measure(gauge, &["--measure=update".to_owned()])).await;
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
    Ok(())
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
