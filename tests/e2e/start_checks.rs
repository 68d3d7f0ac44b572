//! What would keep another host from starting a service is reported while the service still runs.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::engine::Engine;
use berth_tests::harness::fleet::{Fleet, ServiceSpec};
use berth_tests::harness::registry::Registry;
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_docker, require_registry};
use serde_json::{Value, json};

use super::chat::Chat;
use super::{LATER, SOON};

mod logins;

/// One survey, the interval of an image's checks, and the confirmation of a refusal.
const NOTICED_WITHIN: Duration = Duration::from_secs(180);
const MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const INDEX: &str = "application/vnd.docker.distribution.manifest.list.v2+json";

/// The hosts share one engine, so each must ask the registry although another has pulled the image.
async fn two_hosts() -> Fleet {
    let builder = Fleet::builder().controllers(1).agents(2).limit(LATER * 6);
    builder.agent_flag("--image-pull-behavior always").start().await
}

async fn deploy(fleet: &Fleet, image: &str) -> Result<ecs::Task> {
    fleet.register_image("shop", image).await?;
    fleet.create_service(&ServiceSpec::new("shop", 1)).await?;
    fleet.berth(&["service", "wait", "shop"]).await?;
    Ok(fleet.running("shop", 1).await?.remove(0))
}

/// Returns the exit code and the messages of `berth image login`.
async fn log_in(fleet: &Fleet, registry: &str, user: &str, flags: &[&str]) -> Result<(i32, String)> {
    let command = [&["image", "login", registry, "--username", user, "--password-stdin"], flags].concat();
    let output = fleet.berth_piped(&command, Registry::login().1.as_bytes()).await?;
    Ok((output.status.code().context("it was killed")?, String::from_utf8(output.stderr)?))
}

async fn conditions(fleet: &Fleet, kind: &str) -> Result<Vec<Value>> {
    let listed = fleet
        .library()
        .await
        .connect()?
        .client
        .call(berth_proto::admin::v1::ListConditionsRequest {})
        .await?;
    let of_kind = listed.conditions.into_iter().filter(|condition| condition.kind == kind);
    Ok(of_kind.map(|condition| json!({"cause": condition.cause, "cure": condition.cure})).collect())
}

/// Waits for one condition of this kind, and returns the first command of its cure without `berth`.
async fn await_cure(fleet: &Fleet, kind: &str) -> Vec<String> {
    let condition = until(&format!("{kind} is reported"), NOTICED_WITHIN, async || {
        conditions(fleet, kind).await?.pop().context("not yet")
    })
    .await;
    let command = condition["cure"].as_str().and_then(|cure| cure.split('`').nth(1)).unwrap_or_default();
    command.split(' ').skip(1).map(str::to_owned).collect()
}

async fn await_end(fleet: &Fleet, kind: &str) {
    until(&format!("{kind} ends"), SOON, async || {
        let left = conditions(fleet, kind).await?;
        ensure!(left.is_empty(), "{left:?}");
        Ok(())
    })
    .await;
}

/// Returns why the loss of the task's host would keep its service down, if it would.
async fn forecast(fleet: &Fleet, task: &ecs::Task) -> Result<Option<String>> {
    let answer = fleet.berth_json(&["what-if", fleet.instance(fleet.agent_of(task)?)]).await?;
    Ok(answer["shortfalls"][0]["cause"].as_str().map(str::to_lowercase))
}

/// Drains the host of the service's task, and waits until the other host runs it.
async fn move_to_other_host(fleet: &Fleet) -> Result<()> {
    let before = fleet.agent_of(&fleet.running("shop", 1).await?[0])?;
    fleet.berth(&["instance", "drain", fleet.instance(before), "--wait", "--timeout", "90s"]).await?;
    ensure!(fleet.agent_of(&fleet.running("shop", 1).await?[0])? != before);
    fleet.berth(&["instance", "activate", fleet.instance(before)]).await.map(drop)
}

