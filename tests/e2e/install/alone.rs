//! Tests that a host keeps the shop running while the machines with a majority of the controllers are off.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::site::{CLIENT, Site, System, require_system};
use berth_tests::harness::software::require_software;
use berth_tests::harness::wait::try_until;
use tokio::time::Instant;

use super::{PATIENCE, healthy, shop, step};

/// How many minutes the other machines stay off, at least.
const OUTAGE_VARIABLE: &str = "BERTH_OUTAGE_MINUTES";
/// The survivor has what every order needs, and one of the web tasks.
const PLACEMENT: &str = "services:
  db: {deploy: {placement: {constraints: [node.labels.role == data]}}}
  queue: {deploy: {placement: {constraints: [node.labels.role == data]}}}
  worker: {deploy: {placement: {constraints: [node.labels.role == data]}}}
  web: {deploy: {replicas: HOSTS, placement: {max_replicas_per_node: 1}}}";
const CONTAINERS: &str = "docker ps --quiet --no-trunc --filter label=com.amazonaws.ecs.task-arn | sort";
const STARTS: &str = "docker ps --quiet --filter label=com.amazonaws.ecs.task-arn | sort \
                      | xargs docker inspect --format '{{.Id}} {{.State.StartedAt}}'";
/// More than there are replicas, so that a proxy that still sends requests to a lost host fails the series.
const SERIES: usize = 6;

/// A customer who orders at one host, and remembers what was accepted.
struct Customer<'a> {
    site: &'a Site,
    host: &'a str,
    last_id: usize,
    accepted: BTreeSet<usize>,
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_of_three_hosts_serves_through_crashes_and_reboots() {
    Box::pin(survive(3)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_host_without_the_controller_serves_through_crashes_and_reboots() {
    Box::pin(survive(2)).await.unwrap();
}

async fn survive(hosts: usize) -> Result<()> {
    let Some(disk) = require_system(System::Debian13).filter(|_| require_software(&shop::IMAGES)) else {
        return Ok(());
    };
    let site = Site::boot(&disk, hosts).await?;
    let mut others = site.hosts();
    let survivor = others.remove(hosts - 1);
    let mut customer = Customer { site: &site, host: survivor, last_id: 0, accepted: BTreeSet::new() };
    step("deploy", async || deploy(&site, survivor).await).await;
    step("order", async || customer.order().await).await;
    let containers = site.run(survivor, CONTAINERS)?;

    site.power_off(&others)?;
    let outage = Instant::now();
    step("orders work without the others", async || customer.order().await).await;
    site.run(survivor, &format!("{CONTAINERS} | xargs docker kill"))?;
    step("orders work after the containers were killed", async || customer.order().await).await;
    reboot(&site, survivor).await?;
    step("orders work after a reboot", async || customer.order().await).await;
    site.power_off(&[survivor])?;
    site.power_on(&[survivor])?;
    step("orders work after a power cut", async || customer.order().await).await;
    assert_eq!(site.run(survivor, CONTAINERS)?, containers);
    let starts = site.run(survivor, STARTS)?;
    let minutes = std::env::var(OUTAGE_VARIABLE).map_or(Ok(0), |text| text.parse())?;
    while outage.elapsed() < Duration::from_mins(minutes) {
        site.run(CLIENT, "sleep 10")?;
        customer.try_series()?;
    }

    site.power_on(&others)?;
    step("the others return", async || {
        healthy(&site).await?;
        try_until(PATIENCE, async || site.berth(shop::WAIT)).await?;
        customer.order().await
    })
    .await;
    assert_eq!(site.run(survivor, STARTS)?, starts, "a task of the survivor has restarted");
    for host in site.hosts() {
        let stored = try_until(PATIENCE, async || shop::orders(&site, host)).await?;
        assert!(stored.is_superset(&customer.accepted), "{host} lacks orders");
    }
    Ok(())
}

async fn deploy(site: &Site, survivor: &str) -> Result<()> {
    site.load_images(&shop::IMAGES)?;
    site.install_all()?;
    site.berth(&format!("instance attribute put {survivor} role=data"))?;
    let placement = PLACEMENT.replace("HOSTS", &site.hosts().len().to_string());
    site.run(CLIENT, &format!("echo '{placement}' >placement.yaml"))?;
    let files = "-f /mnt/deploy/examples/shop/compose.yaml -f placement.yaml";
    site.run(CLIENT, &format!("DB_PASSWORD=secret START_SECONDS=0 berth compose {files} up -d --wait"))
        .map(drop)
}

/// Reboots a host in an orderly way, and returns when its new system has started.
async fn reboot(site: &Site, host: &str) -> Result<()> {
    site.run(host, "touch /run/before-reboot; systemctl reboot --no-block")?;
    let is_back = "[ ! -e /run/before-reboot ] && systemctl is-active berth-agent";
    try_until(PATIENCE, async || site.run(host, is_back)).await.map(drop)
}

impl Customer<'_> {
    /// Waits until a whole series of orders is accepted.
    async fn order(&mut self) -> Result<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.try_series() {
                Err(error) => ensure!(Instant::now() < deadline, "{error:#}"),
                Ok(()) => return Ok(()),
            }
            self.site.run(CLIENT, "sleep 0.3")?;
        }
    }

    fn try_series(&mut self) -> Result<()> {
        for _ in 0..SERIES {
            self.last_id += 1;
            let url = shop::url(self.site, self.host, &format!("/orders/{}", self.last_id));
            self.site.run(
                CLIENT,
                &format!("curl --silent --show-error --fail --max-time 2 --request PUT {url}"),
            )?;
            self.accepted.insert(self.last_id);
        }
        Ok(())
    }
}
