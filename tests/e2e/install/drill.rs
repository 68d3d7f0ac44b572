//! Backs up two regions to a small mounted folder, fills it, and rehearses a restore beside the running installation.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::command::run;
use berth_tests::harness::require_shell_image;
use berth_tests::harness::site::{CLIENT, PROGRAMS, SSH_CONFIG, Site, System, require_system};
use berth_tests::harness::wait::try_until;

use super::{PATIENCE, step};

const REGIONS: [&str; 2] = ["us-east-1", "eu-west-1"];
const CHAT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/install/chat.py");
const SERVE_REGIONS: &str = "sed -i 's/^BERTH_FLAGS=/&--regions eu-west-1 /' /etc/berth/controller.env; systemctl restart berth-controller";
const RESTORE: &str = "m3 --profile drill --drill --restore /mnt/store --passphrase-file .config/berth/backup-passphrases/default";

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_drill_restores_two_regions_from_a_folder_that_was_full() {
    let Some(disk) = require_system(System::Debian13).filter(|_| require_shell_image()) else { return };
    let site = Site::boot(&disk, 4).await.unwrap();
    let messages = fs::File::create(site.shared().join("messages")).unwrap();
    let _chat = site.on_gateway("python3").unwrap().arg(CHAT).stdout(messages).spawn().unwrap();
    step("install", async || {
        site.install("m1")?;
        add_region(&site, "default", "m1", "m2").await
    })
    .await;
    step("deploy", async || deploy(&site).await).await;
    step("back up", async || {
        site.run("m1", "mkdir /mnt/store /opt/store; mount -t tmpfs -o size=32m tmpfs /mnt/store")?;
        fails_with(site.berth("backup enable /opt/store"), "only below /mnt")?;
        site.berth("backup enable /mnt/store")?;
        site.berth("backup run")
    })
    .await;
    step("fill the store", async || fill(&site).await).await;
    step("drill", async || drill(&site).await).await;
    // The question names the host's volume, although it is not in the selected region.
    fails_with(site.berth("uninstall m2 --delete-data"), "their services stop: app_rows").unwrap();
}

async fn add_region(site: &Site, profile: &str, controller: &str, host: &str) -> Result<()> {
    site.run(controller, SERVE_REGIONS)?;
    let flags = format!("--profile {profile} --region eu-west-1");
    try_until(PATIENCE, async || site.berth(&format!("cluster create default {flags}"))).await?;
    site.install(&format!("{host} {flags}")).map(drop)
}

/// Deploys one project in both regions, from an image that only Berth's registry has.
async fn deploy(site: &Site) -> Result<()> {
    let archive = site.shared().join("shell.tar").display().to_string();
    run(&format!("docker save --output {archive} berth-shell:1"))?;
    run(&format!("chmod 644 {archive}"))?;
    for (region, host) in REGIONS.into_iter().zip(["m1", "m2"]) {
        let image = site.berth(&format!("image push --archive /srv/shell.tar shell:1 --region {region}"))?;
        let service = serde_json::json!({"image": image.trim(), "volumes": ["rows:/rows"]});
        let project =
            serde_json::json!({"name": "app", "services": {"db": service}, "volumes": {"rows": {}}});
        site.berth(&format!("apply --wait --region {region} -f - <<<'{project}'"))?;
        in_task(site, host, &format!("echo {region} >/rows/region")).await?;
        let job =
            serde_json::json!({"name": "job", "image": image.trim(), "memory": 16, "command": ["true"]});
        let job = serde_json::json!({"family": "job", "containerDefinitions": [job]});
        site.berth(&format!("task-definition register --region {region} -f - <<<'{job}'"))?;
    }
    site.berth("schedule create job --task-definition job --every 1m")?;
    site.berth("notify add http://10.0.0.1:9000/hook --format slack").map(drop)
}

