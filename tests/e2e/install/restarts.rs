//! Restarts Docker and then the agent under a Compose task, and checks what an operator sees of it afterwards.

use std::fs::File;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::site::{CLIENT, Site};
use berth_tests::harness::wait::try_until;
use serde_json::{Value, json};

use super::PATIENCE;

const IMAGE: &str = "localhost:5000/shell:1";
const CONTAINERS: &str = "docker inspect --format '{{.Id}} {{.State.StartedAt}}' \
                          $(docker ps --quiet --filter label=berth.task)";
/// What the task adds to its memory after each restart, so that an earlier sample cannot pass for a new one.
const GROWTH_MIB: u32 = 20;

/// The cluster must have only the host `m1`. `registry` is the program that serves the image there.
pub(super) async fn change_nothing(site: &Site, registry: &Path) -> Result<()> {
    let digest = publish_image(site, registry).await?;
    deploy(site, "before")?;
    // From here on, only the agent knows that the host's image came from a registry.
    site.run("m1", "systemctl stop registry")?;
    let containers = site.run("m1", CONTAINERS)?;
    for (round, unit) in [(1, "docker"), (2, "berth-agent")] {
        site.run("m1", &format!("systemctl restart {unit}"))?;
        is_observable(site, round).await.with_context(|| format!("after a restart of {unit}"))?;
        ensure!(site.run("m1", CONTAINERS)? == containers, "a restart of {unit} has replaced the task");
    }
    deploy(site, "after")?;
    for project in ["before", "after"] {
        let tasks = document(site, &format!("task list --service {project}-app"))?;
        ensure!(tasks["tasks"][0]["containers"][0]["imageDigest"] == digest, "not {digest}: {tasks:#}");
        site.berth(&format!("compose -f {project}.json down"))?;
    }
    image_is_reclaimable(site).await
}

/// Returns the image's digest.
async fn publish_image(site: &Site, registry: &Path) -> Result<String> {
    site.load_images(&["berth-shell:1"])?;
    let settings = json!({
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": "/opt/images"}},
        "http": {"addr": "localhost:5000"},
    });
    let serve = format!(
        "cat >/opt/registry; chmod +x /opt/registry; echo '{settings}' >/opt/registry.yaml
        systemd-run --quiet --unit registry /opt/registry serve /opt/registry.yaml
        docker tag berth-shell:1 {IMAGE}"
    );
    ensure!(site.command("m1", &serve).stdin(File::open(registry)?).status()?.success(), "{serve}");
    let pushed = try_until(PATIENCE, async || site.run("m1", &format!("docker push {IMAGE}"))).await?;
    site.run("m1", &format!("docker image rm berth-shell:1 {IMAGE}"))?;
    let digest = pushed.split_whitespace().skip_while(|word| *word != "digest:").nth(1);
    digest.map(str::to_owned).with_context(|| format!("no digest in {pushed}"))
}

fn deploy(site: &Site, name: &str) -> Result<String> {
    let app = json!({"image": IMAGE, "pull_policy": "missing", "stop_grace_period": "2s"});
    let project = json!({"name": name, "services": {"app": app}});
    site.run(CLIENT, &format!("echo '{project}' >{name}.json; berth compose -f {name}.json up -d --wait"))
}

/// Checks exec, logs, metrics and the stats of the task metadata endpoint.
async fn is_observable(site: &Site, round: u32) -> Result<()> {
    let exec = |line: &str| site.berth(&format!("exec before-app -- sh -ec '{line}'"));
    let used_mib = round * GROWTH_MIB;
    let grow = format!("dd if=/dev/zero of=/dev/shm/{round} bs=1M count={GROWTH_MIB}");
    try_until(PATIENCE, async || exec(&format!("{grow}; echo restart-{round} >/proc/1/fd/1"))).await?;
    try_until(PATIENCE, async || {
        site.berth(&format!("logs before-app | grep restart-{round}"))?;
        let load = document(site, "top --once")?;
        ensure!(load["tasks"][0]["usedMemoryMib"].as_f64() >= Some(f64::from(used_mib)), "{load}");
        let stats: Value =
            serde_json::from_str(&exec("busybox wget -qO- $ECS_CONTAINER_METADATA_URI_V4/stats")?)?;
        ensure!(stats["memory_stats"]["usage"].as_u64() >= Some(u64::from(used_mib) << 20), "{stats}");
        ensure!(stats["cpu_stats"]["cpu_usage"]["total_usage"].as_u64() > Some(0), "{stats}");
        ensure!(stats["network_rate_stats"].is_object(), "{stats}");
        Ok(())
    })
    .await
}

async fn image_is_reclaimable(site: &Site) -> Result<()> {
    let size = format!("docker images --format '{{{{.Size}}}}' {IMAGE} | tr -d B | numfmt --from si");
    // Docker prints three digits.
    let least = site.run("m1", &size)?.trim().parse::<u64>()? * 99 / 100;
    try_until(PATIENCE, async || {
        let disks = document(site, "disk")?;
        let reports = disks["reports"].as_array().into_iter().flatten();
        let mut items = reports.filter_map(|report| report["items"].as_array()).flatten();
        let images = items.find(|item| item["name"] == "images and container files");
        let bytes = images.context("no host has reported")?["reclaimableBytes"].to_string();
        ensure!(bytes.trim_matches('"').parse::<u64>()? >= least, "{bytes} of {least} bytes are reclaimable");
        Ok(())
    })
    .await
}

fn document(site: &Site, arguments: &str) -> Result<Value> {
    Ok(serde_json::from_str(&site.berth(&format!("{arguments} --output json"))?)?)
}
