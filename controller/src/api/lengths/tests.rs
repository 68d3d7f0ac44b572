//! Tests every row of the length table at its limit and one above it, and encodings that only gRPC clients can send.

use berth_proto::cloudwatch::v1 as watch;
use berth_proto::codedeploy::v1::CreateDeploymentGroupRequest;
use berth_proto::schema::{Cardinality, Kind};
use prost::Message as _;
use prost_types::value::Kind as Json;
use prost_types::{ListValue, Value};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};

use super::table::rows;
use super::*;

fn operation(package: &str, name: &str) -> &'static Operation {
    TABLE.operations.values().find(|found| found.package == package && found.name == name).unwrap()
}

fn rejection(package: &str, name: &str, message: &[u8]) -> String {
    operation(package, name).check(message).unwrap_err().message().to_owned()
}

fn record(number: u32, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::bytes::encode(number, &content.to_vec(), &mut bytes);
    bytes
}

/// Encodes a value whose field at `path` has the given length. Returns `None` if the schema has no such field.
fn encoded(kind: Kind, path: &[&str], length: usize) -> Option<Vec<u8>> {
    let Kind::Message(message) = kind else { return Some("é".repeat(length).into_bytes()) };
    let (field, path) = if message.is_bare_list {
        (&message.fields[0], path)
    } else {
        (message.fields.iter().find(|field| field.json_name == path[0])?, &path[1..])
    };
    let content = match (field.cardinality, field.kind, path) {
        (Cardinality::List, Kind::Int32 | Kind::Int64 | Kind::Enum(_), []) => vec![1; length],
        (Cardinality::List | Cardinality::Map, _, []) => {
            return Some(record(field.number, b"").repeat(length));
        }
        (Cardinality::List, kind, ["member", path @ ..]) | (_, kind, path) => encoded(kind, path, length)?,
    };
    Some(record(field.number, &content))
}

#[test]
fn every_limit_admits_its_length_and_rejects_one_more() {
    let mut checked = 0;
    for (package, name, path, max) in rows() {
        let (operation, steps) = (operation(package, name), path.split('.').collect::<Vec<_>>());
        let request = |length| encoded(Kind::Message(operation.input), &steps, length);
        let Some(longest) = request(max) else { continue };
        assert!(operation.check(&longest).is_ok(), "{name} {path}");
        let error = operation.check(&request(max + 1).unwrap()).expect_err(path);
        let shown = format!("'{}'", path.replace(".member", ".1.member"));
        assert!(
            error.message().contains(&shown) && error.message().ends_with(&format!(" {max}")),
            "{name} {path}: {error}"
        );
        checked += 1;
    }
    assert!(checked > rows().count() * 3 / 4, "only {checked} rows are in the schema");
}

#[test]
fn a_list_split_across_message_parts_is_counted_as_one() {
    let input = Kind::Message(operation("cloudwatch", "PutAlarmMuteRule").input);
    let half = encoded(input, &["MuteTargets", "AlarmNames"], 60).unwrap();
    assert!(
        rejection("cloudwatch", "PutAlarmMuteRule", &half.repeat(2)).contains("'MuteTargets.AlarmNames'")
    );
}

#[test]
fn fields_without_a_limit_in_the_aws_model_are_bounded() {
    let input = Kind::Message(operation("ecs", "RegisterTaskDefinition").input);
    let wide = encoded(input, &["containerDefinitions"], 60_000).unwrap();
    assert!(rejection("ecs", "RegisterTaskDefinition", &wide).contains("50000 structures"));
    let nest = |inner, _| Value { kind: Some(Json::ListValue(ListValue { values: vec![inner] })) };
    let deep = CreateDeploymentGroupRequest {
        ec2_tag_filters: Some((0..45).fold(Value::default(), nest)),
        ..Default::default()
    };
    assert!(
        rejection("codedeploy", "CreateDeploymentGroup", &deep.encode_to_vec()).contains("80 messages deep")
    );
}

#[test]
fn a_small_corrupted_request_passes_if_it_can_be_decoded() {
    let dimensions = vec![watch::Dimension { name: Some("a".into()), value: Some("b".into()) }];
    let datum = watch::MetricDatum { dimensions, value: Some(1.0), values: vec![2.0], ..Default::default() };
    let whole = watch::PutMetricDataRequest { metric_data: vec![datum; 3], ..Default::default() };
    let (mut rng, operation) = (StdRng::seed_from_u64(1), operation("cloudwatch", "PutMetricData"));
    for _ in 0..3_000 {
        let mut bytes = whole.encode_to_vec();
        let at = rng.random_range(0..bytes.len());
        bytes[at] = rng.random();
        fuzz(rng.random(), &bytes);
        assert!(
            operation.check(&bytes).is_ok() || watch::PutMetricDataRequest::decode(&*bytes).is_err(),
            "{bytes:?}"
        );
    }
}
