//! Takes blank machines through the life of a cluster, with the commands of an operator on another machine: install,
//! restarts of Docker and the agent, the shop, a power cut, an upgrade and uninstall.
//!
//! The tests after the first repeat it on less friendly hosts.

mod alone;
mod availability;
mod changes;
mod drill;
mod earlier;
mod hosts;
mod interrupted_pulls;
mod ipv6;
mod memory;
mod mistakes;
mod power_cuts;
mod preflight;
mod release;
mod restarts;
pub(super) mod restore;
mod rollbacks;
mod shop;
mod start_failures;
mod tutorial;

use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::require_shell_image;
use berth_tests::harness::requirement::require_registry;
use berth_tests::harness::site::{CLIENT, PROGRAMS, SSH_CONFIG, Site, System, require_system};
use berth_tests::harness::software::require_software;
use berth_tests::harness::wait::try_until;
use tokio::time::Instant;

use super::SOON;

/// The timeout for each wait. Three machines with unoptimised binaries share two cores with other tests.
const PATIENCE: Duration = Duration::from_secs(300);
/// Prints what an installation would change on a host.
const HOST_STATE: &str = "find /etc /usr/bin /usr/local /usr/lib/systemd/system -printf '%p %s %T@\\n' | sort; \
                          ls /var/lib; nft --stateless list ruleset";

