//! Tests the redaction of every message in the schema, and the audit queue with a failing archive.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_proto::peer::v1 as peer;
use berth_raft::unavailable::Unavailable;
use berth_types::core::arn::Scope;
use berth_types::core::error::ApiError;
use proptest::prelude::*;
use prost::Message as _;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind as FieldKind, MapKey, MessageDescriptor, Value as Field,
};
use serde_json::Value;

use super::super::error::IntoStatus as _;
use super::*;
use crate::api::descriptors::POOL;
use crate::store::logs::LogArchive;

/// The fields that hold secrets, or free text in which users put secrets.
const SENSITIVE: [&str; 22] = [
    "value",
    "values",
    "secret",
    "password",
    "token",
    "private_key",
    "secret_string",
    "secret_binary",
    "secret_access_key",
    "session_token",
    "web_identity_token",
    "token_code",
    "token_value",
    "external_id",
    "command",
    "arguments",
    "entry_point",
    "content",
    "description",
    "url",
    "message",
    "message_body",
];
const CANARY: &str = "x=canary";

#[derive(Default)]
struct Archive {
    is_down: AtomicBool,
    events: Mutex<Vec<Value>>,
}

#[tonic::async_trait]
impl LogArchive for Archive {
    async fn store(&self, request: peer::StoreLogsRequest) -> Result<(), Unavailable> {
        if self.is_down.load(Ordering::SeqCst) {
            return Err(Unavailable("down".into()));
        }
        let records =
            request.events.iter().map(|event| serde_json::from_str::<Value>(&event.message).unwrap());
        self.events.lock().extend(records);
        Ok(())
    }

    async fn read(&self, _: peer::ReadLogEventsRequest) -> Result<peer::ReadLogEventsResponse, Unavailable> {
        unreachable!("the trail only writes")
    }

    async fn group_sizes(&self, _: &[u64]) -> Result<Vec<u64>, Unavailable> {
        unreachable!("the trail only writes")
    }

    async fn streams(&self, _: u64, _: &str) -> Result<Vec<peer::LogStreamRecord>, Unavailable> {
        unreachable!("the trail only writes")
    }
}

/// Returns a message with every text field set. Sensitive fields, maps and bytes contain the canary string.
fn filled(descriptor: &MessageDescriptor, depth: usize) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        let value = match field.kind() {
            FieldKind::Message(entry) if field.is_map() => {
                let value = text_or_message(&entry.map_entry_value_field(), depth);
                value.map(|value| Field::Map([(MapKey::String("key".into()), value)].into()))
            }
            _ if field.is_list() => text_or_message(&field, depth).map(|value| Field::List(vec![value])),
            _ => text_or_message(&field, depth),
        };
        if let Some(value) = value {
            message.set_field(&field, value);
        }
    }
    message
}

fn text_or_message(field: &FieldDescriptor, depth: usize) -> Option<Field> {
    let option = |name| POOL.get_extension_by_name(&format!("berth.options.v1.{name}")).unwrap();
    // A `bare_list` message only wraps a list, so the field that holds it determines whether its items are sensitive.
    let is_item = field.parent_message().options().has_extension(&option("bare_list"));
    let is_sensitive =
        field.options().has_extension(&option("secret")) || !is_item && SENSITIVE.contains(&field.name());
    match field.kind() {
        FieldKind::String => Some(Field::String(if is_sensitive { CANARY } else { "plain" }.into())),
        FieldKind::Bytes => Some(Field::Bytes(CANARY.into())),
        FieldKind::Message(inner) if depth < 6 => Some(Field::Message(filled(&inner, depth + 1))),
        _ => None,
    }
}

fn call(name: &str) -> Call {
    Call::new(operation::all().find(|operation| operation.name == name), Source::default())
}

fn record_of(call: &Call) -> Value {
    serde_json::to_value(call.record(&Scope::default(), "id").expect("the call is an audit event")).unwrap()
}

