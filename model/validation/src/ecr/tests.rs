//! Tests of garbage collection and lifecycle policies, which apply commands to a state.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_planners::ecr as plan;
use berth_proto::ecr::v1 as pb;
use berth_proto::ecs::v1 as ecs;
use berth_state::blob::view::referenced;
use berth_state::command::Rejection;
use berth_state::ecr::view;
use berth_state::fixture::{self, Machine};
use berth_types::core::digest::{Algorithm, Digest};
use berth_types::core::error::{EcrError, Exception};
use berth_types::core::id::DeploymentId;
use berth_types::core::wire::Wire;
use berth_types::ecr::manifest::{Manifest, OCI_IMAGE};
use berth_types::ecr::{CacheRule, Command, Deletion, Mutability, PutImage, Reference, Repository, Setting};
use berth_types::ecs::service::rollout::ServiceRevision;
use berth_types::ecs::task::{ContainerObservation, ContainerStatus, Health};
use berth_types::ecs::task_definition::TaskDefinition;
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::ecr as validate;

mod retention;

const GRACE: Duration = Duration::from_secs(3_600);
const WEB: &str = "web";

fn digest(number: u8) -> Digest {
    Digest::new(Algorithm::Sha256, &[number; 32])
}

fn machine() -> Machine {
    let mut machine = Machine::new();
    machine.must_apply(Command::CreateRepository(Box::new(Repository::new(WEB, machine.now))).into());
    machine
}

fn web(machine: &Machine) -> &Repository {
    view::repository(WEB, &machine.state).unwrap()
}

fn upload(machine: &mut Machine, layer: u8) {
    machine.must_apply(Command::AddLayer { repository: WEB.into(), digest: digest(layer), size: 1 }.into());
}

fn image(number: u8, tag: Option<&str>, layers: &[u8], children: &[u8]) -> PutImage {
    let sizes = |numbers: &[u8]| numbers.iter().map(|number| (digest(*number), 1)).collect();
    let manifest = Manifest {
        media_type: OCI_IMAGE.into(),
        artifact_type: None,
        size: 1,
        layers: sizes(layers),
        children: sizes(children),
        subject: None,
        annotations: Default::default(),
        architectures: Default::default(),
    };
    PutImage {
        repository: WEB.into(),
        digest: digest(number),
        manifest,
        tag: tag.map(Into::into),
        is_cached: false,
    }
}

fn put(machine: &mut Machine, image: PutImage) -> Result<(), Exception> {
    machine.now = machine.now.plus(Duration::from_secs(1));
    match machine.apply(Command::PutImage(Box::new(image)).into()) {
        Ok(_) => Ok(()),
        Err(Rejection::Refused(error)) => Err(error.exception),
        Err(other) => panic!("{other}"),
    }
}

/// Pushes the image `number` with one layer, numbered `100 + number`.
fn push(machine: &mut Machine, number: u8, tag: Option<&str>) {
    upload(machine, 100 + number);
    put(machine, image(number, tag, &[100 + number], &[])).unwrap();
}

fn delete(machine: &mut Machine, number: u8) {
    let deletions =
        vec![Deletion { digest: digest(number), tag: None, keeps_image: false, gives_up_rollbacks: false }];
    machine.must_apply(Command::DeleteImages { repository: WEB.into(), deletions }.into());
}

fn set(machine: &mut Machine, setting: Setting) {
    machine.must_apply(Command::Configure { repository: WEB.into(), setting }.into());
}

fn policy(selections: &[Value]) -> String {
    let rule = |(priority, selection)| json!({"rulePriority": priority, "selection": selection, "action": {"type": "expire"}});
    json!({"rules": (1..).zip(selections).map(rule).collect::<Vec<_>>()}).to_string()
}

fn keep(count: u32) -> Value {
    json!({"tagStatus": "any", "countType": "imageCountMoreThan", "countNumber": count})
}

fn planned(machine: &Machine) -> Vec<Command> {
    plan::collect(web(machine), &machine.state, machine.now, GRACE)
}

