//! Upgrades clusters that were installed from earlier packages: of format 3 by its guide, and of later formats by their CLI.

mod during_release;

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::package;
use berth_tests::harness::site::{CLIENT, SSH_CONFIG, Site, System, require_system};
use berth_tests::harness::software::SHOP;
use serde_json::{Value, json};

use super::{boot, on_each_host, power_cut, shop, step, upgrade};

const BY_GUIDE: &str = "/mnt/tests/upgrade/guide.sh $PACKAGE";
const BY_CLI: &str = "dpkg-deb --extract $PACKAGE earlier
    earlier/usr/bin/berth install m1 m2 m3 --package $PACKAGE --ssh-config $SSH_CONFIG";
const EARLIER_CLI: &str = "earlier/usr/bin/berth";

/// Whether the hosts have unreserved memory during the upgrade.
#[derive(Clone, Copy, PartialEq)]
enum Room {
    Plenty,
    None,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_from_the_package_of_format_3_is_upgraded_under_a_client() {
    Box::pin(upgrade_from("a98e7af6", BY_GUIDE, Room::Plenty)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_from_the_package_of_format_4_is_upgraded_under_a_client() {
    Box::pin(upgrade_from("4d875c61", BY_CLI, Room::Plenty)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_cluster_from_the_package_of_format_5_is_upgraded_under_a_client() {
    Box::pin(upgrade_from("17ff75ec", BY_CLI, Room::None)).await;
}

/// `commands` install a cluster from `$PACKAGE`, and unpack that package in the folder `earlier`.
async fn upgrade_from(commit: &str, commands: &str, room: Room) {
    if require_system(System::Debian12).is_none() {
        return;
    }
    let earlier = package::earlier(commit).expect("build the earlier package");
    let Some(site) = boot(System::Debian12, &[]).await else { return };
    let hosts = site.hosts();
    step("install", async || install(&site, &earlier, commands)).await;
    step("deploy the shop", async || shop::deploy(&site, EARLIER_CLI, &hosts).await).await;
    step("build the package", async || package::build(&site.shared())).await;
    let upgrade = async || upgrade(&site, "m1 m2 m3 --package /srv/package", &hosts).await;
    if room == Room::None {
        step("fill the hosts", async || fill(&site)).await;
        step("upgrade", async || keeps_tasks_and_orders(&site, upgrade).await).await;
    } else {
        step("upgrade", upgrade).await;
    }
    step("read the backup", async || site.berth("backup inspect $(find ~ -path '*/upgrades/*.backup')"))
        .await;
    step("compare the versions", async || dpkg_has_this_version(&site)).await;
    step("power cut", async || power_cut(&site, &hosts).await).await;
}

fn install(site: &Site, package: &Path, commands: &str) -> Result<()> {
    let name = package.file_name().context("a file has a name")?;
    std::fs::copy(package, site.shared().join(name)).context("copy the earlier package")?;
    site.run(CLIENT, &format!("PACKAGE=/srv/{} SSH_CONFIG={SSH_CONFIG}; {commands}", name.display()))
        .map(drop)
}

/// Reserves the rest of each host's memory for a service that could run on any host.
fn fill(site: &Site) -> Result<()> {
    // The largest comes first, because it fits only on the host that it is meant for.
    for (number, mib) in free_memory_mib(site)?.into_iter().rev().enumerate() {
        let name = format!("filler-{number}");
        let container =
            json!({"name": "filler", "image": SHOP, "command": ["sleep", "9999"], "memoryReservation": mib});
        let definition = json!({"family": name, "containerDefinitions": [container]});
        let commands = format!(
            "echo '{definition}' >filler.json; {EARLIER_CLI} task-definition register --file filler.json
            {EARLIER_CLI} service create {name} --task-definition {name} --desired-count 1 --wait"
        );
        site.run(CLIENT, &commands)?;
    }
    let free = free_memory_mib(site)?;
    ensure!(free == [0; 3], "the hosts still have {free:?} MiB");
    Ok(())
}

/// Returns the unreserved memory of each host, in ascending order.
fn free_memory_mib(site: &Site) -> Result<Vec<u64>> {
    let listed: Value = serde_json::from_str(&site.berth("instance list --output json")?)?;
    let instances = listed["containerInstances"].as_array().context("no instances are listed")?;
    let resources =
        instances.iter().filter_map(|instance| instance["remainingResources"].as_array()).flatten();
    let memory = resources.filter(|resource| resource["name"] == "MEMORY");
    let mut free = Vec::from_iter(memory.filter_map(|resource| resource["integerValue"].as_u64()));
    free.sort_unstable();
    Ok(free)
}

async fn keeps_tasks_and_orders(site: &Site, upgrade: impl AsyncFnOnce() -> Result<()>) -> Result<()> {
    let tasks = || site.berth("task list --output name | sort");
    let before = tasks()?;
    shop::order_during(site, upgrade).await?;
    let after = tasks()?;
    ensure!(after == before, "the tasks were:\n{before}They are now:\n{after}");
    Ok(())
}

fn dpkg_has_this_version(site: &Site) -> Result<()> {
    let installed = on_each_host(site, "dpkg-query --show berth")?;
    ensure!(installed.iter().all(|line| line.contains(env!("CARGO_PKG_VERSION"))), "{installed:?}");
    Ok(())
}