#[test]
fn no_request_or_response_of_the_schema_leaks_a_canary() {
    let mut hidden = 0;
    for operation in operation::all().filter(|operation| operation.kind != Kind::Routine) {
        let [request, response] = [operation.input, operation.output]
            .map(|it| filled(&POOL.get_message_by_name(it.full_name).unwrap(), 0).encode_to_vec());
        let redacted = redact::request(&decoded::Decoded::of(operation.input, &request).unwrap());
        let response = decoded::Decoded::of(operation.output, &response).unwrap();
        let (elements, resources) = (redact::response(&response), resource::returned(&response));
        let all = format!("{} {elements} {resources:?}", redacted.parameters);
        assert!(!all.contains(CANARY), "{}: {all}", operation.name);
        hidden += usize::from(redacted.hides);
    }
    assert!(hidden > 100, "only {hidden} requests had something to hide");
}

#[test]
fn an_error_message_is_hidden_if_it_could_quote_a_hidden_value() {
    let message_for = |value: Option<&str>| {
        let (name, value) = (Some("/db".to_owned()), value.map(str::to_owned));
        let request = berth_proto::ssm::v1::PutParameterRequest { name, value, ..Default::default() };
        let failure = Some(Failure::of(&ApiError::invalid("It is wrong.").into_status()));
        let record = record_of(&Call {
            request: Some(request.encode_to_vec().into()),
            failure,
            ..call("PutParameter")
        });
        assert_eq!(record["requestParameters"]["name"], "/db");
        record["errorMessage"].clone()
    };
    assert_eq!(message_for(None), "It is wrong.");
    assert_eq!(message_for(Some(CANARY)), redact::HIDDEN);
}

#[test]
fn an_exec_shows_its_program_and_not_its_arguments() {
    let rows = [("/bin/sh", "/bin/sh"), ("mysql -pcanary", "mysql HIDDEN"), ("A=canary mysql", "HIDDEN")];
    for (command, expected) in rows {
        let command = Some(command.to_owned());
        let request = berth_proto::ecs::v1::ExecuteCommandRequest { command, ..Default::default() };
        let record =
            record_of(&Call { request: Some(request.encode_to_vec().into()), ..call("ExecuteCommand") });
        assert_eq!(record["requestParameters"]["command"], expected.replace("HIDDEN", redact::HIDDEN));
    }
}

#[test]
fn a_release_shows_its_project_and_commit_and_not_its_manifest() {
    use berth_proto::admin::v1::{DeployProjectRequest, ReleaseOptions};
    let request = DeployProjectRequest {
        project: "shop".to_owned(),
        manifest: CANARY.to_owned(),
        options: Some(ReleaseOptions { commit: "4e39740".to_owned(), ..Default::default() }),
        ..Default::default()
    };
    let record = record_of(&Call { request: Some(request.encode_to_vec().into()), ..call("DeployProject") });
    let parameters = &record["requestParameters"];
    assert_eq!(parameters["project"], "shop");
    assert_eq!(parameters["options"]["commit"], "4e39740");
    assert_eq!(parameters["manifest"], redact::HIDDEN);
}

/// Runs `test` while the audit trail's writer task is running.
async fn with_trail(test: impl AsyncFnOnce(&Trail, &Archive)) {
    let archive = Arc::new(Archive::default());
    let shared: Arc<dyn LogArchive> = archive.clone();
    let trail = Trail::new(Some(shared), Scope::default(), Clock::manual(1_000).0, Entropy::seeded(1));
    tokio::select! {
        () = trail.clone().run() => unreachable!("it never ends"),
        () = test(&trail, &archive) => {}
    }
}