/// Advances time and runs garbage collection until it finds nothing, and returns the numbers of the remaining blobs.
fn collect(machine: &mut Machine) -> Vec<u8> {
    for _ in 0..6 {
        machine.now = machine.now.plus(GRACE);
        for command in planned(machine) {
            machine.must_apply(command.into());
        }
    }
    let blobs = referenced(&machine.state);
    (0..=u8::MAX).filter(|number| blobs.contains_key(&digest(*number))).collect()
}

fn define(machine: &mut Machine, revision: u32, reference: &str) -> TaskDefinition {
    let container = ecs::ContainerDefinition {
        name: Some("app".into()),
        image: Some(format!("{}/{WEB}{reference}", view::aws_host(&machine.state))),
        ..Default::default()
    };
    let spec = ecs::TaskDefinition { container_definitions: vec![container], ..Default::default() };
    let definition =
        TaskDefinition { definition: Wire::new(spec), ..fixture::definition(WEB, revision, 1, 1) };
    machine.define(&definition);
    definition
}

#[test]
fn the_preview_matches_the_examples_of_the_user_guide() {
    let mut machine = machine();
    for (number, tag) in
        [(1, Some("prod-1")), (2, Some("dev-1")), (3, Some("dev-2")), (4, None), (5, Some("dev-3"))]
    {
        push(&mut machine, number, tag);
    }
    push(&mut machine, 5, Some("prod-2"));
    machine.now = machine.now.plus(Duration::from_secs(2 * 86_400));
    let prefix = |prefix: &[&str]| json!({"tagStatus": "tagged", "tagPrefixList": prefix, "countType": "imageCountMoreThan", "countNumber": 1});
    let untagged = json!({"tagStatus": "untagged", "countType": "sinceImagePushed", "countUnit": "days", "countNumber": 1});
    for (rules, expected) in [
        (vec![prefix(&["prod"])], vec![(1, 1)]),
        (vec![prefix(&["prod"]), prefix(&["dev"])], vec![(1, 1), (2, 2), (3, 2)]),
        (vec![prefix(&["prod"]), prefix(&["dev"]), untagged], vec![(1, 1), (2, 2), (3, 2), (4, 3)]),
        (vec![keep(2)], vec![(1, 1), (2, 1), (3, 1)]),
        (vec![prefix(&["prod", "dev"])], vec![]),
        (vec![prefix(&["prod-1"]), keep(1)], vec![(2, 2), (3, 2), (4, 2)]),
    ] {
        set(&mut machine, Setting::Preview(policy(&rules)));
        let request =
            pb::GetLifecyclePolicyPreviewRequest { repository_name: Some(WEB.into()), ..Default::default() };
        let results =
            validate::lifecycle::preview(&request, &machine.state, machine.now).unwrap().preview_results;
        let found: Vec<_> =
            results.iter().map(|it| (it.image_digest().to_owned(), it.applied_rule_priority())).collect();
        let expected: Vec<_> =
            expected.into_iter().map(|(number, rule)| (digest(number).to_string(), rule)).collect();
        assert_eq!(found, expected, "{rules:?}");
    }
}

#[test]
fn an_index_retains_its_images_and_an_image_retains_its_signature() {
    let mut machine = machine();
    push(&mut machine, 1, None);
    push(&mut machine, 2, None);
    put(&mut machine, image(3, Some("v1"), &[], &[1, 2])).unwrap();
    let mut signature = image(4, None, &[], &[]);
    signature.manifest.subject = Some(digest(3));
    put(&mut machine, signature).unwrap();
    set(&mut machine, Setting::Lifecycle(Some(policy(&[keep(1)]))));
    delete(&mut machine, 1);
    assert_eq!(collect(&mut machine), [1, 2, 3, 4, 101, 102]);
    // Pushing the first platform image of a new multi-platform version must not expire the previous version's index,
    // which is the only complete one.
    push(&mut machine, 5, None);
    assert_eq!(planned(&machine), []);
    put(&mut machine, image(6, Some("v1"), &[], &[5])).unwrap();
    assert_eq!(collect(&mut machine), [5, 6, 105]);
}

