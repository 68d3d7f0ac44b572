//! Tests that what Berth puts on a host outlasts a power cut that follows at once.

use anyhow::{Result, ensure};
use berth_tests::harness::site::{CLIENT, PROGRAMS, SSH_CONFIG, Site, System, require_system};
use berth_tests::harness::wait::try_until;

use super::{PATIENCE, healthy, on_each_host, step};

/// Prints every file and link that an installation puts on a host, with its content.
const INSTALLED: &str = "find /etc/berth /etc/docker /etc/systemd/system /usr/bin/berth* /usr/lib/systemd/system/berth-* \
                         -type l -print -o -type f -exec cksum {} + | sort";
const CONTROLLER_PID: &str = "systemctl show --property MainPID berth-controller";

#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_loses_what_was_not_synced() {
    let Some(disk) = require_system(System::Debian13) else { return };
    let site = Site::boot(&disk, 1).await.unwrap();
    let write = "for folder in /etc /var/lib/docker; do echo synced >$folder/canary; sync $folder/canary $folder; done
        for folder in /etc /var/lib/docker; do echo unsynced >>$folder/canary; done";
    site.run("m1", write).unwrap();
    site.power_off(&["m1"]).unwrap();
    site.power_on(&["m1"]).unwrap();
    assert_eq!(site.run("m1", "cat /etc/canary /var/lib/docker/canary").unwrap(), "synced\nsynced\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_and_rotated_keys_outlast_power_cuts_and_damaged_keys_are_replaced() {
    let Some(disk) = require_system(System::Debian13) else { return };
    let site = Site::boot(&disk, 3).await.unwrap();
    step("install", async || {
        site.install_all()?;
        site.berth("secret create password kept")?;
        cut_power(&site).await
    })
    .await;
    step("upgrade", async || {
        site.berth(&format!("upgrade m2 --force --no-backup --package {PROGRAMS}"))?;
        cut_power(&site).await
    })
    .await;
    step("start a rotation", async || start_rotation(&site).await).await;
    step("finish it", async || finish_rotation(&site).await).await;
    step("repair damaged keys", async || repair(&site).await).await;
}

async fn start_rotation(site: &Site) -> Result<()> {
    site.run(CLIENT, "cp -r .config/berth/installations/default stale")?;
    site.berth("rotate prepare all")?;
    fails_with(site, "rotate distribute m1", "do not have the keys yet: 10.0.0.1")?;
    let restarted = site.berth("rotate distribute --output name")?;
    ensure!(restarted.lines().count() == 2 && !restarted.contains("m1"), "restarted: {restarted}");
    site.berth("rotate start")?;
    cut_power(site).await
}

async fn finish_rotation(site: &Site) -> Result<()> {
    let before = on_each_host(site, INSTALLED)?;
    fails_with(site, "rotate distribute --dir stale", "not the installation's newest")?;
    ensure!(on_each_host(site, INSTALLED)? == before, "a stale file has reached a host");
    try_until(PATIENCE, async || site.berth("rotate finish --end-sessions")).await?;
    site.berth("rotate distribute")?;
    cut_power(site).await?;
    let status = site.berth("rotate status")?;
    ensure!(status.contains("IDLE (generation 1)"), "{status}");
    let processes = on_each_host(site, CONTROLLER_PID)?;
    site.berth("rotate distribute")?;
    ensure!(on_each_host(site, CONTROLLER_PID)? == processes, "a controller has restarted needlessly");
    Ok(())
}

/// Two of the three controllers cannot start, so the repair has no quorum to ask.
async fn repair(site: &Site) -> Result<()> {
    let keys = "cd /etc/berth; cat controller.json proxy.json agent.json | grep -v ca_pem | cksum";
    let before = on_each_host(site, keys)?;
    site.run("m1", "cd /etc/berth; : >controller.json; : >proxy.json")?;
    site.run(
        "m2",
        "cd /etc/berth; sed -i s/peer_key/qeer_key/ controller.json; truncate --size 100 agent.json",
    )?;
    on_each_host(site, "systemctl restart berth-controller berth-agent berth-proxy")?;
    site.berth(&format!("install m1 --package {PROGRAMS} --ssh-config {SSH_CONFIG}"))?;
    ensure!(on_each_host(site, keys)? == before, "the hosts have other keys than before");
    site.run("m2", "grep qeer_key /etc/berth/controller.json.damaged-*")?;
    cut_power(site).await
}

async fn cut_power(site: &Site) -> Result<()> {
    let before = on_each_host(site, INSTALLED)?;
    site.power_off(&site.hosts())?;
    site.power_on(&site.hosts())?;
    let after = on_each_host(site, INSTALLED)?;
    ensure!(after == before, "before the cut:\n{}\nafter it:\n{}", before.join("\n"), after.join("\n"));
    healthy(site).await?;
    let secret = site.berth("secret get password")?;
    ensure!(secret.trim() == "kept", "the secret is {secret:?}");
    Ok(())
}

fn fails_with(site: &Site, arguments: &str, message: &str) -> Result<()> {
    let ended = site.try_run(CLIENT, &format!("berth {arguments}"))?;
    let stderr = String::from_utf8_lossy(&ended.stderr);
    ensure!(!ended.status.success() && stderr.contains(message), "{arguments}: {}: {stderr}", ended.status);
    Ok(())
}
