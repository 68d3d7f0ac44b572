//! Table-driven tests of the JSON transcoder, and property tests that a round trip loses nothing.

use std::sync::LazyLock;

use berth_proto::DESCRIPTOR_SET;
use berth_proto::ecs::v1 as pb;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor};
use serde_json::{Value, json};

use super::super::schema::{FIRST_BERTH_FIELD, Schema};
use super::{ReadError, TimeFormat, read, write};

mod arbitrary;

/// The protobuf descriptors, used to build any message by name.
static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(DESCRIPTOR_SET).expect("the descriptor set is encoded at build time")
});

/// Returns the protobuf bytes of the named message, filled with random fields.
pub(crate) fn random_message(name: &str, seed: u64) -> Vec<u8> {
    arbitrary::message(&descriptor(name), seed).encode_to_vec()
}

fn descriptor(name: &str) -> MessageDescriptor {
    POOL.get_message_by_name(name).expect("the message is in the schema")
}

fn from_json<M: Message + Default>(name: &str, document: &Value) -> Result<M, ReadError> {
    let index = Schema::get().message(&format!("berth.ecs.v1.{name}")).expect("the message is in the schema");
    Ok(M::decode(&*read(index, document.to_string().as_bytes())?)
        .expect("the reader produces valid protobuf"))
}

fn to_json(name: &str, message: &impl Message) -> Value {
    let index = Schema::get().message(&format!("berth.ecs.v1.{name}")).expect("the message is in the schema");
    let mut document = Vec::new();
    write(index, &message.encode_to_vec(), TimeFormat::EpochSeconds, &mut document)
        .expect("the message is valid protobuf");
    serde_json::from_slice(&document).expect("the writer produces valid JSON")
}

#[test]
fn zero_values_are_present_and_null_or_unknown_fields_are_absent() {
    let document = json!({"cluster": null, "desiredCount": 0, "serviceName": "", "madeUp": {"a": [1]}});
    let request: pb::CreateServiceRequest = from_json("CreateServiceRequest", &document).unwrap();
    let expected = pb::CreateServiceRequest {
        desired_count: Some(0),
        service_name: Some(String::new()),
        ..pb::CreateServiceRequest::default()
    };
    assert_eq!(request, expected);
}

#[test]
fn a_default_map_value_is_written_with_its_own_type() {
    // Each row: a message, and a document with a map whose value is the default of its type.
    let rows = [
        ("berth.cloudwatch.v1.Datapoint", json!({"ExtendedStatistics": {"p99": 0.0}})),
        ("berth.ssm.v1.StartSessionRequest", json!({"Parameters": {"a": []}})),
        ("berth.sns.v1.PublishRequest", json!({"MessageAttributes": {"a": {}}})),
        ("berth.ecs.v1.LogConfiguration", json!({"options": {"a": ""}})),
    ];
    for (name, expected) in rows {
        let (field, map) = expected.as_object().unwrap().iter().next().unwrap();
        let key = map.as_object().unwrap().keys().next().unwrap();
        // Encode the map entry as prost does when the value is the default: with the key only.
        let (mut entry, mut bytes) = (Vec::new(), Vec::new());
        prost::encoding::string::encode(1, key, &mut entry);
        let number = descriptor(name).get_field_by_json_name(field).unwrap().number();
        prost::encoding::bytes::encode(number, &entry, &mut bytes);
        let mut document = Vec::new();
        write(Schema::get().message(name).unwrap(), &bytes, TimeFormat::EpochSeconds, &mut document).unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&document).unwrap()[field], *map, "{name}");
    }
}

#[test]
fn an_empty_list_differs_from_an_absent_one_in_an_update() {
    let given: pb::UpdateServiceRequest =
        from_json("UpdateServiceRequest", &json!({"placementStrategy": []})).unwrap();
    assert_eq!(given.placement_strategy.map(|list| list.items), Some(vec![]));
    let absent: pb::UpdateServiceRequest = from_json("UpdateServiceRequest", &json!({})).unwrap();
    assert_eq!(absent.placement_strategy, None);
}