#[test]
fn a_running_task_keeps_its_image_through_a_moved_tag_a_policy_and_a_deletion() {
    let mut machine = machine();
    push(&mut machine, 1, Some("latest"));
    let definition = define(&mut machine, 1, "");
    machine.register(fixture::instance(1, "a", 100, 100));
    let task = fixture::task(1, 1, &definition, "job");
    machine.start(vec![task.clone()]);
    machine.observe(task.id, |observed| {
        let container = ContainerObservation {
            name: "app".into(),
            runtime_id: String::new(),
            image_digest: digest(1).to_string(),
            last_status: ContainerStatus::Running,
            exit_code: None,
            reason: String::new(),
            bindings: Vec::new(),
            health: Health::Unknown,
            last_log_lines: Vec::new(),
            evidence: None,
        };
        observed.containers = vec![container];
    });
    push(&mut machine, 2, Some("latest"));
    set(&mut machine, Setting::Lifecycle(Some(policy(&[keep(1)]))));
    assert_eq!(collect(&mut machine), [1, 2, 101, 102]);
    delete(&mut machine, 1);
    assert!(web(&machine).image(&Reference::Digest(digest(1))).is_none());
    assert_eq!(collect(&mut machine), [1, 2, 101, 102]);
    machine.end(task.id);
    assert_eq!(collect(&mut machine), [2, 102]);
}

#[test]
fn a_rollback_keeps_the_image_of_an_earlier_revision() {
    let mut machine = machine();
    (1..=3).for_each(|number| push(&mut machine, number, None));
    let earlier = define(&mut machine, 1, &format!("@{}", digest(1)));
    let current = define(&mut machine, 2, &format!("@{}", digest(3)));
    machine.create(&fixture::service(WEB, 0, &earlier.key));
    let key = fixture::service_key(WEB);
    let mut service = berth_types::ecs::service::Service::clone(machine.state.service(&key).unwrap());
    service.deployments = vec![fixture::deployment(2, &current.key)];
    let (id, task_definition, created_at) = (DeploymentId::new(1), earlier.key, machine.now);
    let (spec, images, groups) = Default::default();
    let revision = ServiceRevision { id, task_definition, created_at, spec, images, groups };
    service.records.revisions.insert(id, revision.into());
    machine.state.put_service(service);
    set(&mut machine, Setting::Lifecycle(Some(policy(&[keep(1)]))));
    assert_eq!(collect(&mut machine), [1, 3, 101, 103]);
    let usage = view::Usage::of(web(&machine), &machine.state);
    assert!(usage.users(&digest(1)).eq([&view::ImageUser::Rollback(key.clone())]));
    assert!(usage.users(&digest(3)).eq([&view::ImageUser::Service(key)]));
}

#[test]
fn a_stale_collection_plan_removes_nothing() {
    let mut machine = machine();
    (1..=3).for_each(|number| push(&mut machine, number, None));
    (150..=151).for_each(|layer| upload(&mut machine, layer));
    set(&mut machine, Setting::Lifecycle(Some(policy(&[keep(1)]))));
    machine.now = machine.now.plus(GRACE);
    let overtaken = planned(&machine);
    assert_eq!(overtaken.len(), 2);
    push(&mut machine, 1, Some("wanted"));
    let definition = define(&mut machine, 1, &format!("@{}", digest(2)));
    machine.create(&fixture::service(WEB, 0, &definition.key));
    put(&mut machine, image(4, None, &[150], &[])).unwrap();
    let check = pb::BatchCheckLayerAvailabilityRequest {
        repository_name: Some(WEB.into()),
        layer_digests: vec![digest(151).to_string()],
        ..Default::default()
    };
    let ((), touch) = validate::layer::touch(&check, &machine.state, machine.now, GRACE).unwrap();
    machine.must_apply(touch.unwrap());
    let before = referenced(&machine.state);
    for command in overtaken {
        machine.must_apply(command.into());
    }
    assert_eq!(referenced(&machine.state), before);
}

