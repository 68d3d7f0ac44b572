//! Compares pushes and pulls with Debian's `docker-registry`, and measures whether they disturb three controllers.
//!
//! The client verifies every byte that it pulls, with both registries.

use std::path::Path;
use std::time::Duration;

use berth_proto::ecr::v1::CreateRepositoryRequest;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::oci::{Client, Layer};
use berth_tests::harness::registry::Registry;
use futures::future::try_join_all;
use tokio::time::{Instant, interval};

use super::report;

const REPOSITORY: &str = "bench";
const LARGE_MIB: u64 = 1_024;
const PARALLEL_MIB: u64 = 100;
const PULLS: usize = 50;
/// Each result is the median of this many runs, which alternate between the two registries.
const ROUNDS: u64 = 3;
const LIMIT: Duration = Duration::from_secs(1_800);
const FIRST: Member = Member::Controller(0);

pub(crate) async fn measure(docker_registry: &Path) {
    let other = Registry::start(docker_registry).await.expect("start docker-registry");
    let other_client = Client::anonymous(other.reference("").trim_end_matches('/'));
    let fleet = start(1).await;
    let before = fleet.memory_kib(FIRST).unwrap_or(0);
    let (mut ours, mut theirs, mut peak) = (Vec::new(), Vec::new(), before);
    for seed in 0..ROUNDS {
        let layers = layers(seed);
        theirs.push(round(&other_client, &layers).await);
        let client = Client::of(&fleet, 0);
        tokio::select! {
            // Cancel-safe: the other branch never completes, so this one is never cancelled.
            times = round(&client, &layers) => ours.push(times),
            // Cancel-safe: `watch_memory` only takes samples.
            () = watch_memory(&fleet, &mut peak) => {}
        }
    }
    print("Berth", &ours);
    print("docker-registry", &theirs);
    report("registry: Berth, extra memory at the peak", &format!("{} MiB", (peak - before) / 1_024));
    fleet.finish().await;
    drop(other);

    let fleet = start(3).await;
    let term = async || fleet.metric(FIRST, "berth_raft_term").await.expect("read the term");
    let before = term().await;
    print("3 controllers", &[round(&Client::of(&fleet, 0), &layers(0)).await]);
    report("registry: 3 controllers, elections", &format!("{}", term().await - before));
    fleet.finish().await;
}

async fn start(controllers: usize) -> Fleet {
    let fleet = Fleet::builder().controllers(controllers).agents(0).limit(LIMIT).start().await;
    let request = CreateRepositoryRequest { repository_name: Some(REPOSITORY.into()), ..Default::default() };
    fleet.api().registries.create_repository(request).await.expect("create a repository");
    fleet
}

fn layers(seed: u64) -> [Layer; 2] {
    [LARGE_MIB, PARALLEL_MIB].map(|mib| Layer::random(seed, mib << 20))
}

/// Returns the durations of the push, the pull and the parallel pulls.
async fn round(client: &Client, [large, parallel]: &[Layer; 2]) -> [Duration; 3] {
    let pull = async |layer: &Layer| layer.check(client.open(REPOSITORY, layer).await?).await;
    client.push_blob(REPOSITORY, parallel).await.expect("push a layer");
    let began = Instant::now();
    client.push_blob(REPOSITORY, large).await.expect("push a layer");
    let pushed = Instant::now();
    pull(large).await.expect("pull a layer");
    let pulled = Instant::now();
    try_join_all((0..PULLS).map(|_| pull(parallel))).await.expect("pull in parallel");
    [pushed - began, pulled - pushed, pulled.elapsed()]
}

async fn watch_memory(fleet: &Fleet, peak_kib: &mut u64) {
    let mut ticks = interval(Duration::from_millis(50));
    loop {
        ticks.tick().await;
        *peak_kib = fleet.memory_kib(FIRST).unwrap_or(0).max(*peak_kib);
    }
}

fn print(who: &str, rounds: &[[Duration; 3]]) {
    let steps =
        ["push 1 GiB".to_owned(), "pull 1 GiB".to_owned(), format!("{PULLS} pulls of {PARALLEL_MIB} MiB")];
    for (index, step) in steps.iter().enumerate() {
        let mut times: Vec<_> = rounds.iter().map(|round| round[index]).collect();
        times.sort_unstable();
        report(&format!("registry: {who}, {step}"), &format!("{:.2?}", times[times.len() / 2]));
    }
}
