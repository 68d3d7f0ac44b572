//! Installs from a release on a web server, with a client that has nothing else of Berth.

use anyhow::{Result, ensure};
use berth_tests::harness::release::{GITHUB, Release, SHOP_IMAGES};
use berth_tests::harness::site::{Site, System, require_system};
use berth_tests::harness::software::require_software;

use super::{HOST_STATE, on_each_host, step};

#[tokio::test(flavor = "multi_thread")]
async fn hosts_with_apt_dnf_and_neither_serve_the_shop_from_a_download() {
    let Some(disk) = require_system(System::WithDnf).filter(|_| require_software(&SHOP_IMAGES)) else {
        return;
    };
    let site = Site::boot(&disk, 3).await.unwrap();
    site.run("m2", include_str!("only_dnf.sh")).unwrap();
    site.run("m3", "rm /usr/bin/{apt-get,dpkg,dnf}; usermod --shell /bin/tcsh root").unwrap();
    let mut release = step("publish", async || Release::publish(&site).await).await;
    if !release.prepare_shop().await.unwrap() {
        return;
    }
    step("install.sh", async || release.install_cli()).await;
    step("bad downloads", async || bad_downloads_change_nothing(&site, &release)).await;
    step("install", async || release.run("berth install m1 m2 m3")).await;
    site.run("m1", "dpkg --status berth").unwrap();
    site.run("m2", "rpm --query berth docker-ce").unwrap();
    let programs = on_each_host(&site, "cksum /usr/bin/berth*").unwrap();
    assert!(programs.iter().all(|sums| *sums == programs[0]), "{programs:?}");
    step("deploy the shop", async || release.deploy_shop()).await;
    step("upgrade", async || upgrade_from_github(&release)).await;
    step("uninstall", async || release.run("berth uninstall --yes")).await;
    site.run("m2", "! rpm --query berth").unwrap();
    assert_eq!(
        on_each_host(&site, "find /usr/bin /usr/lib -maxdepth 3 -name 'berth*'").unwrap().concat(),
        ""
    );
}

/// The last upgrade uses the plain folder again, and finds the same packages there.
fn upgrade_from_github(release: &Release<'_>) -> Result<()> {
    let from_github = format!("export BERTH_RELEASE_URL='{GITHUB}/download/v{{version}}'");
    release.run("rm ~/.local/bin/berth")?;
    release.run(&format!("{from_github}; curl -fsSL {GITHUB}/latest/download/install.sh | sh"))?;
    release.run(&format!("{from_github}; berth upgrade --force m2"))?;
    release.run("berth upgrade | grep 'Upgraded 0 of 3'").map(drop)
}

fn bad_downloads_change_nothing(site: &Site, release: &Release<'_>) -> Result<()> {
    let (before, version) = (on_each_host(site, HOST_STATE)?, env!("CARGO_PKG_VERSION"));
    // The .rpm is for the second host, so the first host's package has arrived by then.
    let rpm = format!("berth-{version}-1.{}.rpm", std::env::consts::ARCH);
    for (name, cause) in [("SHA256SUMS", "is not valid for the key"), (&rpm, "the download is incomplete")] {
        let file = release.folder.join(version).join(name);
        let whole = std::fs::read(&file)?;
        std::fs::write(&file, &whole[..whole.len() - 1])?;
        let error = release.run("! berth install m1 m2 m3 2>&1")?;
        ensure!(error.contains(cause), "{error}");
        std::fs::write(&file, whole)?;
    }
    ensure!(on_each_host(site, HOST_STATE)? == before, "a host has changed");
    release.run("test ! -e .config/berth").map(drop)
}