#[tokio::test(flavor = "multi_thread")]
async fn blank_machines_serve_the_shop_through_a_power_cut_and_an_upgrade() {
    let check = "docker info | grep io.containerd.snapshotter; docker buildx version";
    Box::pin(grow_from_one_host(System::Debian13, check)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shop_runs_on_the_oldest_supported_docker() {
    Box::pin(grow_from_one_host(System::Debian12, "docker info | grep 'Server Version: 20.10'")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shop_runs_behind_ufw() {
    let Some(site) = boot(System::Debian13, &[]).await else { return };
    // The operator opens SSH and the port of the shop. Everything else is up to `berth install`.
    on_each_host(&site, "ufw allow 22/tcp; ufw allow 8000/tcp; ufw --force enable; systemctl enable ufw")
        .unwrap();
    install_and_operate(&site, "m1 m2 m3 --private-network 10.0.0.0/24", &site.hosts()).await;
    on_each_host(&site, "ufw status | grep 'Status: active'").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shop_runs_behind_firewalld_2() {
    let Some(site) = boot(System::Debian13, &[]).await else { return };
    let start = "firewall-offline-cmd --add-port 8000/tcp; systemctl enable --now firewalld; \
                 systemctl restart docker; firewall-cmd --version | grep '^2'";
    on_each_host(&site, start).unwrap();
    install_and_operate(&site, "m1 m2 m3 --private-network 10.0.0.0/24", &site.hosts()).await;
    on_each_host(&site, "firewall-cmd --state").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shop_runs_with_a_host_behind_nat() {
    let Some(site) = boot(System::Debian13, &["m3"]).await else { return };
    install_and_operate(&site, "m1 m2 m3", &["m1", "m2"]).await;
}

/// `docker_check` is a line that fails unless a host has the Docker that the test is about.
async fn grow_from_one_host(system: System, docker_check: &str) {
    let Some(registry) = require_registry().filter(|_| require_shell_image()) else { return };
    let Some(site) = boot(system, &[]).await else { return };
    step("dry run", async || dry_run(&site)).await;
    step("install on one host, with sudo", async || site.install("admin@m1 --zone a").map(drop)).await;
    step("restart Docker and the agent", async || restarts::change_nothing(&site, &registry).await).await;
    step("check Docker", async || site.run("m1", docker_check)).await;
    install_and_operate(&site, "admin@m1 m2 m3 --zone a,b,c", &site.hosts()).await;
}

/// Boots three hosts that have the shop's images. `None` means that the test is skipped.
async fn boot(system: System, behind_nat: &[&str]) -> Option<Site> {
    let disk = require_system(system)?;
    if !require_software(&shop::IMAGES) {
        return None;
    }
    let site = step("boot", async || Site::boot_with_nat(&disk, 3, behind_nat).await).await;
    step("load the images", async || site.load_images(&shop::IMAGES)).await;
    Some(site)
}

/// `public` are the hosts whose proxies the client can reach.
async fn install_and_operate(site: &Site, arguments: &str, public: &[&str]) {
    step("install on three hosts", async || site.install(arguments).map(drop)).await;
    step("status", async || healthy(site).await).await;
    step("deploy the shop", async || shop::deploy(site, "berth", public).await).await;
    step("power cut", async || power_cut(site, public).await).await;
    // The hosts already have this version.
    let again = format!("--force --package {PROGRAMS}");
    step("upgrade", async || upgrade(site, &again, public).await).await;
    step("uninstall", async || uninstall(site).await).await;
}

/// Runs a step and prints its duration. It panics on a failure, because that makes the site print its journals.
#[expect(clippy::print_stderr, reason = "a long test should show where its time goes")]
async fn step<T>(name: &str, work: impl AsyncFnOnce() -> Result<T>) -> T {
    let start = Instant::now();
    let result = work().await;
    eprintln!("{name}: {:.1?}", start.elapsed());
    result.unwrap_or_else(|error| panic!("{name}: {error:#}"))
}

fn on_each_host(site: &Site, line: &str) -> Result<Vec<String>> {
    site.hosts().into_iter().map(|host| site.run(host, line)).collect()
}

fn dry_run(site: &Site) -> Result<()> {
    let before = on_each_host(site, HOST_STATE)?;
    site.install("admin@m1 m2 m3 --dry-run")?;
    for (before, after) in before.iter().zip(on_each_host(site, HOST_STATE)?) {
        let new = || after.lines().filter(|line| !before.contains(line)).collect::<Vec<_>>();
        ensure!(*before == after, "a host has changed: {:?}", new());
    }
    let files = site.run(CLIENT, "find . -type f -path '*berth*'")?;
    ensure!(files.is_empty(), "the operator has new files: {files}");
    Ok(())
}

/// Waits until `berth status` reports no fault and every host is registered, with an address that others can use.
async fn healthy(site: &Site) -> Result<()> {
    try_until(PATIENCE, async || {
        let status = site.berth("status --output json")?;
        ensure!(!status.contains("\"127.0."), "something has a loopback address: {status}");
        let instances = site.berth("instance list --output name")?;
        ensure!(instances.lines().count() == site.hosts().len(), "container instances: {instances}");
        Ok(())
    })
    .await
}

async fn power_cut(site: &Site, public: &[&str]) -> Result<()> {
    site.power_off(&site.hosts())?;
    site.power_on(&site.hosts())?;
    shop::has_all_orders(site, public).await?;
    healthy(site).await?;
    let tasks = site.berth("task list --service shop-db --all --output json")?;
    let reasons: Vec<&str> = tasks.lines().filter(|line| line.contains("\"stoppedReason\"")).collect();
    ensure!(
        reasons.iter().any(|reason| reason.contains("host restarted")),
        "no restart is named: {reasons:?}"
    );
    shop::even_out(site).await
}

/// Upgrades under a client, and checks that Berth's processes are replaced and the shop's containers are not.
async fn upgrade(site: &Site, arguments: &str, public: &[&str]) -> Result<()> {
    let invocations =
        "systemctl show --property InvocationID --value berth-controller berth-agent berth-proxy";
    let (processes, containers) = (on_each_host(site, invocations)?.concat(), shop::containers(site)?);
    shop::visit_during(site, public, || {
        site.berth(&format!("upgrade {arguments} --ssh-config {SSH_CONFIG}"))
    })?;
    let now = on_each_host(site, invocations)?.concat();
    ensure!(now.split_whitespace().all(|id| !processes.contains(id)), "a unit was not restarted");
    healthy(site).await?;
    shop::has_all_orders(site, public).await?;
    // A subset, because a surplus task of an earlier step may have stopped meanwhile.
    let now = shop::containers(site)?;
    ensure!(
        now.is_subset(&containers),
        "containers have started: {:#?}\n{}",
        &now - &containers,
        site.berth("events --since 10m").unwrap_or_else(|error| error.to_string())
    );
    Ok(())
}

async fn uninstall(site: &Site) -> Result<()> {
    site.berth(&format!("uninstall --yes --ssh-config {SSH_CONFIG}"))?;
    let leftovers = "pgrep --list-full '^berth' || true; find /usr/bin -name 'berth*'; \
                     docker ps --quiet --filter label=berth.task; ip -brief link | grep '^berth' || true";
    try_until(SOON, async || {
        let left = on_each_host(site, leftovers)?;
        ensure!(left.concat().is_empty(), "left on the hosts: {left:?}");
        Ok(())
    })
    .await?;
    let volumes = on_each_host(site, "docker volume ls --quiet")?.concat();
    ensure!(volumes.contains("shop_data"), "the database was deleted without --delete-data: {volumes}");
    Ok(())
}
