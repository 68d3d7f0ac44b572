//! Runs the example in `deploy/examples/shop` on three hosts, and checks that no acknowledged order is lost and that
//! two databases never run at once.

mod observer;
mod releases;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::client::{Client, get_ok, read};
use berth_tests::harness::engine::Engine;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_hosts;
use berth_tests::harness::software::{POSTGRES, REDIS, SHOP, require_software};
use berth_tests::harness::wait::until;

use self::observer::{Observer, databases};
use super::LATER;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/examples/shop/compose.yaml");
const IMAGES: [&str; 3] = [POSTGRES, REDIS, SHOP];

struct Shop {
    fleet: Fleet,
    engines: Vec<Engine>,
    observer: Observer,
    variables: BTreeMap<&'static str, &'static str>,
}

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_order_is_lost_and_there_are_never_two_databases() -> Result<()> {
    if !require_hosts() || !require_software(&IMAGES) {
        return Ok(());
    }
    let mut fleet = Fleet::builder().on_hosts().limit(Duration::from_secs(1_200)).start().await;
    fleet.allow_disturbance();
    fleet.allow("recovering the cluster from");
    fleet.load_images(&IMAGES)?;
    let (mut proxies, mut addresses) = (Vec::new(), Vec::new());
    for agent in 0..3 {
        proxies.push(fleet.start_proxy_on_host(agent).await?);
        addresses.push(SocketAddr::new(fleet.address(Member::Agent(agent)).parse()?, 8000));
    }
    let engines: Vec<Engine> = (0..3).map(|agent| fleet.engine(agent)).collect();
    let observer = Observer::start(addresses, engines.clone());
    let mut shop = Shop { fleet, engines, observer, variables: BTreeMap::new() };
    // Unwrap instead of returning the error, because a panic makes the fleet print its logs.
    Box::pin(shop.run()).await.unwrap();
    shop.observer.finish().await;
    drop(proxies);
    shop.fleet.finish().await;
    Ok(())
}

// === impl Shop ===

impl Shop {
    async fn run(&mut self) -> Result<()> {
        self.apply(&[("DB_PASSWORD", "secret")]).await?;
        self.verify("the first deployment").await?;
        self.update_web().await?;
        self.verify("a rolling update, a canary and its rollback").await?;

        let backup = self.fleet.scratch("backup").display().to_string();
        self.berth(&format!("backup save {backup}")).await?;
        let (host, first) = self.database()?;
        self.apply(&[("DB_CONNECTIONS", "50")]).await?;
        let second = self.database()?;
        ensure!(second.0 == host && second.1 != first, "a new container on the same host: {second:?}");
        self.verify("a deployment of the database").await?;

        let instance = self.fleet.instance(host);
        self.berth(&format!("instance drain {instance} --move-volumes --wait --timeout 4m")).await?;
        self.verify("a drain").await?;
        self.berth(&format!("instance activate {instance}")).await?;
        let (moved_to, container) = self.database()?;
        ensure!(moved_to != host, "the database is still on the drained host");

        self.engines[moved_to].kill(&container)?;
        self.verify("a container kill").await?;
        self.partition(moved_to).await?;
        self.verify("a partition").await?;

        let leader = self.fleet.leader().await;
        self.berth("service update shop-db --force").await?;
        self.fleet.kill(Member::Controller(leader));
        self.verify("a leader kill during a deployment of the database").await?;

        self.restore(&backup).await;
        self.verify("a restore").await?;
        ensure!(self.database()?.0 == moved_to, "the database left the newest copy of its volume");
        Ok(())
    }