#[test]
fn empty_values_of_a_task_definition_read_back_as_given() {
    let container = json!({
        "dockerLabels": {}, "links": [], "linuxParameters": {"capabilities": {"add": [], "drop": ["ALL"]}},
        "environment": [], "mountPoints": [], "portMappings": [], "systemControls": [], "volumesFrom": [],
    });
    let document = json!({"containerDefinitions": [null, {"name": "plain"}, container], "tags": []});
    let request: pb::RegisterTaskDefinitionRequest =
        from_json("RegisterTaskDefinitionRequest", &document).unwrap();
    let invalid =
        "/ /family /containerDefinitions/7/links /containerDefinitions/0/x /containerDefinitions/0/image";
    let stored = pb::TaskDefinition {
        empty_fields: Some(format!("{} {invalid}", request.empty_fields())),
        container_definitions: request.container_definitions,
        ..Default::default()
    };
    let shown = to_json("TaskDefinition", &stored);
    assert_eq!(shown["containerDefinitions"][1], container);
    assert_eq!(shown["containerDefinitions"][0].as_object().unwrap().len(), 6, "{shown}");
    assert!(shown.get("emptyFields").is_none() && shown.get("family").is_none());
}

#[test]
fn type_mismatch_errors_name_the_field() {
    let rows = [
        (json!({"count": "1"}), "STRING_VALUE cannot be converted to Integer at 'count'"),
        (json!({"count": 2.5}), "NUMBER_VALUE cannot be converted to Integer at 'count'"),
        (json!({"count": 3_000_000_000_u64}), "NUMBER_VALUE cannot be converted to Integer at 'count'"),
        (json!({"cluster": 1}), "NUMBER_VALUE cannot be converted to String at 'cluster'"),
        (json!({"tags": {}}), "START_OBJECT cannot be converted to a list at 'tags'"),
        (json!({"tags": [[]]}), "START_ARRAY cannot be converted to a structure at 'tags.1.member'"),
        (
            json!({"enableExecuteCommand": 1}),
            "NUMBER_VALUE cannot be converted to Boolean at 'enableExecuteCommand'",
        ),
        (json!([]), "START_ARRAY cannot be converted to a structure"),
    ];
    for (document, expected) in rows {
        let error = from_json::<pb::RunTaskRequest>("RunTaskRequest", &document).unwrap_err();
        assert_eq!(error, ReadError::Malformed(expected.into()), "{document}");
    }
    assert!(matches!(read(0, b"{"), Err(ReadError::Malformed(_))));
}

#[test]
fn an_invalid_enum_value_is_rejected_with_the_ecs_message() {
    let document = json!({"placementStrategy": [{"type": "spread"}, {"type": "pack"}]});
    let error = from_json::<pb::RunTaskRequest>("RunTaskRequest", &document).unwrap_err();
    let expected = "1 validation error detected: Value 'pack' at 'placementStrategy.2.member.type' failed to satisfy \
                    constraint: Member must satisfy enum value set: [random, spread, binpack]";
    assert_eq!(error, ReadError::Constraint(expected.into()));
}

/// ECS reads a port's protocol case-insensitively. Other enums are case-sensitive.
#[test]
fn protocols_are_read_in_any_case() {
    for (protocol, expected) in [("tcp", pb::TransportProtocol::Tcp), ("UDP", pb::TransportProtocol::Udp)] {
        let mapping: pb::PortMapping = from_json("PortMapping", &json!({"protocol": protocol})).unwrap();
        assert_eq!(mapping.protocol(), expected);
    }
    let mode = from_json::<pb::TaskDefinition>("TaskDefinition", &json!({"networkMode": "HOST"}));
    assert!(mode.is_err());
}

#[test]
fn integers_may_have_a_decimal_point_and_timestamps_may_be_strings() {
    let request: pb::RunTaskRequest = from_json("RunTaskRequest", &json!({"count": 2.0})).unwrap();
    assert_eq!(request.count, Some(2));
    let rows = [
        (json!(1_700_000_000.25), 1_700_000_000, 250_000_000),
        (json!(1_700_000_000), 1_700_000_000, 0),
        (json!("2023-11-14T22:13:20Z"), 1_700_000_000, 0),
    ];
    for (time, seconds, nanos) in rows {
        let task: pb::Task = from_json("Task", &json!({ "startedAt": time })).unwrap();
        assert_eq!(task.started_at, Some(prost_types::Timestamp { seconds, nanos }), "{time}");
    }
    assert!(from_json::<pb::Task>("Task", &json!({"startedAt": 1e18})).is_err());
}

