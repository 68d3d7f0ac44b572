//! Tests of request validation for secrets.

use berth_proto::secretsmanager::v1 as pb;
use berth_types::secretsmanager::CURRENT;
use berth_types::secretsmanager::limits::{SECRET_BYTES, SECRET_VERSIONS};
use serde_json::json;

use crate::secretsmanager::{self as validate, SealedValue};
use crate::tests::json::message;
use crate::tests::world::World;

const SEALED: SealedValue<'_> =
    SealedValue { value: Some(b"sealed"), is_binary: false, matches_version: &|_| false };
const NOTHING: SealedValue<'_> = SealedValue { value: None, is_binary: false, matches_version: &|_| false };

fn create(name: &str) -> pb::CreateSecretRequest {
    pb::CreateSecretRequest { name: Some(name.to_owned()), ..Default::default() }
}

#[test]
fn the_first_version_is_current_even_if_given_other_labels() {
    let mut world = World::new();
    let mut admission = world.admission();
    let (_, command) = validate::create(&create("s"), &NOTHING, &world.state, &mut admission)
        .expect("the create request is valid");
    world.apply(command.expect("a new secret needs a command"));
    let request = pb::PutSecretValueRequest {
        secret_id: Some("s".to_owned()),
        secret_string: Some("value".to_owned()),
        version_stages: vec!["BLUE".to_owned()],
        ..Default::default()
    };
    let (_, command) =
        validate::put(&request, &SEALED, &world.state, &mut admission).expect("the put request is valid");
    world.apply(command.expect("a new version needs a command"));
    let known = world.state.secret("s").expect("the secret exists");
    assert!(known.version(None, Some(CURRENT)).is_some() && known.version(None, Some("BLUE")).is_some());
}

#[test]
fn a_stage_that_is_given_twice_is_stored_once() {
    let mut world = World::new();
    let mut admission = world.admission();
    let (_, command) = validate::create(&create("s"), &NOTHING, &world.state, &mut admission)
        .expect("the create request is valid");
    world.apply(command.expect("a new secret needs a command"));
    let request = pb::PutSecretValueRequest {
        secret_id: Some("s".to_owned()),
        secret_string: Some("value".to_owned()),
        version_stages: vec![CURRENT.to_owned(); 2],
        ..Default::default()
    };
    let (_, command) =
        validate::put(&request, &SEALED, &world.state, &mut admission).expect("the put request is valid");
    world.apply(command.expect("a new version needs a command"));
    assert_eq!(world.state.secret("s").expect("the secret exists").versions[0].stages, [CURRENT]);
}

#[test]
fn the_size_limit_applies_to_the_decoded_binary_value() {
    let mut world = World::new();
    let mut admission = world.admission();
    let mut taken = |bytes: usize| {
        let secret_binary = Some("A".repeat(bytes.div_ceil(3) * 4));
        let request = pb::CreateSecretRequest { secret_binary, ..create("b") };
        validate::create(&request, &SEALED, &world.state, &mut admission).is_ok()
    };
    assert!(taken(SECRET_BYTES - 3) && !taken(SECRET_BYTES + 3));
}

#[test]
fn replica_regions_are_rejected_and_the_sort_order_is_honoured() {
    let mut world = World::new();
    let mut admission = world.admission();
    let elsewhere = pb::ReplicaRegion { region: Some("eu-west-1".to_owned()), ..Default::default() };
    let request = pb::CreateSecretRequest { add_replica_regions: vec![elsewhere], ..create("r") };
    assert!(validate::create(&request, &SEALED, &world.state, &mut admission).is_err());
    for name in ["a", "b"] {
        let made = validate::create(&create(name), &SEALED, &world.state, &mut admission)
            .expect("the create request is valid");
        world.apply(made.1.expect("a new secret needs a command"));
    }
    let listed = |order: &str| {
        let (sort_by, sort_order) = (Some("name".to_owned()), Some(order.to_owned()));
        let request = pb::ListSecretsRequest { sort_by, sort_order, ..Default::default() };
        let page = validate::list(&request, &world.state).expect("the list request is valid");
        page.items.iter().map(|secret| secret.name.clone()).collect::<Vec<_>>()
    };
    assert_eq!((listed("asc"), listed("desc")), (vec!["a".into(), "b".into()], vec!["b".into(), "a".into()]));
}

#[test]
fn the_version_that_a_service_uses_outlives_newer_ones() {
    let mut world = World::new();
    let mut admission = world.admission();
    let ((_, first), command) =
        validate::create(&create("s"), &SEALED, &world.state, &mut admission).unwrap();
    world.apply(command.unwrap());
    let from =
        format!("arn:aws:secretsmanager:us-east-1:000000000000:secret:s:::{}", first.as_ref().unwrap());
    world.register(&json!({"family": "web", "containerDefinitions": [{
        "name": "web", "image": "web", "memory": 64, "secrets": [{"name": "S", "valueFrom": from}],
        "dockerLabels": {"berth.execution-role": "none"},
    }]}));
    let request = message(&json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 0}));
    let (_, command) = crate::ecs::service::create(&request, &world.state, &mut admission).unwrap();
    world.apply(command);
    let request = pb::PutSecretValueRequest { secret_id: Some("s".to_owned()), ..Default::default() };
    for _ in 0..2 * SECRET_VERSIONS {
        let (_, command) = validate::put(&request, &SEALED, &world.state, &mut admission).unwrap();
        world.apply(command.unwrap());
    }
    let versions = &world.state.secret("s").unwrap().versions;
    assert_eq!((versions.len(), Some(&versions[0].id)), (SECRET_VERSIONS, first.as_ref()));
}
