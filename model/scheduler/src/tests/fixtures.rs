//! Tests with task definitions that real projects deploy to ECS. Each must register, or be rejected for the same reason
//! as on ECS.
//!
//! Some fixtures are output of DescribeTaskDefinition, and include the attributes and launch types that ECS computed.
//! Berth must compute the same.

use std::collections::BTreeSet;
use std::path::PathBuf;

use berth_proto::AwsName;
use berth_proto::ecs::v1 as pb;
use serde_json::Value as Json;

use super::json::try_message;
use super::world::World;
/// The fields of a described task definition that RegisterTaskDefinition does not accept. Deploy tools strip them.
const READ_ONLY_FIELDS: [&str; 9] = [
    "taskDefinitionArn",
    "revision",
    "status",
    "requiresAttributes",
    "compatibilities",
    "registeredAt",
    "registeredBy",
    "deregisteredAt",
    "deleteRequestedAt",
];

/// The fixtures that must be rejected, with the expected error. `schema` marks requests that no client library would
/// send, because they use a field or value that the API lacks.
const REJECTED: [(&str, &str); 14] = [
    ("006", "schema: containerPort: \"3000\" is not one"),
    // These fixtures have a placeholder as their image, for a deploy tool to fill in.
    ("013", "ClientException: Container.image contains invalid characters."),
    ("039", "ClientException: Container.image contains invalid characters."),
    ("113", "ClientException: Container.image contains invalid characters."),
    ("144", "ClientException: Container.image contains invalid characters."),
    ("145", "ClientException: Container.image contains invalid characters."),
    // This fixture has no image, because the project's deploy action adds it.
    ("062", "ClientException: Container.image should not be null or empty."),
    (
        "019",
        "ClientException: Invalid setting for container 'mongodb'. At least one of 'memory' or 'memoryReservation' \
         must be specified.",
    ),
    ("035", "schema: RegisterTaskDefinitionRequest: unknown member networkConfiguration"),
    ("112", "schema: networkMode: \"default\" is not one"),
    ("139", NO_ROLE),
    ("140", NO_ROLE),
    ("141", NO_ROLE),
    ("142", NO_ROLE),
];
const NO_ROLE: &str = "ClientException: Fargate requires task definition to have execution role ARN to support log \
                       driver awslogs.";

fn expected(name: &str) -> &'static str {
    REJECTED.iter().find(|(refused, _)| *refused == name).map_or("ok", |(_, text)| text)
}

fn fixtures() -> Vec<(String, Json)> {
    let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/task-definitions");
    let mut files: Vec<PathBuf> = std::fs::read_dir(dir)
        .expect("the fixture directory is readable")
        .map(|entry| entry.expect("the directory entry is readable").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "json"))
        .collect();
    files.sort();
    assert!(files.len() >= 40);
    let read = |path: PathBuf| {
        let name = path.file_stem().expect("the fixture has a file name").to_string_lossy().into_owned();
        (
            name,
            serde_json::from_slice(&std::fs::read(&path).expect("the fixture is readable"))
                .expect("the fixture is valid JSON"),
        )
    };
    files.into_iter().map(read).collect()
}

/// Converts a fixture into the request that a deploy tool would send, without the read-only fields.
fn request(json: &Json) -> Result<pb::RegisterTaskDefinitionRequest, String> {
    let mut members = json.as_object().expect("the fixture is a JSON object").clone();
    members.retain(|name, _| !READ_ONLY_FIELDS.contains(&name.as_str()));
    try_message(&Json::Object(members))
}

/// Returns the requests of all fixtures that conform to the API schema.
pub(super) fn requests() -> Vec<pb::RegisterTaskDefinitionRequest> {
    fixtures().iter().filter_map(|(_, json)| request(json).ok()).collect()
}

#[test]
fn fixtures_are_registered_or_rejected_as_on_ecs() {
    let mut world = World::new();
    let mut wrong = Vec::new();
    for (name, json) in fixtures() {
        let verdict = match request(&json) {
            Err(problem) => format!("schema: {problem}"),
            Ok(request) => super::world::verdict(world.try_register_message(&request)),
        };
        if verdict != expected(&name) {
            wrong.push(format!("(\"{name}\", {verdict:?}),"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn required_attributes_match_those_computed_by_ecs() {
    let mut world = World::new();
    let mut compared = 0;
    for (name, json) in fixtures() {
        let (Some(recorded), Ok(request)) =
            (json.get("requiresAttributes").and_then(Json::as_array), request(&json))
        else {
            continue;
        };
        let Ok(key) = world.try_register_message(&request) else { continue };
        let definition = world.state.task_definition(&key).expect("the task definition was just registered");
        let recorded: BTreeSet<&str> =
            recorded.iter().filter_map(|attribute| attribute["name"].as_str()).collect();
        let computed: BTreeSet<&str> =
            definition.facts.required_attributes.iter().map(String::as_str).collect();
        assert_eq!(computed, recorded, "{name}");
        let listed: Vec<&str> =
            definition.definition.requires_attributes.iter().map(pb::Attribute::name).collect();
        assert_eq!(listed, computed.into_iter().collect::<Vec<_>>(), "{name}");
        compared += 1;
    }
    assert!(compared >= 10, "{compared}");
}

#[test]
fn compatibilities_match_those_listed_by_ecs() {
    let mut world = World::new();
    for (name, json) in fixtures() {
        let (Some(recorded), Ok(request)) =
            (json.get("compatibilities").and_then(Json::as_array), request(&json))
        else {
            continue;
        };
        let Ok(key) = world.try_register_message(&request) else { continue };
        let definition = world.state.task_definition(&key).expect("the task definition was just registered");
        let computed: BTreeSet<&str> =
            definition.definition.compatibilities().map(AwsName::aws_name).collect();
        let recorded: BTreeSet<&str> = recorded.iter().filter_map(Json::as_str).collect();
        // ECS added EXTERNAL and MANAGED_INSTANCES after some of the fixtures were recorded.
        let newer = BTreeSet::from(["EXTERNAL", "MANAGED_INSTANCES"]);
        assert!(computed.is_superset(&recorded), "{name}: {computed:?} {recorded:?}");
        assert!(
            computed.difference(&recorded).all(|one| newer.contains(one)),
            "{name}: {computed:?} {recorded:?}"
        );
    }
}