#[test]
fn responses_have_numeric_timestamps_and_include_empty_lists() {
    let at = |nanos| Some(prost_types::Timestamp { seconds: 1_700_000_000, nanos });
    let task =
        pb::Task { started_at: at(0), stopped_at: at(7_000_000), version: Some(3), ..pb::Task::default() };
    let document =
        to_json("DescribeTasksResponse", &pb::DescribeTasksResponse { tasks: vec![task], failures: vec![] });
    assert_eq!(document["failures"], json!([]));
    let task = &document["tasks"][0];
    assert_eq!(task["startedAt"].to_string(), "1700000000");
    assert_eq!(task["stoppedAt"].to_string(), "1700000000.007");
    assert_eq!(task["version"], json!(3));
    assert_eq!(task.get("cpu"), None);
    assert_eq!(task["tags"], json!([]), "tools iterate over it blindly");
}

#[test]
fn maps_lists_and_enums_have_their_json_forms() {
    let document = json!({
        "logDriver": "awslogs",
        "options": {"awslogs-group": "a \"b\"", "awslogs-region": ""},
        "secretOptions": [{"name": "n", "valueFrom": "v"}],
    });
    let log: pb::LogConfiguration = from_json("LogConfiguration", &document).unwrap();
    assert_eq!(to_json("LogConfiguration", &log), document);
}

#[test]
fn members_that_aws_does_not_have_are_neither_written_nor_read() {
    let container = pb::Container {
        name: Some("main".into()),
        last_log_lines: vec!["out of memory".into()],
        ..pb::Container::default()
    };
    let document = to_json("Container", &container);
    assert_eq!(document["name"], json!("main"));
    assert_eq!(document.get("lastLogLines"), None);
    let given = json!({"name": "main", "lastLogLines": ["made up"]});
    let read: pb::Container = from_json("Container", &given).unwrap();
    assert_eq!(read.last_log_lines, Vec::<String>::new());
}

#[test]
fn the_schema_omits_berth_specific_fields() {
    let mut left_out = 0;
    for name in Schema::get().names() {
        let index = Schema::get().message(name).expect("the message is in the schema");
        for field in descriptor(name).fields() {
            let is_known = Schema::get().at(index).by_number(field.number()).is_some();
            assert_eq!(is_known, field.number() < FIRST_BERTH_FIELD, "{name}.{}", field.name());
            left_out += u32::from(!is_known);
        }
    }
    assert!(left_out > 0, "the descriptors have none: the rule is not tested");
}

/// Asserts that the named message, filled with random fields, survives a round trip from protobuf to JSON and back.
fn assert_round_trip(name: &str, seed: u64) {
    let descriptor = descriptor(name);
    let message = arbitrary::message(&descriptor, seed);
    let index = Schema::get().message(name).expect("the message is in the schema");
    let mut document = Vec::new();
    write(index, &message.encode_to_vec(), TimeFormat::EpochSeconds, &mut document)
        .expect("the message is valid protobuf");
    let back = read(index, &document).unwrap_or_else(|error| {
        panic!("{name} with seed {seed}: {error} in {}", String::from_utf8_lossy(&document));
    });
    let decode =
        |bytes: &[u8]| DynamicMessage::decode(descriptor.clone(), bytes).expect("the protobuf is valid");
    // Protobuf does not tell an empty field from an absent one, unless the field is optional.
    let (back, message) = (decode(&back), decode(&message.encode_to_vec()));
    assert_eq!(back, message, "{name} with seed {seed}: {}", String::from_utf8_lossy(&document));
}

#[test]
fn every_message_round_trips_through_json() {
    for name in Schema::get().names() {
        for seed in 0..8 {
            assert_round_trip(name, seed);
        }
    }
}

proptest::proptest! {
    #[test]
    fn random_messages_round_trip_through_json(seed: u64, place: proptest::sample::Index) {
        let names: Vec<&str> = Schema::get().names().collect();
        assert_round_trip(names[place.index(names.len())], seed);
    }

    #[test]
    fn arbitrary_input_never_panics_the_reader(document: Vec<u8>, place: proptest::sample::Index) {
        let names: Vec<&str> = Schema::get().names().collect();
        let name = names[place.index(names.len())];
        // The result does not matter, as long as the reader does not panic.
        let _ = read(Schema::get().message(name).expect("the message is in the schema"), &document);
    }
}