/// Tags an index around the image `app:base`, as a build with a provenance attestation does. Returns its digest.
fn push_index(registry: &Registry, tag: &str, note: &str) -> Result<String> {
    let digest = |text: &str| {
        let sum = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
        format!("sha256:{}", String::from_iter(sum.as_ref().iter().map(|byte| format!("{byte:02x}"))))
    };
    let base = registry.request("app/manifests/base", &["--header", &format!("Accept: {MANIFEST}")])?;
    let architecture = Engine::local().docker(&["version", "--format", "{{.Server.Arch}}"])?;
    let platform = json!({"os": "linux", "architecture": architecture.trim()});
    let child =
        json!({"mediaType": MANIFEST, "digest": digest(&base), "size": base.len(), "platform": platform});
    let index =
        json!({"schemaVersion": 2, "mediaType": INDEX, "annotations": {"note": note}, "manifests": [child]});
    let index = index.to_string();
    let flags = ["--request", "PUT", "--header", &format!("Content-Type: {INDEX}"), "--data-binary", &index];
    registry.request(&format!("app/manifests/{tag}"), &flags)?;
    Ok(digest(&index))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_token_is_named_before_a_host_fails() -> Result<()> {
    let Some(program) = require_registry().filter(|_| require_docker()) else { return Ok(()) };
    let registry = Registry::start_private(&program).await?;
    registry.push(&Engine::local(), "berth-app:1", "app:1")?;
    let fleet = two_hosts().await;
    let chat = Chat::subscribe(&fleet, Ipv4Addr::LOCALHOST).await?;
    assert_eq!(log_in(&fleet, registry.address(), Registry::login().0, &[]).await?.0, 0);
    let task = deploy(&fleet, &registry.reference("app:1")).await?;
    assert_eq!(forecast(&fleet, &task).await?, None);

    let (code, messages) = log_in(&fleet, registry.address(), "mistyped", &[]).await?;
    assert!(code != 0 && messages.contains("denies this login"), "{messages}");
    move_to_other_host(&fleet).await.context("the old login is kept")?;

    registry.set_user("renewed")?;
    assert_eq!(await_cure(&fleet, "registry-unavailable").await, ["image", "login", registry.address()]);
    let task = fleet.running("shop", 1).await?.remove(0);
    assert!(forecast(&fleet, &task).await?.is_some_and(|cause| cause.contains("image")));
    assert!(chat.message("registry-unavailable").await.contains("the registry denies"));

    assert_eq!(log_in(&fleet, registry.address(), "renewed", &[]).await?.0, 0);
    await_end(&fleet, "registry-unavailable").await;
    assert_eq!(forecast(&fleet, &task).await?, None);
    move_to_other_host(&fleet).await?;
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_digest_is_named_and_copied_from_its_host() -> Result<()> {
    let Some(program) = require_registry().filter(|_| require_docker()) else { return Ok(()) };
    let mut registry = Registry::start(&program).await?;
    registry.push(&Engine::local(), "berth-app:1", "app:1")?;
    let fleet = two_hosts().await;
    let chat = Chat::subscribe(&fleet, Ipv4Addr::LOCALHOST).await?;
    let task = deploy(&fleet, &registry.reference("app:1")).await?;
    let digest = task.containers[0].image_digest();
    registry.request(&format!("app/manifests/{digest}"), &["--request", "DELETE"])?;

    let cure = await_cure(&fleet, "image-unavailable").await;
    assert_eq!(cure, ["image", "copy", &registry.reference(&format!("app@{digest}"))]);
    assert!(forecast(&fleet, &task).await?.is_some_and(|cause| cause.contains("image")));
    assert!(chat.message("image-unavailable").await.contains("no longer has its image"));

    registry.stop();
    let uri = fleet.berth(&Vec::from_iter(cure.iter().map(String::as_str))).await?;
    await_end(&fleet, "image-unavailable").await;
    move_to_other_host(&fleet).await?;
    assert_eq!(fleet.running("shop", 1).await?[0].containers[0].image(), uri.trim());
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_that_has_lost_its_key_or_is_deleted_is_named() -> Result<()> {
    let fleet = Fleet::builder().controllers(1).agents(2).simulated().limit(LATER * 4).start().await;
    fleet.berth(&["secret", "create", "db", r#"{"password": "hidden"}"#]).await?;
    deploy(&fleet, "sim/app").await?;
    fleet.berth(&["config", "set", "shop", "--secret-from", "PASSWORD=db:password"]).await?;
    let task = fleet.running("shop", 1).await?.remove(0);

    fleet.berth(&["secret", "put", "db", r#"{"pass": "hidden"}"#]).await?;
    await_cure(&fleet, "secret-unavailable").await;
    let condition = conditions(&fleet, "secret-unavailable").await?.remove(0).to_string();
    assert!(condition.contains("json key password") && !condition.contains("hidden"), "{condition}");
    assert!(forecast(&fleet, &task).await?.is_some_and(|cause| cause.contains("secret")));
    fleet.berth(&["secret", "put", "db", r#"{"password": "hidden"}"#]).await?;
    await_end(&fleet, "secret-unavailable").await;

    fleet.berth(&["secret", "delete", "db"]).await?;
    assert_eq!(await_cure(&fleet, "secret-unavailable").await, ["secret", "restore", "db"]);
    fleet.berth(&["secret", "restore", "db"]).await?;
    await_end(&fleet, "secret-unavailable").await;
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_deployment_pins_the_index_that_the_registry_has() -> Result<()> {
    let Some(program) = require_registry().filter(|_| require_docker()) else { return Ok(()) };
    let registry = Registry::start(&program).await?;
    registry.push(&Engine::local(), "berth-app:1", "app:base")?;
    // Docker lists an image's digests in sorted order, so the lower one comes first.
    let mut indexes = BTreeMap::new();
    for note in ["one build", "another build"] {
        indexes.insert(push_index(&registry, "unused", note)?, note);
    }
    let (_, older) = indexes.pop_first().context("there are two")?;
    let (newer_digest, newer) = indexes.pop_first().context("there are two")?;
    push_index(&registry, "live", older)?;
    let fleet =
        Fleet::builder().controllers(1).agents(1).agent_flag("--image-pull-behavior default").start().await;
    deploy(&fleet, &registry.reference("app:live")).await?;

    push_index(&registry, "live", newer)?;
    fleet.berth(&["service", "update", "shop", "--force", "--wait"]).await?;
    fleet.berth(&["service", "update", "shop", "--desired-count", "2", "--wait"]).await?;
    for task in fleet.running("shop", 2).await? {
        assert_eq!(task.containers[0].image_digest(), newer_digest);
    }
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::print_stderr, reason = "the figure is of interest")]
async fn a_thousand_services_cost_one_check_for_each_of_their_images() -> Result<()> {
    const IMAGES: usize = 50;
    let Some(program) = require_registry().filter(|_| require_docker()) else { return Ok(()) };
    let registry = Registry::start(&program).await?;
    registry.push(&Engine::local(), "berth-app:1", "app:base")?;
    let fleet = Fleet::builder().controllers(1).agents(2).limit(LATER * 8).start().await;
    let mut digests = Vec::new();
    for number in 0..IMAGES {
        let digest = push_index(&registry, "live", &number.to_string())?;
        let container =
            json!({"name": "app", "image": registry.reference(&format!("app@{digest}")), "memory": 1 << 22});
        let definition = json!({"family": format!("image-{number}"), "containerDefinitions": [container]});
        fleet
            .berth_piped(&["task-definition", "register", "-f", "-"], definition.to_string().as_bytes())
            .await?;
        digests.push(digest);
    }
    // No host has room for their tasks, which keeps the test small. Their images are checked all the same.
    for number in 0..1_000 {
        let request = ecs::CreateServiceRequest {
            service_name: Some(format!("service-{number}")),
            task_definition: Some(format!("image-{}", number % IMAGES)),
            desired_count: Some(1),
            ..Default::default()
        };
        until("the service is created", SOON, async || {
            Ok(fleet.api().services.create_service(request.clone()).await?)
        })
        .await;
    }
    for digest in &digests {
        let image = registry.reference(&format!("app@{digest}"));
        until("the prefetches have ended", LATER, async || {
            Engine::local().docker(&["image", "inspect", &image])
        })
        .await;
    }
    let earlier = registry.requests()?.len();
    let began = tokio::time::Instant::now();
    let requests = until("every image is checked", LATER * 4, async || {
        let requests = registry.requests()?.split_off(earlier);
        ensure!(digests.iter().all(|digest| requests.iter().any(|line| line.contains(digest))), "not yet");
        Ok(requests)
    })
    .await;
    let manifests = requests.iter().filter(|line| line.contains("/manifests/")).count();
    eprintln!("{} requests, {manifests} of them for manifests, in {:?}", requests.len(), began.elapsed());
    assert!(manifests < 2 * IMAGES, "{manifests} requests for manifests");
    fleet.finish().await;
    Ok(())
}
