//! Tests of JSON round trips and of parse errors.

use std::path::Path;

use berth_proto::ecs::v1::{
    CreateServiceRequest, DescribeTasksResponse, RegisterTaskDefinitionRequest, ServiceEvent, Task,
    UpdateServiceRequest,
};
use serde_json::{Value, json};

use super::registrable;
use super::*;

/// Removes null fields, empty lists and empty maps, which the schema does not distinguish from absent ones.
fn normal(value: &Value) -> Value {
    match value {
        Value::Object(members) => members
            .iter()
            .map(|(name, value)| (name.clone(), normal(value)))
            .filter(|(_, value)| !value.is_null() && *value != json!([]) && *value != json!({}))
            .collect(),
        Value::Array(items) => items.iter().map(normal).collect(),
        other => other.clone(),
    }
}

fn round_trip<M: HasDescriptor>(document: &Value) -> Result<Value, ParseErrors> {
    from_value::<M>(document).map(|message| normal(&to_value(&message)))
}

fn task_definitions(dir: &Path) -> Vec<(String, Value)> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(dir).expect("the directory exists") {
        let path = entry.expect("the directory entry is readable").path();
        if path.extension().is_some_and(|extension| extension == "json") {
            let text = std::fs::read_to_string(&path).expect("the file is readable");
            all.push((
                path.display().to_string(),
                serde_json::from_str(&text).expect("the file is valid JSON"),
            ));
        }
    }
    all
}

/// Returns whether AWS would also reject a sample task definition with these parse errors. AWS rejects a quoted number,
/// a field of another request, and the Windows network mode.
fn is_rejected_by_aws_too(errors: &str) -> bool {
    let known = [
        ".containerPort: expected an integer",
        "networkConfiguration: unknown field",
        "networkMode: `default` is not",
    ];
    errors.lines().all(|line| known.iter().any(|known| line.contains(known)))
}

/// `BERTH_TASK_DEFINITIONS` can name a directory with more task definitions, collected from public repositories.
#[test]
fn task_definitions_round_trip() {
    let own = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/task-definitions");
    let mut all = task_definitions(&own);
    assert!(all.len() >= 2, "the fixtures are there");
    if let Some(more) = std::env::var_os("BERTH_TASK_DEFINITIONS") {
        all.extend(task_definitions(Path::new(&more)));
    }
    let mut wrong = Vec::new();
    for (name, document) in all {
        let (document, _) = registrable(document);
        match round_trip::<RegisterTaskDefinitionRequest>(&document) {
            Ok(after) if after == normal(&document) => {}
            Ok(_) => wrong.push(format!("{name}: changed on the way")),
            Err(errors) if is_rejected_by_aws_too(&errors.to_string()) => {}
            Err(errors) => wrong.push(format!("{name}: {errors}")),
        }
    }
    assert_eq!(wrong, Vec::<String>::new());
}

#[test]
fn every_kind_of_field_round_trips() {
    let document = json!({
        "serviceName": "web",
        "desiredCount": 0,
        "launchType": "EC2",
        "enableECSManagedTags": false,
        "schedulingStrategy": "REPLICA",
        "deploymentConfiguration": {
            "canaryConfiguration": {"canaryPercent": 2.5},
            "lifecycleHooks": [{"hookDetails": {"depth": [1, 2.5, "x", null, true]}, "lifecycleStages": ["PRE_SCALE_UP"]}],
        },
        "serviceConnectConfiguration": {
            "logConfiguration": {"logDriver": "json-file", "options": {"max-size": "10m", "a": ""}},
        },
        "volumeConfigurations": [{"name": "v", "managedEBSVolume": {"sizeInGiB": 20}}],
    });
    let message: CreateServiceRequest =
        from_value(&document).expect("the document is a valid CreateService request");
    assert_eq!(message.desired_count, Some(0));
    assert_eq!(normal(&to_value(&message)), normal(&document));
}

#[test]
fn an_empty_nested_message_stays_present() {
    let document = json!({"family": "a", "volumes": [{"name": "v", "host": {}}]});
    let message: RegisterTaskDefinitionRequest =
        from_value(&document).expect("the document is a valid task definition");
    assert!(message.volumes[0].host.is_some());
    assert_eq!(to_value(&message)["volumes"], document["volumes"]);
}

