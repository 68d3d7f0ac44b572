//! The example in `deploy/examples/shop`, as the operator deploys it and as a customer on the client machine sees it.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use berth_tests::harness::site::{CLIENT, Site};
use berth_tests::harness::software::{POSTGRES, REDIS, SHOP};
use berth_tests::harness::wait::try_until;

use super::{PATIENCE, on_each_host};

pub(super) const IMAGES: [&str; 3] = [POSTGRES, REDIS, SHOP];
pub(super) const WAIT: &str = "service wait shop-db shop-queue shop-web shop-worker --timeout 30s";
const TASKS: usize = 5;
/// Enough for their list to need more than one packet of 1,400 bytes.
const ORDERS: usize = 80;
const FIRST_ORDER: usize = 100_000_000_000_000_000;
const CURL: &str = "curl --silent --show-error --fail --max-time 60";

/// Deploys the shop with the command line `berth`, and places orders through the proxies of these hosts.
pub(super) async fn deploy(site: &Site, berth: &str, hosts: &[&str]) -> Result<()> {
    let apply = "apply -f /mnt/deploy/examples/shop/compose.yaml --wait --timeout 8m";
    site.run(CLIENT, &format!("DB_PASSWORD=secret START_SECONDS=0 {berth} {apply}"))?;
    place_orders(site, hosts).await
}

async fn place_orders(site: &Site, hosts: &[&str]) -> Result<()> {
    let orders = (FIRST_ORDER..FIRST_ORDER + ORDERS).zip(hosts.iter().cycle());
    let urls: Vec<String> = orders.map(|(id, host)| url(site, host, &format!("/orders/{id}"))).collect();
    // An order can be repeated.
    let line = format!("{CURL} --fail-early --request PUT {}", urls.join(" "));
    try_until(PATIENCE, async || site.run(CLIENT, &line)).await?;
    has_all_orders(site, hosts).await
}

/// Waits until the shop's services are stable, and the proxy of each of these hosts lists every order.
pub(super) async fn has_all_orders(site: &Site, hosts: &[&str]) -> Result<()> {
    try_until(PATIENCE, async || {
        // Twice in a row, to reach both replicas.
        for host in hosts.iter().flat_map(|host| [host, host]) {
            let listed = orders(site, host)?.range(FIRST_ORDER..).count();
            ensure!(listed == ORDERS, "{host} lists {listed} of {ORDERS} orders");
        }
        site.berth(WAIT).map(drop)
    })
    .await
}

/// Makes the moves that Berth would make by itself a minute after a reboot, if one host came back last and stayed empty.
pub(super) async fn even_out(site: &Site) -> Result<()> {
    try_until(PATIENCE, async || {
        site.berth(WAIT)?;
        // No further move is proposed until the task that was replaced has stopped.
        ensure!(containers(site)?.len() == TASKS, "a task is still moving");
        let moved = site.berth("service rebalance --output name")?;
        ensure!(moved.trim().is_empty(), "tasks are moving: {moved}");
        Ok(())
    })
    .await
}

/// Returns the id and the start time of each running container of the shop.
pub(super) fn containers(site: &Site) -> Result<BTreeSet<String>> {
    let line = "for name in db queue web worker; do \
                docker ps --quiet --filter label=com.amazonaws.ecs.container-name=$name; done \
                | xargs -r docker inspect --format '{{.Name}} {{.Id}} {{.State.StartedAt}}'";
    let running: BTreeSet<String> = on_each_host(site, line)?.concat().lines().map(str::to_owned).collect();
    ensure!(running.len() >= TASKS, "too few containers run: {running:?}");
    Ok(running)
}

/// Requests the front page from these hosts for as long as `work` takes, and fails if a request does.
pub(super) fn visit_during<T>(site: &Site, hosts: &[&str], work: impl FnOnce() -> Result<T>) -> Result<T> {
    let urls: Vec<String> = hosts.iter().map(|host| url(site, host, "/")).collect();
    let visit = format!("until [ -e stop ]; do {CURL} {}; sleep 0.2; done", urls.join(" "));
    site.run(CLIENT, &format!("rm -f stop; flock visiting sh -c '{visit}' >pages 2>failures &"))?;
    let result = work()?;
    let failures = site.run(CLIENT, "touch stop; flock visiting cat failures")?;
    ensure!(failures.is_empty(), "requests failed:\n{failures}");
    site.run(CLIENT, "grep --quiet version pages")?;
    Ok(result)
}

/// Places new orders for as long as `work` takes, and fails if one is refused or is missing afterwards.
pub(super) async fn order_during(site: &Site, work: impl AsyncFnOnce() -> Result<()>) -> Result<()> {
    let order = format!("{CURL} --output /dev/null --request PUT {}", url(site, "m1", "/orders/$id"));
    let client = format!("id=0; until [ -e ordered ]; do id=$((id + 1)); {order}; sleep 0.2; done; echo $id");
    site.run(CLIENT, &format!("rm -f ordered; flock ordering sh -c '{client}' >placed 2>refused &"))?;
    work().await?;
    let refused = site.run(CLIENT, "touch ordered; flock ordering cat refused")?;
    ensure!(refused.is_empty(), "orders failed:\n{refused}");
    let placed: usize = site.run(CLIENT, "cat placed")?.trim().parse()?;
    let stored = orders(site, "m1")?.range(..=placed).count();
    ensure!(placed > 0 && stored == placed, "{stored} of {placed} orders are stored");
    Ok(())
}

pub(super) fn orders(site: &Site, host: &str) -> Result<BTreeSet<usize>> {
    Ok(serde_json::from_str(&site.run(CLIENT, &format!("{CURL} {}", url(site, host, "/orders")))?)?)
}

pub(super) fn url(site: &Site, host: &str, path: &str) -> String {
    format!("http://{}:8000{path}", site.address(host))
}
