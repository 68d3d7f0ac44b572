//! Tests what differs between hosts, against the real programs: a recent Docker, ufw and systemd.

use anyhow::{Result, ensure};
use berth_tests::harness::site::{Site, System, require_system};
use berth_tests::harness::software::{SHOP, require_software};
use berth_tests::harness::wait::try_until;
use serde_json::json;

use super::{PATIENCE, SOON, step};

const CONTAINER: &str = "$(docker ps --quiet --filter label=com.amazonaws.ecs.container-name=app)";

#[tokio::test(flavor = "multi_thread")]
async fn a_task_behaves_as_defined_on_docker_28_behind_ufw() {
    let Some(disk) = require_system(System::Debian13) else { return };
    if !require_software(&[SHOP]) {
        return;
    }
    let site = Site::boot(&disk, 1).await.unwrap();
    site.load_images(&[SHOP]).unwrap();
    site.run("m1", "ufw allow 22/tcp; ufw --force enable").unwrap();
    site.install_all().unwrap();
    build_image(&site, 1).unwrap();
    let container = json!({
        "name": "app", "image": "local:1", "memory": 64, "stopTimeout": 2,
        "command": ["python3", "-m", "http.server"],
        "portMappings": [{"containerPort": 8000, "hostPort": 8100}],
        "systemControls": [{"namespace": "net.ipv4.conf.eth0.log_martians", "value": "1"}],
    });
    let definition = json!({"family": "app", "containerDefinitions": [container]});
    site.berth(&format!("task-definition register --file - <<<'{definition}'")).unwrap();
    site.berth("service create app --task-definition app --desired-count 1 --wait").unwrap();

    let sysctl = in_task(&site, "print(open('/proc/sys/net/ipv4/conf/eth0/log_martians').read())");
    assert_eq!(sysctl.unwrap().trim(), "1");
    in_task(&site, "from resource import *; assert getrlimit(RLIMIT_NOFILE)[0] > 1024").unwrap();
    let request = "import urllib.request as it; it.urlopen('http://10.0.0.11:8100', timeout=3)";
    step("reach a port of its own host", async || try_until(SOON, async || in_task(&site, request)).await)
        .await;
    step("restart Docker", async || {
        let started = format!("docker inspect --format '{{{{.State.StartedAt}}}}' {CONTAINER}");
        let before = site.run("m1", &started)?;
        ensure!(
            site.run("m1", &format!("systemctl restart docker; {started}"))? == before,
            "the task restarted"
        );
        Ok(())
    })
    .await;
    step("replace the task after the image was built again", async || {
        build_image(&site, 2)?;
        site.run("m1", &format!("docker kill {CONTAINER}"))?;
        try_until(PATIENCE, async || in_task(&site, "import os; assert os.environ['BUILD'] == '2'")).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_join_of_a_drivers_machine_is_repeated_after_a_reboot() {
    let Some(disk) = require_system(System::Debian13) else { return };
    let site = Site::boot(&disk, 1).await.unwrap();
    let unit = include_str!("../../../crates/driver/src/bootstrap/unit.sh");
    let join = "test ! -e /run/first-boot && touch /var/joined";
    site.run("m1", &format!("touch /run/first-boot; machine=one join='{join}'\n{unit}")).unwrap();
    site.power_off(&["m1"]).unwrap();
    site.power_on(&["m1"]).unwrap();
    // The script has the join token, so it must not stay.
    let has_joined = "test -e /var/joined; test ! -e /var/lib/berth-join/join";
    try_until(SOON, async || site.run("m1", has_joined)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_units_can_use_the_files_that_flags_name() {
    let Some(disk) = require_system(System::Debian13) else { return };
    let site = Site::boot(&disk, 1).await.unwrap();
    site.install_all().unwrap();
    site.run("m1", include_str!("files.sh")).unwrap();
    let is_ready = "ls /var/lib/berth-{controller,agent,proxy}/ready.json /var/lib/berth-controller/backups
        curl --silent --show-error --cacert /etc/berth/fullchain.pem https://127.0.0.1:7402";
    try_until(SOON * 3, async || {
        site.run("m1", is_ready)?;
        site.berth("instance list --output json | grep from-a-file")
    })
    .await
    .unwrap();
    // A second run must not close the folder again.
    site.install_all().unwrap();
    site.berth("acme set --dns-zone zone.test --dns-program mine").unwrap();
    site.run("m1", "! runuser --user admin cat /etc/berth/controller.toml").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_slice_of_a_task_leaves_no_trace_in_systemd() {
    let Some(disk) = require_system(System::Debian13) else { return };
    let site = Site::boot(&disk, 1).await.unwrap();
    let settings = json!({"exec-opts": ["native.cgroupdriver=systemd"]});
    site.run("m1", &format!("echo '{settings}' >/etc/docker/daemon.json; systemctl restart docker")).unwrap();
    site.load_images(&["berth-app:1"]).unwrap();
    site.install_all().unwrap();
    // Only a task with several containers gets a slice.
    let containers = ["app", "other"].map(|name| json!({"name": name, "image": "berth-app:1"}));
    let definition = json!({"family": "app", "memory": "64", "containerDefinitions": containers});
    site.berth(&format!("task-definition register --file - <<<'{definition}'")).unwrap();
    site.berth("service create app --task-definition app --desired-count 1 --wait").unwrap();
    let slice = site
        .run("m1", &format!("docker inspect --format '{{{{.HostConfig.CgroupParent}}}}' {CONTAINER}"))
        .unwrap();
    let slice = slice.trim();
    site.run(
        "m1",
        &format!("systemctl daemon-reload; systemctl show '{slice}' | grep ^Memory.*={}", 64 << 20),
    )
    .unwrap();
    site.berth("service scale app 0").unwrap();
    let is_gone =
        format!("! systemctl is-active '{slice}' && test -z \"$(find /run/systemd -name '{slice}*')\"");
    try_until(PATIENCE, async || site.run("m1", &is_gone)).await.unwrap();
    site.run("m1", "systemctl show docker | grep NeedDaemonReload=no").unwrap();
}

/// Makes the image `local:1`, which no registry has.
fn build_image(site: &Site, build: u32) -> Result<String> {
    site.run("m1", &format!("docker commit --change 'ENV BUILD={build}' $(docker create {SHOP}) local:1"))
}

fn in_task(site: &Site, python: &str) -> Result<String> {
    site.run("m1", &format!("docker exec {CONTAINER} python3 -c \"{python}\""))
}