#[test]
fn a_bare_list_distinguishes_absent_from_empty() {
    let read = |document: &Value| {
        from_value::<UpdateServiceRequest>(document).expect("the document is a valid UpdateService request")
    };
    assert_eq!(read(&json!({"service": "web"})).placement_strategy, None);
    let cleared = read(&json!({"service": "web", "placementStrategy": []}));
    assert_eq!(cleared.placement_strategy.as_ref().map(|list| list.items.len()), Some(0));
    assert_eq!(to_value(&cleared)["placementStrategy"], json!([]));
    let document = json!({"placementStrategy": [{"type": "spread", "field": "attribute:rack"}]});
    assert_eq!(to_value(&read(&document))["placementStrategy"], document["placementStrategy"]);
}

#[test]
fn timestamps_are_written_as_rfc_3339() {
    let rows = [
        (json!("2024-11-25T13:56:42.500Z"), "2024-11-25T13:56:42.500Z"),
        (json!(1_732_543_002), "2024-11-25T13:56:42Z"),
        (json!(1_732_543_002.5), "2024-11-25T13:56:42.500Z"),
        (json!("2024-11-25T14:56:42+01:00"), "2024-11-25T13:56:42Z"),
    ];
    for (time, expected) in rows {
        let event: ServiceEvent = from_value(&json!({"createdAt": time})).expect("the timestamp is valid");
        assert_eq!(to_value(&event)["createdAt"], expected);
    }
}

#[test]
fn int64_values_are_written_as_json_numbers() {
    let task = Task { version: Some(9_007_199_254_740_993), ..Task::default() };
    let response = DescribeTasksResponse { tasks: vec![task], failures: Vec::new() };
    let value = to_value(&response);
    assert_eq!(value["tasks"][0]["version"], json!(9_007_199_254_740_993_i64));
    assert_eq!(value["failures"], json!([]), "a script can iterate over what is empty");
}

#[test]
fn fields_are_written_in_schema_order() {
    let event = ServiceEvent { message: Some("m".to_owned()), id: Some("i".to_owned()), created_at: None };
    assert_eq!(
        serde_json::to_string(&render(&event)).expect("the event serialises as JSON"),
        r#"{"id":"i","message":"m"}"#
    );
}

#[test]
fn all_parse_errors_are_reported_with_a_suggestion() {
    let rows = [
        (json!({"famly": "web"}), "famly: unknown field; did you mean `family`?"),
        (
            json!({"containerDefinitions": [{"name": "a"}, {"portMapings": []}]}),
            "containerDefinitions[1].portMapings: unknown field; did you mean `portMappings`?",
        ),
        (json!({"image": "nginx"}), "image: unknown field here; it belongs in `containerDefinitions[]`"),
        (
            json!({"networkMode": "brigde"}),
            "networkMode: `brigde` is not one of bridge, host, awsvpc, none; did you mean `bridge`?",
        ),
        (json!({"cpu": 256}), "cpu: expected a string, not the number 256: put it in quotes"),
        (
            json!({"containerDefinitions": [{"cpu": "256"}]}),
            "containerDefinitions[0].cpu: expected an integer of at most 2147483647, not the string \"256\": \
             remove the quotes",
        ),
        (json!({"containerDefinitions": {}}), "containerDefinitions: expected a list, not an object"),
        (
            json!([]),
            "the document: expected an object, not a list: a list of containers belongs in \
             `containerDefinitions`, next to `family`",
        ),
        (
            json!({"logConfiguration": {}}),
            "logConfiguration: unknown field here; it belongs in `containerDefinitions[]`",
        ),
        (
            json!({"famly": "web", "cpu": true}),
            "cpu: expected a string, not the boolean true: put it in quotes\n  famly: unknown field; did you \
             mean `family`?",
        ),
    ];
    for (document, expected) in rows {
        let errors =
            from_value::<RegisterTaskDefinitionRequest>(&document).expect_err("the document is invalid");
        assert_eq!(errors.to_string(), expected);
    }
}
