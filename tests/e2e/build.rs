//! From source to a running service: `berth up NAME .`, Compose's `build` and `berth image`, with real Docker.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, ensure};
use berth_tests::harness::engine::Engine;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::site::{Site, System, require_system};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_browser, require_hosts, require_shell_image};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use super::{LATER, SOON};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/images.py");

const DOCKERFILE: &str = "FROM berth-app:1\nCOPY content /content\nARG NAME=default\nENV REVISION=$NAME\n";

const PROJECT: &str = "
services:
  api:
    image: shop-api
    build: {context: ., args: {NAME: composed}}
    ports: ['8081:8080']
  worker: {image: shop-api}
  inline: {build: {dockerfile_inline: 'FROM berth-app:2'}}";

/// A developer's machine: a source directory, and a Docker daemon that is not in the cluster.
struct Laptop<'a> {
    fleet: &'a Fleet,
    dir: &'a Path,
    engine: Engine,
}

/// The exit code and output of a CLI run.
struct CliOutput {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Laptop<'_> {
    async fn run(&self, line: &str) -> CliOutput {
        let mut command =
            self.fleet.berth_command(&line.split(' ').collect::<Vec<_>>()).expect("berth is built");
        let output = command
            .current_dir(self.dir)
            .env("DOCKER_HOST", self.engine.address())
            .output()
            .await
            .expect("berth runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        CliOutput { code: output.status.code(), stdout: text(&output.stdout), stderr: text(&output.stderr) }
    }

    async fn succeed(&self, line: &str) -> CliOutput {
        let printed = self.run(line).await;
        assert_eq!(printed.code, Some(0), "berth {line}: {}", printed.stderr);
        printed
    }

    async fn fail(&self, line: &str, code: i32, message: &str) {
        let printed = self.run(line).await;
        assert!(
            printed.code == Some(code) && printed.stderr.contains(message),
            "berth {line}: {}",
            printed.stderr
        );
    }

    fn write(&self, name: &str, content: &str) {
        std::fs::write(self.dir.join(name), content).expect("the file is written");
    }
}

async fn until_served(fleet: &Fleet, url: &str, revision: &str) {
    let curl = ["curl", "--silent", "--fail", "--max-time", "5", "--connect-to", "::127.0.0.1:", url];
    until("the built image serves requests", LATER, async || {
        let response = fleet.on_host(Member::Agent(0), &curl)?;
        ensure!(response.contains(&format!("revision={revision}\n")), "{response}");
        Ok(())
    })
    .await;
}

async fn images(fleet: &Fleet, repository: &str) -> Result<Vec<Value>> {
    let listed = fleet.berth_json(&["image", "list", repository]).await?;
    Ok(listed["imageDetails"].as_array().cloned().unwrap_or_default())
}

async fn up(laptop: &Laptop<'_>) {
    let fleet = laptop.fleet;
    laptop.fail("up web .", 2, "there is no Dockerfile").await;
    laptop.write("Dockerfile", DOCKERFILE);
    laptop.fail("up web . --quiet", 2, "content").await;
    laptop.write("content", "first");
    let first = laptop.succeed("up web . --min 2").await;
    assert!(first.stderr.contains("2 of 2 layers uploaded"), "{}", first.stderr);
    until_served(fleet, &first.stdout, "default").await;
    let tasks = fleet.api().tasks(Some("web")).await.expect("list the tasks");
    let zones: BTreeSet<_> = tasks.iter().map(|task| task.availability_zone()).collect();
    assert_eq!(zones.len(), 2, "both hosts run it: {tasks:?}");
    assert!(tasks[0].containers[0].image().contains("/default/web@sha256:"), "{tasks:?}");

    // Without the caches, the layers are compressed again, and get the same digests as before.
    std::fs::remove_dir_all(fleet.ca_file().with_file_name("cache")).expect("the cache exists");
    let same = laptop.succeed("up web .").await;
    assert!(same.stderr.contains("0 of 2 layers uploaded"), "{}", same.stderr);
    assert_eq!(fleet.service_deployments("web").await.expect("list the deployments").len(), 1);

    laptop.write("content", "second");
    let changed = laptop.succeed("up web . --build-arg NAME=second --detach").await;
    assert!(changed.stderr.contains("1 of 2 layers uploaded"), "{}", changed.stderr);
    assert_eq!(changed.stdout, first.stdout);
    until_served(fleet, &first.stdout, "second").await;
}

async fn compose(laptop: &Laptop<'_>) {
    laptop.write("compose.yaml", PROJECT);
    let plan = laptop.succeed("apply --name shop --dry-run").await;
    assert!(plan.stdout.contains("+ image default/shop-api"), "{}", plan.stdout);
    laptop.fail("image list default/shop-api", 1, "RepositoryNotFoundException").await;
    let applied = laptop.succeed("apply --name shop --wait").await;
    assert!(
        applied.stderr.contains("shop-api:latest: 0 of 2 layers"),
        "they are mounted: {}",
        applied.stderr
    );
    until_served(laptop.fleet, "http://127.0.0.1:8081", "composed").await;
    assert_eq!(laptop.succeed("apply --name shop --output name").await.stdout, "");
    let listed = laptop.succeed("image list default/shop-api").await.stdout;
    assert!(listed.contains("default/shop-api, default/shop-worker"), "{listed}");
}

async fn delete(laptop: &Laptop<'_>) {
    laptop.fail("image delete shop/app:2 default/web:latest", 1, "in use by default/web").await;
    laptop.fail("image delete default/web --all", 1, "in use by default/web").await;
    laptop.succeed("image delete default/web --unused").await;
    assert_eq!(
        images(laptop.fleet, "default/web").await.expect("list the images").len(),
        2,
        "a rollback needs the first"
    );
    laptop.succeed("image delete shop/app:2").await;
    assert!(images(laptop.fleet, "shop/app").await.expect("list the images").is_empty());
    laptop.succeed("image delete shop/app --all").await;
    laptop.succeed("image delete default/shop-inline:latest --force").await;
    let left = laptop.succeed("image list --output name").await.stdout;
    assert!(
        left.contains("default/web:latest") && !left.contains("shop/app") && !left.contains("inline"),
        "{left}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn source_becomes_running_services_and_only_changes_are_sent() {
    if !require_hosts() {
        return;
    }
    // The spare agent never starts: its host's Docker daemon acts as the developer's laptop.
    let fleet = Fleet::builder().controllers(1).agents(2).spare_agents(1).on_hosts();
    let fleet = fleet.controller_flag("--task-healthy-after 1s").start().await;
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    let folder = fleet.scratch("source");
    std::fs::create_dir_all(&folder).unwrap();
    let laptop = Laptop { fleet: &fleet, dir: &folder, engine: fleet.engine(2) };
    up(&laptop).await;
    compose(&laptop).await;

    laptop.fail("image push absent:1", 2, "absent:1").await;
    let uri = laptop.succeed("image push berth-app:2 shop/app:2").await.stdout;
    assert!(uri.contains(".amazonaws.com/shop/app@sha256:"), "{uri}");
    until("only a rollback needs the first build", LATER, async || {
        let listed = fleet.berth(&["image", "list", "default/web"]).await?;
        ensure!(listed.contains("default/web (rollback)"), "{listed}");
        Ok(())
    })
    .await;
    if let Some(axe) = require_browser() {
        let link = fleet.berth(&["console", "--no-browser"]).await.unwrap();
        let page =
            Command::new("python3").arg(PAGE).arg(link.trim()).arg(axe).kill_on_drop(true).status().await;
        assert!(page.unwrap().success(), "see above for what is wrong");
    }
    delete(&laptop).await;
    drop(proxy);
    fleet.finish().await;
}

async fn export_only_changes(system: System) -> Result<()> {
    let Some(disk) = require_system(system).filter(|_| require_shell_image()) else { return Ok(()) };
    let site = Site::boot(&disk, 1).await?;
    site.load_images(&["berth-shell:1"])?;
    site.install("m1")?;
    site.share_profile("m1")?;
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("e2e/compose_commands");
    for name in ["common.sh", "builds.sh"] {
        site.upload("m1", &scripts.join(name))?;
    }
    site.run("m1", "BIN=/usr/bin bash /var/tmp/builds.sh").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_changes_are_exported_from_the_containerd_image_store() {
    export_only_changes(System::Debian13).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_changes_are_exported_from_the_classic_image_store() {
    export_only_changes(System::Debian12).await.unwrap();
}

/// Writes an image archive with a small and a large layer. The large layer looks compressed, so it is uploaded
/// unchanged.
fn archive(dir: &Path) -> String {
    let layer = |size: usize| [&b"\x1f\x8b\x08"[..], &vec![7; size]].concat();
    let diff_ids = [1, 2].map(|number| format!("sha256:{number:064x}"));
    let config =
        json!({"os": "linux", "architecture": "amd64", "rootfs": {"type": "layers", "diff_ids": diff_ids}});
    let manifest = json!([{"Config": "config", "Layers": ["small", "large"]}]);
    let files = [
        ("small", layer(10)),
        ("large", layer(32 << 20)),
        ("config", config.to_string().into_bytes()),
        ("manifest.json", manifest.to_string().into_bytes()),
    ];
    std::fs::create_dir_all(dir).expect("the directory is created");
    for (name, content) in &files {
        std::fs::write(dir.join(name), content).expect("the file is written");
    }
    let mut tar = std::process::Command::new("tar");
    assert!(
        tar.current_dir(dir)
            .args(["-cf", "image.tar"])
            .args(files.map(|(name, _)| name))
            .status()
            .expect("tar runs")
            .success()
    );
    dir.join("image.tar").display().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_continues_when_its_controller_is_killed() {
    let mut fleet = Fleet::builder().controllers(3).agents(0).start().await;
    fleet.allow_disturbance();
    let archive = archive(&fleet.scratch("archive"));
    let mut push = fleet.berth_command(&["image", "push", "--archive", &archive, "big:1"]).unwrap();
    // Pushing an archive needs no Docker, so run it with an empty `PATH`.
    let mut push = push.env("PATH", "").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let (mut lines, mut notes) = (BufReader::new(push.stderr.take().unwrap()).lines(), Vec::new());
    while let Some(line) = lines.next_line().await.unwrap() {
        if line.contains(": uploaded") && fleet.is_running(Member::Controller(0)) {
            fleet.kill(Member::Controller(0));
        }
        notes.push(line);
    }
    let output = push.wait_with_output().await.unwrap();
    assert!(output.status.success() && !fleet.is_running(Member::Controller(0)), "{notes:#?}");
    let listed = until("the image is listed", SOON, async || images(&fleet, "big").await).await;
    assert!(
        String::from_utf8_lossy(&output.stdout).trim().ends_with(listed[0]["imageDigest"].as_str().unwrap())
    );
    assert!(listed[0]["imageSizeInBytes"].as_u64().unwrap() > 32 << 20, "{listed:?}");
    fleet.finish().await;
}
