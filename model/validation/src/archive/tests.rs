//! Tests of uploads, and that an archive lasts as long as a task can start from it.

use berth_planners::archive as plan;
use berth_proto::volume::v1::PutArchivePartRequest;
use berth_state::blob::view::referenced;
use berth_state::command::Command;
use berth_state::fixture::Machine;
use berth_types::archive::limits::{ARCHIVE_BYTES, PART_BYTES, RETENTION};
use berth_types::archive::{CAPABILITY, LEVEL};
use berth_types::core::digest::{Algorithm, Digest};
use berth_types::core::error::ApiError;
use berth_types::ecs::task_definition::TaskDefinitionStatus;
use berth_types::s3::Part;
use berth_types::secretsmanager::command::ChangeSecret;
use berth_types::secretsmanager::{CURRENT, SecretVersion};
use serde_json::json;

use crate::tests::json::message;
use crate::tests::world::World;
use crate::{Admission, archive as validate};

fn with_secrets(names: &[&str]) -> Machine {
    let mut machine = Machine::new();
    for name in names {
        let version = SecretVersion {
            id: "1".to_owned(),
            sealed_value: vec![1],
            is_binary: false,
            stages: vec![CURRENT.to_owned()],
            created_at: machine.now,
        };
        machine.must_apply(Command::ChangeSecret(Box::new(ChangeSecret {
            name: (*name).to_owned(),
            seen: 0,
            suffix: "AbCdEf".to_owned(),
            description: None,
            key_id: None,
            version: Some(version),
            deletion: None,
            tags: None,
            evicted: Default::default(),
        })));
    }
    machine
}

fn put(machine: &mut Machine, name: &str, [size_bytes, offset, size]: [u64; 3]) -> Option<u64> {
    let request = PutArchivePartRequest {
        secret_id: name.to_owned(),
        size_bytes,
        offset,
        data: vec![0; size as usize],
    };
    let part = Part {
        size,
        blob: Digest::new(Algorithm::Sha256, &[name.as_bytes()[0]; 32]),
        blob_size: size,
        salt: 0,
    };
    let (response, command) = validate::put_part(&request, &part, "1", &machine.state).ok()?;
    if let Some(command) = command {
        machine.must_apply(command);
    }
    Some(response.stored_bytes)
}

fn register(machine: &mut Machine, volume: &str, secret: &str) -> Result<(), ApiError> {
    let options = json!({"archives": [{"volume": volume, "secretId": secret, "sizeBytes": 9}]});
    let container = json!({"name": "web", "image": "web", "memory": 64, "dockerOptions": options});
    let request =
        message(&json!({"family": "web", "volumes": [{"name": "v"}], "containerDefinitions": [container]}));
    let admission = Admission { now: machine.now, ..World::new().admission() };
    let (_, command) = crate::ecs::task_definition::register(&request, &machine.state, &admission)?;
    assert_eq!(command.level(), LEVEL);
    machine.must_apply(command);
    Ok(())
}

/// Runs the planner until it rests, and returns the names of the remaining secrets.
fn expire(machine: &mut Machine) -> String {
    for _ in 0..2 {
        for command in plan::plan(&machine.state, machine.now).commands {
            machine.must_apply(command);
        }
    }
    assert!(plan::plan(&machine.state, machine.now).commands.is_empty());
    machine.state.secrets().map(|it| it.name.as_str()).collect()
}

#[test]
fn parts_are_stored_in_order_and_once() {
    let (mut machine, size) = (with_secrets(&["a"]), PART_BYTES + 5);
    for (part, stored) in [
        ([ARCHIVE_BYTES + 1, 0, PART_BYTES], None),
        ([size, PART_BYTES, 5], None),
        ([size, 0, 5], None),
        ([size, 0, PART_BYTES], Some(PART_BYTES)),
        ([size, 0, PART_BYTES], Some(PART_BYTES)),
        ([size + 1, PART_BYTES, 6], None),
        ([size, PART_BYTES, 5], Some(size)),
        ([size, size, 0], None),
    ] {
        assert_eq!(put(&mut machine, "a", part), stored, "{part:?}");
    }
}

#[test]
fn a_definition_with_an_archive_needs_its_volume_and_an_agent_that_unpacks() {
    let mut machine = Machine::new();
    assert!(register(&mut machine, "other", "a").is_err() && register(&mut machine, "v", "arn:a").is_err());
    register(&mut machine, "v", "a").unwrap();
    let definition = machine.state.task_definitions().next().unwrap();
    assert!(definition.facts.required_attributes.iter().any(|name| name == CAPABILITY));
}

#[test]
fn only_archives_that_nothing_can_start_from_are_freed() {
    let (mut machine, mut world) = (with_secrets(&["a", "b", "c", "d", "e"]), World::new());
    for name in ["a", "b", "c", "d"] {
        put(&mut machine, name, [9, 0, 9]).unwrap();
        register(&mut machine, "v", name).unwrap();
    }
    let create = message(&json!({"serviceName": "web", "taskDefinition": "web:2", "desiredCount": 0}));
    machine
        .must_apply(crate::ecs::service::create(&create, &machine.state, &mut world.admission()).unwrap().1);
    let update = message(&json!({"service": "web", "taskDefinition": "web:3"}));
    machine
        .must_apply(crate::ecs::service::update(&update, &machine.state, &mut world.admission()).unwrap().1);
    assert_eq!(expire(&mut machine), "abcde");
    machine.now = machine.now.plus(2 * RETENTION);
    assert_eq!(expire(&mut machine), "bcde");
    assert_eq!(referenced(&machine.state).len(), 3);
    let inactive = machine.state.task_definitions().filter(|it| it.status != TaskDefinitionStatus::Active);
    assert_eq!(inactive.map(|it| it.key.revision).collect::<Vec<_>>(), [1]);
}

#[test]
fn an_archive_that_is_named_again_survives_its_planned_expiry() {
    let mut machine = with_secrets(&["a"]);
    put(&mut machine, "a", [9, 0, 9]).unwrap();
    let planned = plan::plan(&machine.state, machine.now.plus(2 * RETENTION)).commands.remove(0);
    register(&mut machine, "v", "a").unwrap();
    machine.must_apply(planned);
    assert!(machine.state.secret("a").is_some());
}
