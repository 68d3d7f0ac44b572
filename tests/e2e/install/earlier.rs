//! Upgrades clusters that were installed from earlier packages: of format 3 by its guide, and of format 4 by its CLI.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::command::output;
use berth_tests::harness::package;
use berth_tests::harness::site::{CLIENT, SSH_CONFIG, Site, System, require_system};

use super::{boot, on_each_host, power_cut, shop, step, upgrade};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_from_the_package_of_format_3_is_upgraded_under_a_client() {
    Box::pin(upgrade_from("a98e7af6", "/mnt/tests/upgrade/guide.sh $PACKAGE")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_from_the_package_of_format_4_is_upgraded_under_a_client() {
    let commands = format!(
        "dpkg-deb --extract $PACKAGE earlier
        earlier/usr/bin/berth install m1 m2 m3 --package $PACKAGE --ssh-config {SSH_CONFIG}"
    );
    Box::pin(upgrade_from("4d875c61", &commands)).await;
}

/// `commands` install a cluster from `$PACKAGE`, and unpack that package in the folder `earlier`.
async fn upgrade_from(commit: &str, commands: &str) {
    if require_system(System::Debian12).is_none() {
        return;
    }
    // This compiles for many minutes the first time, so it comes before the site and its time limit.
    let mut build = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/upgrade.sh"));
    let earlier = output(build.args([commit, "package"])).expect("build the earlier package");
    let Some(site) = boot(System::Debian12, &[]).await else { return };
    let hosts = site.hosts();
    step("install", async || install(&site, Path::new(earlier.trim()), commands)).await;
    step("deploy the shop", async || shop::deploy(&site, "earlier/usr/bin/berth", &hosts).await).await;
    step("build the package", async || package::build(&site.shared())).await;
    step("upgrade", async || upgrade(&site, "m1 m2 m3 --package /srv/package", &hosts).await).await;
    step("read the backup", async || site.berth("backup inspect $(find ~ -path '*/upgrades/*.backup')"))
        .await;
    step("compare the versions", async || dpkg_has_this_version(&site)).await;
    step("power cut", async || power_cut(&site, &hosts).await).await;
}

fn install(site: &Site, package: &Path, commands: &str) -> Result<()> {
    let name = package.file_name().context("a file has a name")?;
    std::fs::copy(package, site.shared().join(name)).context("copy the earlier package")?;
    site.run(CLIENT, &format!("PACKAGE=/srv/{}; {commands}", name.display())).map(drop)
}

fn dpkg_has_this_version(site: &Site) -> Result<()> {
    let installed = on_each_host(site, "dpkg-query --show berth")?;
    ensure!(installed.iter().all(|line| line.contains(env!("CARGO_PKG_VERSION"))), "{installed:?}");
    Ok(())
}