#[tokio::test(start_paused = true)]
async fn events_are_stored_once_the_quorum_is_back() {
    with_trail(async |trail, archive| {
        archive.is_down.store(true, Ordering::SeqCst);
        trail.observe(call("CreateCluster"), || None);
        trail.observe(call("ListClusters"), || None);
        trail.flush().await;
        archive.is_down.store(false, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_secs(5)).await;
        let names: Vec<_> = archive.events.lock().iter().map(|event| event["eventName"].clone()).collect();
        assert_eq!(names, ["CreateCluster"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_failed_authentications_is_counted_and_real_events_pass() {
    with_trail(async |trail, archive| {
        for _ in 0..100_000 {
            trail.authentication_failed(Source::default(), None, Some(CANARY), "Wrong".to_owned(), None);
        }
        trail.observe(call("DeleteCluster"), || None);
        tokio::time::sleep(limits::SUMMARY_PERIOD * 3).await;
        let events = archive.events.lock();
        assert_eq!(events.len(), 22);
        assert!(events.iter().any(|event| event["eventName"] == "DeleteCluster"));
        assert_eq!(events[21]["serviceEventDetails"]["failedAuthentications"], 99_980);
        assert!(!format!("{events:?}").contains("canary"));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_change_whose_client_disconnects_is_recorded() {
    use tower::ServiceExt as _;
    with_trail(async |trail, archive| {
        const PATH: &str = "/berth.ecs.v1.Clusters/DeleteCluster";
        let state = (trail.clone(), Regions::new("home", &[]));
        let layer = tower::layer::layer_fn(move |route| Next::to(route).wrapped_in(state.clone(), record));
        let router =
            axum::Router::new().route(PATH, axum::routing::post(std::future::pending::<()>)).layer(layer);
        let request = http::Request::post(PATH).body(Body::empty()).unwrap();
        assert!(tokio::time::timeout(Duration::from_secs(1), router.oneshot(request)).await.is_err());
        trail.flush().await;
        assert_eq!(archive.events.lock()[0]["errorCode"], "RequestCancelled");
    })
    .await;
}

/// Makes a change as a release does: with a principal, and without a connection.
async fn change_in_process(trail: &Trail, caller_address: &str) {
    use tower::ServiceExt as _;
    const PATH: &str = "/berth.ecs.v1.Clusters/DeleteCluster";
    let state = (trail.clone(), Regions::new("home", &[]));
    let layer = tower::layer::layer_fn(move |route| Next::to(route).wrapped_in(state.clone(), record));
    let router = axum::Router::new().route(PATH, axum::routing::post(|| async {})).layer(layer);
    let mut principal = Principal::of_key("BKA", Role::Admin);
    principal.origin.ip = Some(caller_address.parse().unwrap());
    let request = http::Request::post(PATH).extension(principal).body(Body::empty()).unwrap();
    router.oneshot(request).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_call_for_a_stored_caller_shows_its_address_also_on_a_copy() {
    with_trail(async |trail, archive| {
        change_in_process(trail, "192.0.2.1").await;
        let of_copy = trail.for_copy();
        change_in_process(&of_copy, "::ffff:192.0.2.2").await;
        trail.take_over(&of_copy);
        trail.flush().await;
        let addresses: Vec<_> =
            archive.events.lock().iter().map(|event| event["sourceIPAddress"].clone()).collect();
        assert_eq!(addresses, ["192.0.2.1", "192.0.2.2"]);
    })
    .await;
}

proptest! {
    #[test]
    fn any_bytes_are_recorded_without_a_panic(place in 0_usize..300, bytes: Vec<u8>, text: String) {
        let (request, response) = (Some(bytes.clone().into()), first_message(&bytes));
        let call = Call { request, response, ..Call::new(operation::all().nth(place), Source::default()) };
        let _ = call.record(&Scope::default(), "id");
        for arn in [format!("arn:{text}"), format!("arn:aws:ecs:r:1:task/{text}"), format!("arn:a:{text}:::{text}")] {
            let _ = (resource::pattern(&arn), resource::entry(&arn));
        }
    }
}
