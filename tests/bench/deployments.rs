//! Measures whether requests fail while a service is deployed repeatedly, with one task and with six.

use anyhow::Result;
use berth_tests::harness::client::Client;
use berth_tests::harness::fleet::Fleet;
use tokio::time::Instant;

use super::report;

const DEPLOYMENTS: u32 = 20;

pub(crate) async fn measure() {
    for tasks in [1, 6] {
        roll(tasks).await.expect("the benchmark completes");
    }
}

async fn roll(tasks: usize) -> Result<()> {
    let fleet = Fleet::builder().agents(2).start().await;
    let proxy = fleet.start_proxy("proxy").await?;
    fleet.register("shop", "1", &[("REVISION", "0")]).await?;
    let (at, calls) = fleet.expose_service("shop", tasks).await?;
    let clients = Client::of_each_kind(at, &calls);
    let began = Instant::now();
    for revision in 1..=DEPLOYMENTS {
        fleet.register("shop", "1", &[("REVISION", &revision.to_string())]).await?;
        fleet.deploy_newest("shop").await?;
        fleet.berth(&["service", "wait", "shop", "--timeout", "120s"]).await?;
    }
    let each = began.elapsed() / DEPLOYMENTS;
    let seen: Vec<_> = clients.into_iter().map(Client::finish).collect();
    let responses: usize = seen.iter().map(|seen| seen.successes).sum();
    let failures: Vec<&String> = seen.iter().flat_map(|seen| &seen.failures).collect();
    let what = format!(
        "{DEPLOYMENTS} deployments of {tasks} tasks, {:.1} s each: failed of {responses}",
        each.as_secs_f64()
    );
    report(&what, &failures.len().to_string());
    for failure in failures.iter().take(3) {
        report("", failure);
    }
    drop(proxy);
    fleet.finish().await;
    Ok(())
}