    /// Updates the `web` service, and checks that no request for the front page fails during the update.
    async fn update_web(&mut self) -> Result<()> {
        let proxy = self.observer.proxies[0];
        let mut connection = None;
        let visitor = Client::start(move || {
            std::thread::park_timeout(Duration::from_millis(50));
            get_ok(proxy, "/", &mut connection)
        });
        // Only version 1 of the shop starts slowly. Version 2 is started many times, so a slow start would make the
        // test minutes longer.
        self.apply(&[("VERSION", "2"), ("START_SECONDS", "1")]).await?;
        self.serves(&["2"])?;
        self.berth("service update shop-web -t shop-web:1 --strategy canary=30%/10m").await?;
        until("the canary gets requests", LATER, async || self.serves(&["1", "2"])).await;
        self.observer.verify("the start of a canary").await;
        self.berth("service rollback shop-web --wait --timeout 4m").await?;
        self.serves(&["2"])?;
        let seen = visitor.finish();
        ensure!(seen.successes > 0 && seen.failures.is_empty(), "{seen:?}");
        Ok(())
    }

    async fn partition(&mut self, host: usize) -> Result<()> {
        let earlier = self.fleet.api().service("shop-db").await?.events;
        self.fleet.partition(Member::Agent(host));
        until("the service says that it waits for its volume", LATER, async || {
            let mut events = self.fleet.api().service("shop-db").await?.events;
            events.retain(|event| !earlier.contains(event));
            ensure!(events.iter().any(|event| event.message().contains("shop_data")), "{events:?}");
            Ok(())
        })
        .await;
        until("web runs on the other hosts", LATER, async || self.fleet.running("shop-web", 2).await).await;
        let running = databases(&self.engines)?;
        ensure!(running.iter().all(|(on, _)| *on == host), "a database started elsewhere: {running:?}");
        self.fleet.heal(Member::Agent(host));
        Ok(())
    }

    /// Restores the controllers from `backup`, which predates two deployments of the database and the move of its
    /// volume.
    async fn restore(&mut self, backup: &str) {
        for member in (0..3).map(Member::Controller) {
            self.fleet.kill(member);
            self.fleet.lose_disk(member);
        }
        self.fleet.start_with(Member::Controller(0), &["--restore", backup]).await;
        for other in [1, 2] {
            self.fleet.start(Member::Controller(other)).await;
        }
        until("the database runs with the settings of the backup", LATER, async || {
            let (host, container) = self.database()?;
            let arguments = self.engines[host].docker(&["inspect", "--format", "{{.Args}}", &container])?;
            ensure!(arguments.contains("max_connections=100"), "{arguments}");
            Ok(())
        })
        .await;
    }

    #[expect(clippy::print_stderr, reason = "a failure of this long test should show the last step")]
    async fn verify(&self, step: &str) -> Result<()> {
        eprintln!("verifying {step}");
        self.berth("service wait shop-db shop-queue shop-web shop-worker --timeout 4m").await?;
        self.observer.verify(step).await;
        Ok(())
    }

    async fn apply(&mut self, changes: &[(&'static str, &'static str)]) -> Result<()> {
        self.variables.extend(changes.iter().copied());
        let mut command = self.fleet.berth_command(&["apply", "-f", FILE, "--wait", "--timeout", "5m"])?;
        let output = command.envs(&self.variables).output().await?;
        ensure!(output.status.success(), "apply {changes:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    async fn berth(&self, line: &str) -> Result<String> {
        self.fleet.berth(&line.split(' ').collect::<Vec<_>>()).await
    }

    /// Returns the host number and container id of the only running database.
    fn database(&self) -> Result<(usize, String)> {
        let mut running = Vec::from_iter(databases(&self.engines)?);
        ensure!(running.len() == 1, "running databases: {running:?}");
        Ok(running.remove(0))
    }

    /// Checks that requests through all the proxies are served by exactly these versions.
    fn serves(&self, versions: &[&str]) -> Result<()> {
        let mut seen = BTreeSet::new();
        for proxy in self.observer.proxies.iter().cycle().take(18) {
            let page: BTreeMap<String, String> = serde_json::from_str(&read(*proxy, "/", &mut None)?)?;
            seen.extend(page.into_values());
        }
        ensure!(seen.iter().eq(versions), "versions {seen:?} respond instead of {versions:?}");
        Ok(())
    }
}