#[test]
fn incomplete_images_and_moves_of_immutable_tags_are_rejected() {
    let mut machine = machine();
    assert_eq!(put(&mut machine, image(1, None, &[9], &[])), Err(EcrError::LayersNotFound.into()));
    assert_eq!(put(&mut machine, image(1, None, &[], &[9])), Err(EcrError::ReferencedImagesNotFound.into()));
    set(
        &mut machine,
        Setting::Mutability(Mutability { is_immutable: true, exclusions: vec!["dev-*".into()] }),
    );
    for tag in ["v1", "dev-1", "v1"] {
        push(&mut machine, 1, Some(tag));
    }
    assert_eq!(
        put(&mut machine, image(2, Some("v1"), &[], &[])),
        Err(EcrError::ImageTagAlreadyExists.into())
    );
    assert_eq!(put(&mut machine, image(2, Some("dev-1"), &[], &[])), Ok(()));
}

#[test]
fn only_names_of_this_registry_resolve() {
    let mut machine = machine();
    machine.must_apply(Command::AddHost("127.0.0.1:7402".into()).into());
    let (prefix, upstream_prefix, now) = ("hub".to_owned(), "library".to_owned(), machine.now);
    let url = "registry.example".to_owned();
    let rule = CacheRule {
        prefix,
        url,
        upstream: None,
        upstream_prefix,
        credential_arn: None,
        created_at: now,
        updated_at: now,
    };
    machine.must_apply(Command::CreateCacheRule(rule).into());
    let own = view::aws_host(&machine.state);
    let resolves = |image: &str| view::resolve(image, &machine.state).is_some();
    assert!(
        [&format!("{own}/web:1"), &format!("{own}/hub/nginx"), "localhost:7402/web"]
            .into_iter()
            .all(resolves)
    );
    let foreign = "999999999999.dkr.ecr.us-east-1.amazonaws.com/web";
    assert!(
        ![&format!("{own}/api"), &format!("{own}/hubs/nginx"), foreign, "docker.io/web", "web"]
            .into_iter()
            .any(resolves)
    );
    assert_eq!(machine.state.ecr().cache_rule("hub/team/app").unwrap().1, "library/team/app");
}

proptest! {
    #[test]
    fn every_tag_and_image_is_complete_after_any_commands(
        steps in prop::collection::vec((0..6u8, 0..6u8, 0..6u8), 0..40),
    ) {
        let mut machine = machine();
        set(&mut machine, Setting::Lifecycle(Some(policy(&[keep(3)]))));
        for (step, number, tag) in steps {
            // Each image number always has the same content: 0 to 2 are plain images, and 3 to 5 are indexes of two of
            // them.
            let content = |tag: Option<&str>| match number {
                0..3 => image(number, tag, &[100, 100 + number], &[]),
                _ => image(number, tag, &[], &[number - 3, number - 2]),
            };
            match step {
                0 => (100..103).for_each(|layer| upload(&mut machine, layer)),
                1 | 2 => drop(put(&mut machine, content(Some(&format!("t{tag}"))))),
                3 => drop(put(&mut machine, content(None))),
                4 => delete(&mut machine, number),
                _ => drop(collect(&mut machine)),
            }
            let (repository, blobs) = (web(&machine), referenced(&machine.state));
            for (digest, image) in &repository.images {
                let mut parts = image.manifest.layers.keys().chain(image.manifest.children.keys());
                prop_assert!(parts.all(|part| blobs.contains_key(part)));
                prop_assert!(image.tags.iter().all(|tag| repository.tags[tag].digest == *digest));
            }
            let tags: BTreeSet<&String> = repository.images.values().flat_map(|image| &image.tags).collect();
            prop_assert!(tags.into_iter().eq(repository.tags.keys()));
            for (digest, layer) in &repository.layers {
                let users = repository.images.values().filter(|image| image.manifest.layers.contains_key(digest));
                prop_assert_eq!(users.count(), layer.references as usize);
            }
        }
    }
}