/// A volume that does not fit fails with the cause, and leaves room for the backups of others.
async fn fill(site: &Site) -> Result<()> {
    in_task(site, "m1", "head -c 40000000 /dev/urandom >/rows/large").await?;
    fails_with(site.berth("backup run app_rows"), "No space left on device")?;
    in_task(site, "m1", "rm /rows/large").await?;
    in_task(site, "m2", "head -c 10000000 /dev/urandom >/rows/medium").await?;
    site.berth("backup run app_rows --region eu-west-1")?;
    site.berth("backup run")?;
    site.berth("backup verify").map(drop)
}

async fn drill(site: &Site) -> Result<()> {
    let (ssh, listing) = (format!("ssh -F {SSH_CONFIG}"), "find /mnt/store -printf '%p %T@\\n'");
    site.run(CLIENT, &format!("{ssh} m1 tar -C /mnt -c store | {ssh} m3 tar -C /mnt -x"))?;
    let before = site.run("m3", listing)?;
    // First during the download, and then as soon as the controller runs.
    for has_begun in ["pgrep -f '[f]etch-backup /'", "systemctl is-active berth-controller"] {
        site.run(
            CLIENT,
            &format!("berth install {RESTORE} --package {PROGRAMS} --ssh-config {SSH_CONFIG} >log 2>&1 &"),
        )?;
        let begun = site.run("m3", &format!("timeout 120 sh -c \"until {has_begun}; do sleep 0.05; done\""));
        begun.with_context(|| site.run(CLIENT, "cat log").unwrap_or_default())?;
        site.run(CLIENT, "pkill -KILL -x 'berth|ssh'")?;
    }
    let waiting = "eu-west-1/default/app_rows cannot be recovered: No container instance can take volume app_rows: the cluster has no";
    fails_with(site.install(RESTORE), waiting)?;
    add_region(site, "drill", "m3", "m4").await?;
    for (region, host) in REGIONS.into_iter().zip(["m3", "m4"]) {
        ensure!(in_task(site, host, "cat /rows/region || true").await?.trim() == region);
    }
    ensure!(site.berth("status --profile drill || true")?.contains("this installation is a drill"));
    stays_out_of_production(site).await?;
    fails_with(site.berth("backup enable --profile drill"), "another copy of this installation owns it")?;
    ensure!(site.run("m3", listing)? == before, "the drill has changed the store");
    // This store is a copy, so the original keeps its own.
    site.berth("backup enable --take-over --profile drill")?;
    site.berth("backup run --profile drill")?;
    ensure!(!site.berth("status --profile drill || true")?.contains("is a drill"));
    site.berth("backup run")?;
    // The services have recovered only after their tasks have been healthy for a while.
    try_until(PATIENCE, async || site.berth("status").map(drop)).await
}

/// The drill marks its messages, and does not run the schedule while production runs it twice.
async fn stays_out_of_production(site: &Site) -> Result<()> {
    let runs = |profile: &str| {
        site.berth(&format!("schedule history job --profile {profile}")).map(|table| table.lines().count())
    };
    let (in_drill, in_production) = (runs("drill")?, runs("default")?);
    for (profile, is_marked) in [("drill", true), ("default", false)] {
        site.berth(&format!("notify test --profile {profile}"))?;
        let messages = fs::read_to_string(site.shared().join("messages"))?;
        let test = messages.lines().rfind(|line| line.contains("test")).context("the chat has no message")?;
        ensure!([test.starts_with("true "), test.contains("[Drill] ")] == [is_marked; 2], "{test}");
    }
    try_until(PATIENCE, async || {
        ensure!(runs("default")? >= in_production + 2, "production does not run its schedule");
        Ok(())
    })
    .await?;
    ensure!(runs("drill")? == in_drill, "the drill runs the schedule");
    Ok(())
}

/// Waits for the task on a host, and runs a line in it.
async fn in_task(site: &Site, host: &str, line: &str) -> Result<String> {
    let find = "docker ps --quiet --filter label=com.amazonaws.ecs.container-name=db";
    try_until(PATIENCE, async || site.run(host, &format!("docker exec $({find}) sh -c '{line}'"))).await
}

fn fails_with(result: Result<String>, text: &str) -> Result<()> {
    let error = format!("{:#}", result.err().with_context(|| format!("no error about {text}"))?);
    ensure!(error.contains(text), "{error}");
    Ok(())
}
