//! Tests that hosts pull images from the built-in registry without any configuration.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use berth_process::entropy::Entropy;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::command::output;
use berth_tests::harness::engine::Engine;
use berth_tests::harness::fleet::{Fleet, Member, ServiceSpec};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_aws_clients, require_hosts};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};

use super::{LATER, SOON};

const WEB: &str = "000000000000.dkr.ecr.us-east-1.amazonaws.com/shop/web";
const MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const HOST: Member = Member::Agent(0);

/// A simulated developer machine, with the AWS CLI and a Docker daemon that no agent uses.
struct Laptop {
    aws: PathBuf,
    environment: Vec<(&'static str, String)>,
    /// A loopback port that forwards to the controller's AWS API port, because Docker allows plain HTTP registries only
    /// on loopback.
    registry: SocketAddr,
    dir: tempfile::TempDir,
    forwarding: Shutdown,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_runs_a_pushed_image_if_iam_allows_it() {
    let Some(python) = require_aws_clients().filter(|_| require_hosts()) else { return };
    let builder = Fleet::builder().controllers(3).agents(1).on_hosts();
    let mut fleet = builder.agent_flag("--image-pull-behavior default").start().await;
    let laptop = Laptop::new(&fleet, &python).await;
    let created = laptop.aws("ecr create-repository --repository-name shop/web", &[]).await;
    let uri = created["repository"]["repositoryUri"].as_str().unwrap();
    laptop.login().await;
    let (small, large) = (laptop.push("small", 1).await, laptop.push("large", 16 << 20).await);

    every_name_works(&fleet, &laptop, uri, &small, &large).await;
    policies_apply_to_cached_images(&fleet, &laptop).await;
    a_service_prefetches_and_pins(&fleet, &laptop).await;
    a_download_survives_its_controller(&mut fleet, &large).await;
    unused_images_are_removed_after_a_restart(&mut fleet).await;
    fleet.finish().await;
}

async fn every_name_works(fleet: &Fleet, laptop: &Laptop, uri: &str, small: &Value, large: &Value) {
    let digest = small["digest"].as_str().unwrap();
    for image in [format!("{WEB}:small"), format!("{uri}:small")] {
        let container = run(fleet, &image, None).await.unwrap();
        assert_eq!((container.image(), container.image_digest()), (image.as_str(), digest));
        let shown = fleet.engine(0).docker(&["inspect", "-f", "{{.Config.Image}}", container.runtime_id()]);
        assert_eq!(shown.unwrap().trim(), image);
    }
    let image = format!("{WEB}@{digest}");
    let container = run(fleet, &image, None).await.unwrap();
    assert_eq!((container.image(), container.image_digest()), (image.as_str(), digest));

    let own = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let manifests = [(large, "s390x"), (small, own)].map(|(descriptor, architecture)| {
        let mut descriptor = descriptor.clone();
        descriptor["platform"] = json!({ "os": "linux", "architecture": architecture });
        descriptor
    });
    let media_type = "application/vnd.docker.distribution.manifest.list.v2+json";
    let index = json!({ "schemaVersion": 2, "mediaType": media_type, "manifests": manifests });
    let put = laptop.aws("ecr put-image --repository-name shop/web --image-manifest", &[index]).await;
    let digest = put["image"]["imageId"]["imageDigest"].as_str().unwrap();
    assert_eq!(run(fleet, &format!("{WEB}@{digest}"), None).await.unwrap().image_digest(), digest);
    assert!(!images(fleet).contains("127.0.0.1"), "{}", images(fleet));

    let reason = run(fleet, &format!("{WEB}:absent"), None).await.unwrap_err();
    assert!(
        reason.starts_with(&format!("CannotPullContainerError: failed to resolve ref {WEB}:absent")),
        "{reason}"
    );
}

async fn policies_apply_to_cached_images(fleet: &Fleet, laptop: &Laptop) {
    let policy = |statements: Value| [json!({ "Version": "2012-10-17", "Statement": statements })];
    let trust = json!([{
        "Effect": "Allow", "Principal": { "Service": "ecs-tasks.amazonaws.com" }, "Action": "sts:AssumeRole",
    }]);
    let role = laptop
        .aws("iam create-role --role-name execution --assume-role-policy-document", &policy(trust))
        .await;
    let role = role["Role"]["Arn"].as_str();
    let half = json!([{ "Effect": "Allow", "Action": "ecr:BatchGetImage", "Resource": "*" }]);
    laptop
        .aws("iam put-role-policy --role-name execution --policy-name half --policy-document", &policy(half))
        .await;
    let image = format!("{WEB}:small");
    let reason = run(fleet, &image, role).await.unwrap_err();
    assert!(reason.starts_with("CannotPullContainerError: pull access denied"), "{reason}");
    assert!(reason.contains("not authorized to perform: ecr:GetDownloadUrlForLayer"), "{reason}");

    let others = json!({ "ArnNotEquals": { "aws:PrincipalArn": role } });
    let only_role = json!([
        { "Effect": "Allow", "Principal": { "AWS": role }, "Action": "ecr:GetDownloadUrlForLayer" },
        { "Effect": "Deny", "Principal": "*", "Action": "ecr:BatchGetImage", "Condition": others },
    ]);
    laptop
        .aws("ecr set-repository-policy --repository-name shop/web --policy-text", &policy(only_role))
        .await;
    run(fleet, &image, role).await.unwrap();
    let reason = run(fleet, &image, None).await.unwrap_err();
    assert!(reason.contains("pull access denied") && reason.contains("ecsInstanceRole"), "{reason}");
    // Docker itself refuses to pull an image whose name is a full image ID, so no registry is contacted.
    let id = fleet.engine(0).docker(&["inspect", "-f", "{{.Id}}", &image]).unwrap();
    let reason = run(fleet, id.trim().trim_start_matches("sha256:"), None).await.unwrap_err();
    assert!(reason.starts_with("CannotPullContainerError"), "{reason}");
    laptop.aws("ecr delete-repository-policy --repository-name shop/web", &[]).await;
}

async fn a_service_prefetches_and_pins(fleet: &Fleet, laptop: &Laptop) {
    let (first, image) = (laptop.push("live", 1).await, format!("{WEB}:live"));
    register(fleet, "huge", &image, None, 1 << 17).await;
    fleet.create_service(&ServiceSpec::new("huge", 1)).await.unwrap();
    until("the image is prefetched for a task that fits nowhere", SOON, async || {
        ensure!(fleet.engine(0).has_image(&image), "{}", images(fleet));
        Ok(())
    })
    .await;
    fleet.register_image("web", &image).await.unwrap();
    fleet.create_service(&ServiceSpec::new("web", 1)).await.unwrap();
    until("the service runs", SOON, async || fleet.running("web", 1).await.map(drop)).await;

    let second = laptop.push("live", 1).await;
    assert_eq!(run(fleet, &image, None).await.unwrap().image_digest(), second["digest"]);
    fleet.scale("web", 2).await.unwrap();
    for task in until("a second task runs", SOON, async || fleet.running("web", 2).await).await {
        assert_eq!(task.containers[0].image(), image);
        assert_eq!(task.containers[0].image_digest(), first["digest"]);
    }
}

async fn a_download_survives_its_controller(fleet: &mut Fleet, large: &Value) {
    // Stall every connection to a controller after 4 MB, so that the download cannot finish before the test kills the
    // controller.
    let rule = |controller| {
        let address = fleet.address(Member::Controller(controller));
        format!("ip saddr {address} ct reply bytes > 4000000 counter drop;")
    };
    let rules: String = (0..3).map(rule).collect();
    let table = format!("table ip stall {{ chain input {{ type filter hook input priority 0; {rules} }}; }}");
    fleet.on_host(HOST, &["nft", &table]).unwrap();
    let task = start(fleet, &format!("{WEB}:large"), None).await;
    let serving = until("the download stalls", SOON, async || {
        let table = fleet.on_host(HOST, &["nft", "list table ip stall"])?;
        let mut rules = table.lines().filter(|line| line.contains("counter"));
        rules.position(|rule| !rule.contains("packets 0 ")).context("not yet")
    })
    .await;
    fleet.allow_disturbance();
    fleet.kill(Member::Controller(serving));
    fleet.on_host(HOST, &["nft", "delete table ip stall"]).unwrap();
    assert_eq!(outcome(fleet, &task).await.unwrap().image_digest(), large["digest"]);
    assert!(fleet.log(HOST).contains("a layer download was interrupted"));
}

async fn unused_images_are_removed_after_a_restart(fleet: &mut Fleet) {
    fleet.stop(HOST).await;
    let often = ["--container-cleanup-wait=1s", "--image-cleanup-interval=1s", "--image-minimum-age=1s"];
    fleet.start_with(HOST, &often).await;
    until("every task is told to stop", SOON, async || {
        fleet.scale("huge", 0).await?;
        fleet.scale("web", 0).await?;
        let mut api = Box::new(fleet.api());
        for task in api.tasks(None).await? {
            let stop = ecs::StopTaskRequest { task: task.task_arn, ..Default::default() };
            api.tasks.stop_task(stop).await?;
        }
        Ok(())
    })
    .await;
    until("the images are gone", LATER, async || {
        let images = images(fleet);
        ensure!(!images.contains("shop/web") && !images.contains("<none>:"), "{images}");
        Ok(())
    })
    .await;
}

/// Returns the names of the images on the host, one per line.
fn images(fleet: &Fleet) -> String {
    fleet.engine(0).docker(&["images", "--digests", "--format", "{{.Repository}}:{{.Tag}}"]).unwrap()
}

async fn register(fleet: &Fleet, family: &str, image: &str, role: Option<&str>, cpu_units: i32) {
    let request = ecs::RegisterTaskDefinitionRequest {
        family: Some(family.to_owned()),
        execution_role_arn: role.map(str::to_owned),
        container_definitions: vec![ecs::ContainerDefinition {
            name: Some("app".to_owned()),
            image: Some(image.to_owned()),
            cpu: Some(cpu_units),
            memory: Some(32),
            ..Default::default()
        }],
        ..Default::default()
    };
    until("it is registered", SOON, async || {
        Ok(fleet.api().task_definitions.register_task_definition(request.clone()).await.map(drop)?)
    })
    .await;
}

async fn start(fleet: &Fleet, image: &str, role: Option<&str>) -> String {
    register(fleet, "once", image, role, 8).await;
    until("it is placed", SOON, async || fleet.start_task_on("once", 0).await).await
}

/// Waits until the task runs or stops. Returns its container if it runs, or the reason why it stopped as the error.
async fn outcome(fleet: &Fleet, arn: &str) -> Result<ecs::Container, String> {
    until("the task runs or stops", LATER, async || {
        let mut task = fleet.api().task(arn).await?;
        let container = task.containers.remove(0);
        match task.last_status() {
            "RUNNING" => Ok(Ok(container)),
            "STOPPED" => Ok(Err(container.reason().to_owned())),
            other => anyhow::bail!("{other}"),
        }
    })
    .await
}

async fn run(fleet: &Fleet, image: &str, role: Option<&str>) -> Result<ecs::Container, String> {
    outcome(fleet, &start(fleet, image, role).await).await
}

// === impl Laptop ===

impl Laptop {
    async fn new(fleet: &Fleet, python: &Path) -> Self {
        let (listener, target) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), fleet.aws_address());
        let (registry, forwarding, key) =
            (listener.local_addr().unwrap(), Shutdown::new(), fleet.admin_key());
        let scope = forwarding.clone();
        forwarding.spawn::<_, std::io::Error>("forward", OnError::Log, async move {
            while let Some(accepted) = scope.token().run_until_cancelled(listener.accept()).await {
                let (mut client, mut server) = (accepted?.0, TcpStream::connect(&target).await?);
                let copy =
                    async move { tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop) };
                scope.spawn("copy", OnError::Log, copy);
            }
            Ok(())
        });
        let environment = vec![
            ("AWS_ENDPOINT_URL", format!("http://{}", fleet.aws_address())),
            ("AWS_ACCESS_KEY_ID", key.access_key_id.clone()),
            ("AWS_SECRET_ACCESS_KEY", key.secret_access_key.clone()),
            ("AWS_DEFAULT_REGION", "us-east-1".to_owned()),
            ("AWS_CONFIG_FILE", "/nonexistent".to_owned()),
            ("AWS_MAX_ATTEMPTS", "8".to_owned()),
            ("NO_PROXY", "*".to_owned()),
        ];
        let (aws, dir) = (python.with_file_name("aws"), tempfile::tempdir().unwrap());
        Self { aws, environment, registry, dir, forwarding }
    }

    /// Runs the AWS CLI with `words` and the JSON `documents` as arguments. Output that is not JSON is returned as a
    /// JSON string.
    async fn aws(&self, words: &str, documents: &[Value]) -> Value {
        let mut command = Command::new(&self.aws);
        command
            .envs(self.environment.clone())
            .args(words.split(' '))
            .args(documents.iter().map(Value::to_string));
        let printed = tokio::task::spawn_blocking(move || output(&mut command)).await.unwrap().unwrap();
        serde_json::from_str(&printed).unwrap_or_else(|_| printed.trim().into())
    }

    fn docker(&self, arguments: &[&str]) -> anyhow::Result<String> {
        output(Engine::local().command(arguments).env("DOCKER_CONFIG", self.dir.path()))
    }

    async fn login(&self) {
        let password = self.aws("ecr get-login-password", &[]).await;
        let line = [
            "login",
            "--username",
            "AWS",
            "--password",
            password.as_str().unwrap(),
            &self.registry.to_string(),
        ];
        until("Docker logs in", SOON, async || self.docker(&line)).await;
    }

    /// Pushes the test application with a new layer of random bytes. Returns the manifest's descriptor.
    async fn push(&self, tag: &str, layer_bytes: usize) -> Value {
        let (file, name) = (self.dir.path().join("random"), format!("{}/shop/web:{tag}", self.registry));
        let mut content = vec![0; layer_bytes];
        Entropy::system().fill(&mut content);
        std::fs::write(&file, content).unwrap();
        let container = self.docker(&["create", "berth-app:1"]).unwrap();
        self.docker(&["cp", file.to_str().unwrap(), &format!("{}:/random", container.trim())]).unwrap();
        self.docker(&["commit", container.trim(), &name]).unwrap();
        self.docker(&["rm", container.trim()]).unwrap();
        let printed = until("Docker pushes", LATER, async || self.docker(&["push", &name])).await;
        self.docker(&["rmi", &name]).unwrap();
        let words: Vec<_> = printed.split_whitespace().collect();
        let [.., "digest:", digest, "size:", size] = words[..] else { panic!("{printed}") };
        json!({ "mediaType": MANIFEST, "digest": digest, "size": size.parse::<u64>().unwrap() })
    }
}

impl Drop for Laptop {
    fn drop(&mut self) {
        self.forwarding.trigger();
    }
}
