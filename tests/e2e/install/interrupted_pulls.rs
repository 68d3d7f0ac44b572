//! Tests that a power cut during or after a pull leaves no image with empty files, with both of Docker's image stores.

use std::process::Command;

use anyhow::{Result, ensure};
use berth_tests::harness::command::output;
use berth_tests::harness::require_shell_image;
use berth_tests::harness::site::{CLIENT, Site, System, require_system};
use berth_tests::harness::wait::try_until;

use super::{PATIENCE, step};

/// Builds `$1/VERSION.tar`. Its page is in one layer, and a large one follows, which keeps the pull going.
const BUILD: &str = r#"cd "$(mktemp -d)"; echo "version $2" >page-$2; head -c 40M /dev/urandom >filler
printf 'FROM berth-shell:1\nCOPY page-%s /site/\nCOPY filler /\nCMD ["httpd", "-f", "-p", "8100", "-h", "/site"]\n' $2 >Dockerfile
image=$(docker build --quiet .); docker save --output "$1/$2.tar" $image; chmod a+r "$1/$2.tar"
docker rmi $image; rm -r "$PWD""#;
const FIND_PAGE: &str = "find /var/lib/docker /var/lib/containerd -name page-VERSION -size +0 | grep -q .";

#[tokio::test(flavor = "multi_thread")]
async fn the_containerd_store_serves_whole_files() {
    Box::pin(cut_power_in_deployments(System::Debian13)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_classic_store_serves_whole_files() {
    Box::pin(cut_power_in_deployments(System::Debian12)).await.unwrap();
}

async fn cut_power_in_deployments(system: System) -> Result<()> {
    let Some(disk) = require_system(system).filter(|_| require_shell_image()) else { return Ok(()) };
    let site = Site::boot(&disk, 1).await?;
    site.install_all()?;
    step("cut the power after a pull", async || {
        deploy(&site, 1)?;
        serves(&site, 1).await?;
        cut_power(&site)?;
        serves(&site, 1).await
    })
    .await;
    step("cut the power during a pull", async || {
        let find = FIND_PAGE.replace("VERSION", "2");
        let freeze =
            format!("until {find}; do :; done; systemctl kill --signal STOP berth-agent; touch /run/frozen");
        site.run("m1", &format!("systemd-run sh -c '{freeze}'"))?;
        deploy(&site, 2)?;
        try_until(PATIENCE, async || site.run("m1", "test -e /run/frozen")).await?;
        let records = site.run("m1", "sleep 2; ls /var/lib/berth-agent/pulls")?;
        ensure!(!records.is_empty(), "the pull had ended before the agent was frozen");
        cut_power(&site)?;
        // The release may have failed with its host.
        try_until(PATIENCE, async || site.berth("compose up -d --wait")).await?;
        serves(&site, 2).await
    })
    .await;
    Ok(())
}

fn deploy(site: &Site, version: u32) -> Result<()> {
    output(Command::new("bash").args(["-ec", BUILD, "build"]).arg(site.shared()).arg(version.to_string()))?;
    let image = site.berth(&format!("image push --archive /srv/{version}.tar site:{version}"))?;
    let service = format!("{{image: \"{}\", ports: [\"8100:8100\"]}}", image.trim());
    site.run(CLIENT, &format!("echo '{{name: site, services: {{web: {service}}}}}' >compose.yaml"))?;
    site.run(CLIENT, "berth compose up -d >>deployments 2>&1 &").map(drop)
}

/// Docker's own syncs commit the names of the files, but not their content.
fn cut_power(site: &Site) -> Result<()> {
    site.run("m1", "touch /var/lib/docker/canary; sync /var/lib/docker/canary")?;
    site.power_off(&["m1"])?;
    site.power_on(&["m1"])
}

async fn serves(site: &Site, version: u32) -> Result<()> {
    let request =
        format!("curl --silent --show-error --fail --max-time 2 http://10.0.0.11:8100/page-{version}");
    let page = try_until(PATIENCE, async || site.run(CLIENT, &request)).await?;
    ensure!(page.trim() == format!("version {version}"), "the page is {page:?}");
    Ok(())
}
