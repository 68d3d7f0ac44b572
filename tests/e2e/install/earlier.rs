//! Upgrades a cluster that `berth install` did not make: one of format 3, installed from its package by its guide.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::command::output;
use berth_tests::harness::package;
use berth_tests::harness::site::{CLIENT, Site, System, require_system};

use super::{boot, on_each_host, power_cut, shop, step, upgrade};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_from_the_package_of_format_3_is_upgraded_under_a_client() {
    if require_system(System::Debian12).is_none() {
        return;
    }
    // This compiles for many minutes the first time, so it comes before the site and its time limit.
    let mut build = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/upgrade.sh"));
    let earlier = output(build.args(["a98e7af6", "package"])).unwrap();
    let Some(site) = boot(System::Debian12, &[]).await else { return };
    let hosts = site.hosts();
    step("install by the guide", async || install(&site, Path::new(earlier.trim()))).await;
    step("deploy the shop", async || shop::deploy(&site, "earlier/usr/bin/berth", &hosts).await).await;
    step("build the package", async || package::build(&site.shared())).await;
    step("upgrade", async || upgrade(&site, "m1 m2 m3 --package /srv/package", &hosts).await).await;
    step("compare the versions", async || dpkg_has_this_version(&site)).await;
    step("power cut", async || power_cut(&site, &hosts).await).await;
}

fn install(site: &Site, package: &Path) -> Result<()> {
    let name = package.file_name().context("a file has a name")?;
    std::fs::copy(package, site.shared().join(name)).context("copy the earlier package")?;
    site.run(CLIENT, &format!("/mnt/tests/upgrade/guide.sh /srv/{}", name.display())).map(drop)
}

fn dpkg_has_this_version(site: &Site) -> Result<()> {
    let installed = on_each_host(site, "dpkg-query --show berth")?;
    ensure!(installed.iter().all(|line| line.contains(env!("CARGO_PKG_VERSION"))), "{installed:?}");
    Ok(())
}
