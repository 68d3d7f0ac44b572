//! Tests the memory that a host offers. `tests/vm/small_host.sh` shows with a real kernel that the memory is there.

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::require_shell_image;
use berth_tests::harness::site::{CLIENT, Site, System, require_system};
use berth_tests::harness::wait::try_until;
use serde_json::{Value, json};

use super::{PATIENCE, step};

const CONTAINERS: &str = "docker ps --quiet --filter label=berth.task | sort";
/// The machines share a kernel, so the agent gets its own `/proc/meminfo`, in which 640 MiB are available.
const SHRINK: &str = r"sed 's/^MemAvailable:.*/MemAvailable: 655360 kB/' /proc/meminfo >/etc/berth/meminfo
    mkdir -p /etc/systemd/system/berth-agent.service.d
    printf '[Service]\nBindReadOnlyPaths=/etc/berth/meminfo:/proc/meminfo\n' >/etc/systemd/system/berth-agent.service.d/small.conf
    sync --file-system /etc; systemctl daemon-reload";
/// An agent of 0.6.0 has left no such file.
const MEASURE: &str = "rm /var/lib/berth-agent/memory.json; systemctl restart berth-agent";

#[tokio::test(flavor = "multi_thread")]
async fn a_smaller_offer_leaves_the_tasks_of_a_host_their_room() {
    let Some(disk) = require_system(System::Debian13).filter(|_| require_shell_image()) else { return };
    let site = Site::boot(&disk, 1).await.unwrap();
    site.load_images(&["berth-shell:1"]).unwrap();
    site.install_all().unwrap();
    let app = json!({
        "image": "berth-shell:1", "command": ["sleep", "1d"], "stop_grace_period": "1s", "restart": "always",
        "mem_reservation": "400m", "deploy": {"replicas": 2},
    });
    let project = json!({"name": "full", "services": {"app": app}});
    site.run(CLIENT, &format!("echo '{project}' >full.json; berth apply --wait -f full.json")).unwrap();
    step("the first measurement", async || {
        let containers = site.run("m1", CONTAINERS)?;
        site.run("m1", SHRINK)?;
        site.run("m1", MEASURE)?;
        offers(&site, 800..=800).await?;
        ensure!(site.run("m1", CONTAINERS)? == containers, "a task was replaced");
        Ok(())
    })
    .await;
    step("a power cut", async || {
        site.power_off(&["m1"])?;
        site.power_on(&["m1"])?;
        both_run(&site).await
    })
    .await;
    step("a reboot after the tasks have ended", async || {
        site.run("m1", "systemctl stop berth-agent; docker ps --quiet | xargs docker kill")?;
        site.power_off(&["m1"])?;
        site.power_on(&["m1"])?;
        both_run(&site).await
    })
    .await;
    step("a measurement without tasks", async || {
        site.berth("compose -f full.json down")?;
        try_until(PATIENCE, async || site.run("m1", &format!("test -z \"$({CONTAINERS})\""))).await?;
        site.run("m1", MEASURE)?;
        // 256 MiB stay free, and Docker and the agent round the host's memory differently.
        offers(&site, 383..=385).await
    })
    .await;
}

async fn both_run(site: &Site) -> Result<()> {
    try_until(PATIENCE, async || {
        site.run("m1", &format!("[ $({CONTAINERS} | wc -l) = 2 ]"))?;
        site.berth("service wait full-app --timeout 5s")
    })
    .await?;
    offers(site, 800..=800).await
}

async fn offers(site: &Site, expected_mib: std::ops::RangeInclusive<u64>) -> Result<()> {
    try_until(PATIENCE, async || {
        let listed: Value = serde_json::from_str(&site.berth("instance list --output json")?)?;
        let instance = &listed["containerInstances"][0];
        let resources = instance["registeredResources"].as_array().context("it has no resources")?;
        let memory = resources.iter().find(|resource| resource["name"] == "MEMORY");
        let offered_mib = memory.and_then(|memory| memory["integerValue"].as_u64());
        ensure!(instance["agentConnected"] == true, "the agent is not connected");
        ensure!(offered_mib.is_some_and(|mib| expected_mib.contains(&mib)), "it offers {offered_mib:?} MiB");
        Ok(())
    })
    .await
}
