//! Runs the installer's commands a second time: after an interruption, with a bad package, and as hosts come and go.
//! The hosts have a public and a private link, and the operator uses the public one.

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::site::{CLIENT, PROGRAMS, SSH_CONFIG, Site, System, require_system};
use berth_tests::harness::wait::try_until;

use super::{PATIENCE, on_each_host, step};

const FIRST_THREE: &str = "203.0.113.11 203.0.113.12 203.0.113.13";
/// The address and the rule that Tailscale adds to a host.
const TAILSCALE: &str = "ip tuntap add tailscale0 mode tun; ip link set tailscale0 up
    ip address add 100.100.0.${HOSTNAME#m}/32 dev tailscale0
    iptables -I INPUT -s 100.64.0.0/10 ! -i tailscale0 -j DROP";

#[tokio::test(flavor = "multi_thread")]
async fn hosts_are_added_lost_and_removed_and_a_bad_upgrade_stops() {
    let Some(disk) = require_system(System::Debian13) else { return };
    let site = Site::boot(&disk, 4).await.unwrap();
    site.add_public_links().unwrap();
    on_each_host(&site, TAILSCALE).unwrap();
    site.run("m2", "systemctl stop docker.socket; apt-get purge docker.io docker-cli containerd runc")
        .unwrap();
    step("interrupted install", async || interrupted_install(&site).await).await;
    site.berth("cluster create kept").unwrap();
    step("bad upgrade", async || bad_upgrade(&site).await).await;
    step("remove a host and add it again", async || {
        site.berth("uninstall --yes 203.0.113.11")?;
        consists_of(&site, &["m2", "m3"]).await?;
        site.install("203.0.113.11")?;
        consists_of(&site, &["m1", "m2", "m3"]).await
    })
    .await;
    step("replace a lost host", async || replace_lost_host(&site).await).await;
    step("uninstall and install", async || {
        site.berth("uninstall --yes")?;
        site.install("203.0.113.11 203.0.113.12 203.0.113.14")?;
        site.berth("cluster list | grep kept")?;
        consists_of(&site, &["m1", "m2", "m4"]).await
    })
    .await;
    site.berth("uninstall --yes --delete-data").unwrap();
    assert_eq!(site.run("m1", "find /etc /var/lib /usr/bin -maxdepth 2 -name 'berth*'").unwrap(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_on_a_public_network_are_encrypted_and_a_narrow_path_is_cured() {
    let Some(disk) = require_system(System::Debian13) else { return };
    let site = Site::boot(&disk, 2).await.unwrap();
    site.add_public_links().unwrap();
    on_each_host(&site, "ip link set eth0 down").unwrap();
    site.install("203.0.113.11 203.0.113.12").unwrap();
    on_each_host(&site, "wg show berth-wg endpoints | grep 203.0.113").unwrap();

    let narrow =
        "nft 'add table ip path; add chain ip path narrow { type filter hook prerouting priority -400; };
        add rule ip path narrow iifname eth1 ip protocol udp ip length > 1400 drop'";
    on_each_host(&site, narrow).unwrap();
    step("apply the doctor's cure", async || {
        let flag = try_until(PATIENCE, async || {
            let report = failure(&site, "doctor")?;
            let (_, rest) = report.split_once("--network-mtu ").with_context(|| report.clone())?;
            Ok(format!("--network-mtu {}", rest[..4].parse::<u16>()?))
        })
        .await?;
        let cure =
            format!("sed -i 's/^BERTH_FLAGS=/&{flag} /' /etc/berth/agent.env; systemctl restart berth-agent");
        on_each_host(&site, &cure)?;
        try_until(PATIENCE, async || {
            on_each_host(&site, r#"curl --silent localhost:7411/peers | grep '"status":"ok"'"#)?;
            site.berth("doctor")
        })
        .await
    })
    .await;
}

/// Kills the installer as soon as the first controller runs, and repeats it.
async fn interrupted_install(site: &Site) -> Result<()> {
    let flags = format!("{FIRST_THREE} --zone a,b,c --domain apps.example.com");
    let install = format!("berth install {flags} --package {PROGRAMS} --ssh-config {SSH_CONFIG}");
    site.run(CLIENT, &format!("{install} >install.log 2>&1 &"))?;
    let started = try_until(PATIENCE, async || site.run("m1", "systemctl is-active berth-controller")).await;
    started.with_context(|| site.run(CLIENT, "cat install.log").unwrap_or_default())?;
    site.run(CLIENT, "pkill -KILL -x berth")?;
    site.install(&flags)?;
    consists_of(site, &["m1", "m2", "m3"]).await?;
    site.run("m2", "ip link show berth-vx | grep 'mtu 1350'")?;
    site.run("m3", "grep -e '--traffic-domain apps.example.com' /etc/berth/controller.env")?;
    site.berth("doctor")?;
    let plan = site.install(&format!("{flags} --dry-run"))?;
    ensure!(plan.matches("nothing to change").count() == 3, "{plan}");
    Ok(())
}

/// Offers a package whose proxy cannot start, and then the good one again.
async fn bad_upgrade(site: &Site) -> Result<()> {
    let build = format!(
        "mkdir bad; ln -s {PROGRAMS}/berth{{,-agent,-controller}} bad
        printf '#!/bin/sh\\n[ $1 != --version ] || exit 0; echo this proxy is broken >&2; exit 1\\n' >bad/berth-proxy"
    );
    site.run(CLIENT, &build)?;
    let error = failure(site, "upgrade --package bad")?;
    ensure!(error.contains("this proxy is broken"), "the cause is not named: {error}");
    let changed = on_each_host(site, "find /usr/bin -name berth-proxy -size -2")?.concat();
    ensure!(changed.lines().count() == 1, "it did not stop at the first host: {changed}");
    let repaired = site.berth(&format!("upgrade --package {PROGRAMS}"))?;
    ensure!(repaired.contains("Upgraded 1 of 3"), "{repaired}");
    consists_of(site, &["m1", "m2", "m3"]).await
}

async fn replace_lost_host(site: &Site) -> Result<()> {
    let error = failure(site, "uninstall --yes --lost m3")?;
    ensure!(error.contains("still connected"), "{error}");
    site.power_off(&["m3"])?;
    site.run("m4", "hostname m3")?;
    let error = failure(site, &format!("install 203.0.113.14 --package {PROGRAMS}"))?;
    ensure!(error.contains("berth uninstall --lost m3"), "{error}");
    try_until(PATIENCE, async || site.berth("uninstall --yes --lost m3")).await?;
    site.install("203.0.113.14")?;
    consists_of(site, &["m1", "m2", "m4"]).await
}

/// Waits until the installation is healthy, and exactly these hosts run its agents, proxies and controllers.
async fn consists_of(site: &Site, hosts: &[&str]) -> Result<()> {
    try_until(PATIENCE, async || {
        let (status, controllers) = (site.berth("status")?, site.berth("controller list")?);
        for state in ["reachable", "connected"] {
            ensure!(status.contains(&format!("{0} of {0} {state}", hosts.len())), "{status}");
        }
        for host in hosts {
            ensure!(controllers.contains(&site.address(host)), "{controllers}");
            site.run(host, "systemctl is-active berth-proxy")?;
        }
        Ok(())
    })
    .await
}

/// Runs `berth`, which must fail, and returns all that it printed.
fn failure(site: &Site, arguments: &str) -> Result<String> {
    site.run(CLIENT, &format!("! berth {arguments} 2>&1"))
}
