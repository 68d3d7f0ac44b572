//! Upgrades a full cluster of 0.6.0 in the middle of a project's release, and then returns to a release of 0.6.0.

use anyhow::{Result, ensure};
use berth_tests::harness::package;
use berth_tests::harness::site::{CLIENT, Site, System, require_system};
use berth_tests::harness::wait::try_until;

use super::super::{PATIENCE, boot, shop, step, upgrade};
use super::{BY_CLI, EARLIER_CLI, dpkg_has_this_version, fill, install, keeps_tasks_and_orders};

/// The order that ends the migration. No client of the shop reaches this number.
const LAST_ORDER: usize = 1_000_000_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_full_cluster_of_format_6_is_upgraded_during_a_release_and_rolled_back() {
    if require_system(System::Debian13).is_none() {
        return;
    }
    let earlier = package::earlier("b6abf8f7").expect("build the earlier package");
    let Some(site) = boot(System::Debian13, &[]).await else { return };
    let hosts = site.hosts();
    step("install", async || install(&site, &earlier, BY_CLI)).await;
    step("deploy the shop", async || shop::deploy(&site, EARLIER_CLI, &hosts).await).await;
    step("build the package", async || package::build(&site.shared())).await;
    step("begin a release", async || begin_release(&site).await).await;
    step("fill the hosts", async || fill(&site)).await;

    let upgrade = async || upgrade(&site, "m1 m2 m3 --package /srv/package", &hosts).await;
    step("upgrade", async || keeps_tasks_and_orders(&site, upgrade).await).await;
    step("compare the versions", async || dpkg_has_this_version(&site)).await;

    let other_tasks = || site.berth("compose -p shop ps --quiet db queue worker | sort").unwrap();
    let before = other_tasks();
    step("finish the release", async || shop::order_during(&site, async || finish_release(&site)).await)
        .await;
    step("roll back", async || shop::order_during(&site, async || roll_back(&site)).await).await;
    step("read the orders", async || shop::has_all_orders(&site, &hosts).await).await;
    assert_eq!(other_tasks(), before, "a service that no release changed has restarted");
}

/// Deploys version 2 with the earlier CLI, which goes on waiting, and returns when the migration runs.
async fn begin_release(site: &Site) -> Result<()> {
    let files = "-f /mnt/deploy/examples/shop/compose.yaml -f /mnt/tests/e2e/install/earlier/migration.yaml";
    let up = format!(
        "DB_PASSWORD=secret START_SECONDS=0 VERSION=2 LAST_ORDER={LAST_ORDER} \
         {EARLIER_CLI} compose {files} up --wait --wait-timeout 30m; echo $? >released"
    );
    site.run(CLIENT, &format!("flock releasing sh -c '{up}' >release.log 2>&1 &"))?;

    let is_migrating = format!("{EARLIER_CLI} task list --service shop-migrate | grep RUNNING");
    try_until(PATIENCE, async || site.run(CLIENT, &is_migrating).map(drop)).await
}

fn finish_release(site: &Site) -> Result<()> {
    serves_version(site, 1)?;
    let order = shop::url(site, "m1", &format!("/orders/{LAST_ORDER}"));
    site.run(CLIENT, &format!("curl --silent --fail --request PUT {order}"))?;

    let exit_code = site.run(CLIENT, "flock releasing cat released")?;
    ensure!(exit_code.trim() == "0", "the release failed:\n{}", site.run(CLIENT, "cat release.log")?);
    serves_version(site, 2)
}

fn roll_back(site: &Site) -> Result<()> {
    site.berth("compose -p shop rollback 1")?;
    serves_version(site, 1)
}

fn serves_version(site: &Site, version: u32) -> Result<()> {
    for host in site.hosts() {
        let page = site.run(CLIENT, &format!("curl --silent --fail {}", shop::url(site, host, "/")))?;
        ensure!(page.contains(&format!("\"{version}\"")), "{host} does not serve version {version}: {page}");
    }
    Ok(())
}
