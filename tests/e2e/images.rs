//! Tests of image pulls, including which image runs when a registry's tag is moved.

use anyhow::{Context as _, ensure};
use berth_process::entropy::Entropy;
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::engine::Engine;
use berth_tests::harness::fleet::{Fleet, ServiceSpec};
use berth_tests::harness::registry::Registry;
use berth_tests::harness::wait::{throughout, until};
use berth_tests::harness::{require_docker, require_registry};
use ecs::ServiceDeploymentStatus::Successful;
use serde_json::json;

use super::rollback::ended;
use super::{LATER, SOON};

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_that_moves_changes_nothing_until_the_next_deployment() {
    let Some(program) = require_registry().filter(|_| require_docker()) else { return };
    let registry = Registry::start(&program).await.unwrap();
    registry.push(&Engine::local(), "berth-app:1", "app:live").unwrap();
    let fleet = Fleet::builder().controllers(1).start().await;
    fleet.register_image("web", &registry.reference("app:live")).await.unwrap();
    fleet.create_service(&ServiceSpec::new("web", 2)).await.unwrap();
    until("the service is deployed", SOON, async || ended(&fleet, "web", Successful).await.map(drop)).await;
    let first = digests(&fleet.running("web", 2).await.unwrap());
    assert_eq!(first.len(), 1, "{first:?}");

    registry.push(&Engine::local(), "berth-app:2", "app:live").unwrap();
    fleet.scale("web", 4).await.unwrap();
    until("four tasks run", SOON, async || fleet.running("web", 4).await.map(drop)).await;
    let container = fleet.all_containers().unwrap().remove(0);
    Engine::local().kill(&container.id).unwrap();
    until("the killed one is replaced", LATER, async || {
        let tasks = fleet.running("web", 4).await?;
        ensure!(!tasks.iter().any(|task| task.task_arn().ends_with(container.task_id())), "not yet");
        Ok(())
    })
    .await;
    assert_eq!(digests(&fleet.running("web", 4).await.unwrap()), first, "what is new runs what is old");
    let probe = fleet.probe("web");
    until("the client finds all four", SOON, async || {
        ensure!(probe.results().max_healthy == 4, "{:?}", probe.results());
        Ok(())
    })
    .await;
    assert_eq!(probe.results().revisions.into_iter().collect::<Vec<_>>(), ["1"]);
    drop(probe);

    let request = ecs::UpdateServiceRequest {
        service: Some("web".to_owned()),
        force_new_deployment: Some(true),
        ..Default::default()
    };
    fleet.api().services.update_service(request).await.unwrap();
    until("the tag's new image runs everywhere", LATER, async || {
        ended(&fleet, "web", Successful).await?;
        let now = digests(&fleet.running("web", 4).await?);
        ensure!(now.len() == 1 && now != first, "{now:?}, and {first:?} before");
        Ok(())
    })
    .await;
    let probe = fleet.probe("web");
    until("the client finds the new revision", SOON, async || {
        let seen = probe.results();
        ensure!(seen.max_healthy == 4 && seen.revisions.contains("2"), "{seen:?}");
        Ok(())
    })
    .await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_prefetches_its_image_before_its_tasks_are_placed() {
    let Some(program) = require_registry().filter(|_| require_docker()) else { return };
    let registry = Registry::start(&program).await.unwrap();
    registry.push(&Engine::local(), "berth-app:1", "app:live").unwrap();
    let image = registry.reference("app:live");
    let is_here = || Engine::local().docker(&["image", "inspect", &image]).is_ok();
    assert!(!is_here());
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    let container = ecs::ContainerDefinition {
        name: Some("app".to_owned()),
        image: Some(image.clone()),
        cpu: Some(1 << 17),
        memory: Some(64),
        ..Default::default()
    };
    let request = ecs::RegisterTaskDefinitionRequest {
        family: Some("huge".to_owned()),
        container_definitions: vec![container],
        ..Default::default()
    };
    fleet.api().task_definitions.register_task_definition(request).await.unwrap();
    fleet.create_service(&ServiceSpec::new("huge", 1)).await.unwrap();
    until("the image is on the host", SOON, async || {
        ensure!(is_here(), "not yet");
        Ok(())
    })
    .await;
    assert!(fleet.containers(0).unwrap().is_empty(), "no host is large enough to run it");
    fleet.finish().await;
}

/// A service can still start tasks on hosts that have its image while the registry is down, because its revision pins
/// the image by digest.
#[tokio::test(flavor = "multi_thread")]
async fn a_service_outlives_its_registry() {
    let Some(program) = require_registry().filter(|_| require_docker()) else { return };
    let mut registry = Registry::start(&program).await.unwrap();
    registry.push(&Engine::local(), "berth-app:1", "app:live").unwrap();
    let fleet = Fleet::builder().controllers(1).start().await;
    fleet.register_image("web", &registry.reference("app:live")).await.unwrap();
    fleet.create_service(&ServiceSpec::new("web", 2)).await.unwrap();
    until("the service is deployed", SOON, async || ended(&fleet, "web", Successful).await.map(drop)).await;
    registry.stop();
    fleet.scale("web", 3).await.unwrap();
    until("a third task runs", SOON, async || fleet.running("web", 3).await.map(drop)).await;
    throughout("it stays so", std::time::Duration::from_secs(3), async || {
        fleet.running("web", 3).await.map(drop)
    })
    .await;
    fleet.finish().await;
}

/// Builds a unique image and pushes it under `name`, so that only the registry has it under that name.
fn push_new(registry: &Registry, name: &str) {
    let engine = Engine::local();
    let container = engine.docker(&["create", "berth-app:1"]).expect("the base image exists");
    let change = format!("ENV TASK_MADE={}", Entropy::system().u128());
    let made =
        engine.docker(&["commit", "--change", &change, container.trim()]).expect("commit the container");
    engine.docker(&["rm", container.trim()]).expect("remove the container");
    registry.push(&engine, made.trim(), name).expect("push the image");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tags_old_image_is_removed_once_no_task_uses_it() {
    let Some(program) = require_registry().filter(|_| require_docker()) else { return };
    let registry = Registry::start(&program).await.unwrap();
    let often = "--container-cleanup-wait 1s --image-cleanup-interval 1s --image-minimum-age 1s";
    let builder = Fleet::builder().controllers(1).agents(1).agent_flag(often);
    let fleet = builder.agent_flag("--image-pull-behavior default").start().await;
    let image = registry.reference("app:latest");
    fleet.register_image("web", &image).await.unwrap();
    let mut runs: Vec<(String, String)> = Vec::new();
    for _ in 0..2 {
        push_new(&registry, "app:latest");
        if let Some((_, before)) = runs.last() {
            // Restore the local tag of the image that the agent pulled. The push removed that tag, because the test and
            // the agent share one Docker daemon.
            Engine::local().docker(&["tag", before.trim(), &image]).unwrap();
        }
        let arn = fleet.start_task_on("web", 0).await.unwrap();
        let container = until("the task runs", SOON, async || {
            let running = fleet.containers(0)?.into_iter().find(|one| arn.ends_with(one.task_id()));
            running.context("there is none yet")
        })
        .await;
        runs.push((arn, Engine::local().docker(&["inspect", "-f", "{{.Image}}", &container.id]).unwrap()));
    }
    let is_here = |image: &str| Engine::local().docker(&["image", "inspect", image.trim()]).is_ok();
    let [(first, before), (_, now)] = &runs[..] else { panic!("two tasks run") };
    assert_ne!(before, now, "the tag has moved");
    assert!(is_here(before), "a task runs it");
    let stop = ecs::StopTaskRequest { task: Some(first.clone()), ..Default::default() };
    fleet.api().tasks.stop_task(stop).await.unwrap();
    until("what it ran is gone", LATER, async || {
        ensure!(!is_here(before), "not yet");
        Ok(())
    })
    .await;
    assert!(is_here(now));
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_of_a_private_registry_is_pulled_with_the_credentials_of_its_definition() {
    let Some(program) = require_registry().filter(|_| require_docker()) else { return };
    let registry = Registry::start_private(&program).await.unwrap();
    registry.push(&Engine::local(), "berth-app:1", "app:private").unwrap();
    registry.push(&Engine::local(), "berth-app:1", "app:of-host").unwrap();
    let docker_config = tempfile::tempdir().unwrap();
    let flag = format!("--docker-config={}", docker_config.path().display());
    let fleet = Fleet::builder().controllers(1).agents(1).agent_flag(&flag).start().await;
    let (username, password) = Registry::login();
    let login = |password: &str| format!(r#"{{"username": "{username}", "password": "{password}"}}"#);
    for (name, password) in [("registry", password), ("wrong", "guessed")] {
        fleet.berth(&["secret", "create", name, &login(password)]).await.unwrap();
    }

    let image = registry.reference("app:private");
    for (family, credentials) in [("without", None), ("wrong", Some("wrong"))] {
        register_private(&fleet, family, &image, credentials).await;
        let arn = fleet.start_task_on(family, 0).await.unwrap();
        until("the task fails", SOON, async || {
            let task = fleet.api().task(&arn).await?;
            ensure!(task.last_status() == "STOPPED", "{}", task.last_status());
            let reason = task.containers[0].reason();
            ensure!(reason.starts_with("CannotPullContainerError") && reason.contains("auth"), "{reason}");
            ensure!(!format!("{task:?}").contains("guessed"), "a password is shown: {task:?}");
            Ok(())
        })
        .await;
    }
    // Give the host's registry credentials as `username` and `password`. Docker accepts this form as well as the one
    // that `docker login` writes.
    let of_host = registry.reference("app:of-host");
    let auths = json!({ of_host.split('/').next().unwrap(): { "username": username, "password": password } });
    let config = json!({ "auths": auths }).to_string();
    std::fs::write(docker_config.path().join("config.json"), config).unwrap();
    for (family, image, credentials) in [("of-host", &of_host, None), ("right", &image, Some("registry"))] {
        register_private(&fleet, family, image, credentials).await;
        let arn = fleet.start_task_on(family, 0).await.unwrap();
        until("the task runs", SOON, async || {
            let task = fleet.api().task(&arn).await?;
            ensure!(task.last_status() == "RUNNING", "{} {}", task.last_status(), task.stopped_reason());
            ensure!(!format!("{task:?}").contains(password), "a password is shown: {task:?}");
            Ok(())
        })
        .await;
    }
    for container in fleet.containers(0).unwrap() {
        let shown = Engine::local().docker(&["inspect", &container.id]).unwrap();
        assert!(!shown.contains(password), "the engine shows a password");
    }
    assert_eq!(fleet.files_with(password), Vec::<std::path::PathBuf>::new(), "a password is on a disk");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_login_serves_a_host_that_joins_later() {
    let Some(program) = require_registry().filter(|_| require_docker()) else { return };
    let registry = Registry::start_private(&program).await.unwrap();
    registry.push(&Engine::local(), "berth-app:1", "app:of-cluster").unwrap();
    // The hosts share one engine, so each must ask the registry although another has pulled the image.
    let builder = Fleet::builder().controllers(1).agents(1).spare_agents(1);
    let mut fleet = builder.agent_flag("--image-pull-behavior always").start().await;
    let ((username, password), image) = (Registry::login(), registry.reference("app:of-cluster"));
    register_private(&fleet, "app", &image, None).await;

    let reason = outcome_on(&fleet, 0).await.unwrap_err();
    let command = Vec::from_iter(reason.split('`').nth_back(1).unwrap().split(' ').skip(1));
    assert_eq!(command, ["image", "login", image.split('/').next().unwrap(), "--cluster", "default"]);
    let flags = ["--username", username, "--password-stdin"];
    let mistyped = fleet.berth_piped(&[&command[..], &flags].concat(), b"guessed").await.unwrap();
    assert!(String::from_utf8_lossy(&mistyped.stderr).contains("denies this login"), "{mistyped:?}");
    assert!(!mistyped.status.success());
    assert!(outcome_on(&fleet, 0).await.unwrap_err().contains("berth image login"));

    // As printed, the command takes the login of the local Docker.
    let docker_config = tempfile::tempdir().unwrap();
    let config = docker_config.path().to_str().unwrap();
    let login = ["--config", config, "login", "--username", username, "--password", password, command[2]];
    Engine::local().docker(&login).unwrap();
    let done = fleet.berth_command(&command).unwrap().env("DOCKER_CONFIG", config).output().await.unwrap();
    assert!(done.status.success(), "{done:?}");
    fleet.join(1).await;
    assert_eq!(outcome_on(&fleet, 1).await, Ok(()));
    assert_eq!(fleet.files_with(password), Vec::<std::path::PathBuf>::new(), "a password is on a disk");

    fleet.berth(&["image", "logout", command[2]]).await.unwrap();
    assert!(outcome_on(&fleet, 1).await.is_err());
    fleet.finish().await;
}

/// Starts a task of the family `app`, and returns the reason if it does not run.
async fn outcome_on(fleet: &Fleet, agent: usize) -> Result<(), String> {
    let arn = fleet.start_task_on("app", agent).await.map_err(|error| error.to_string())?;
    until("the task runs or fails", SOON, async || {
        let task = fleet.api().task(&arn).await?;
        match task.last_status() {
            "RUNNING" => Ok(Ok(())),
            "STOPPED" => Ok(Err(task.stopped_reason().to_owned())),
            other => anyhow::bail!("it is {other}"),
        }
    })
    .await
}

async fn register_private(fleet: &Fleet, family: &str, image: &str, secret: Option<&str>) {
    let credentials = secret.map(|name| ecs::RepositoryCredentials {
        credentials_parameter: Some(format!("arn:aws:secretsmanager:us-east-1:000000000000:secret:{name}")),
    });
    let request = ecs::RegisterTaskDefinitionRequest {
        family: Some(family.to_owned()),
        execution_role_arn: Some("arn:aws:iam::000000000000:role/execution".to_owned()),
        container_definitions: vec![ecs::ContainerDefinition {
            name: Some("app".to_owned()),
            image: Some(image.to_owned()),
            memory: Some(32),
            repository_credentials: credentials,
            ..Default::default()
        }],
        ..Default::default()
    };
    fleet
        .api()
        .task_definitions
        .register_task_definition(request)
        .await
        .expect("register the task definition");
}

/// Returns the digests of the images that these tasks run.
fn digests(tasks: &[ecs::Task]) -> std::collections::BTreeSet<String> {
    let containers = tasks.iter().flat_map(|task| &task.containers);
    containers.map(|container| container.image_digest().to_owned()).collect()
}
