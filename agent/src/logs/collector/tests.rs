//! Tests of the requests to a log collector and of how its responses are handled.

use std::collections::BTreeMap;

use berth_process::entropy::Entropy;
use berth_process::net::{self, Listen as _};
use berth_process::shutdown::{OnError, Shutdown};
use berth_types::logs::limits::{LOG_EVENT_OVERHEAD, LOG_EVENTS_PER_PUT};
use opentelemetry_proto::tonic::collector::logs::v1::logs_service_server::{LogsService, LogsServiceServer};
use opentelemetry_proto::tonic::collector::logs::v1::{ExportLogsPartialSuccess, ExportLogsServiceResponse};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use parking_lot::Mutex;
use prost::Message as _;
use tonic::Response;
use tonic::service::Routes;
use tonic_types::ErrorDetails;

use super::*;
use crate::limits::LOG_BATCH_BYTES;
use crate::runtime::label;

const TASK: &str = "arn:aws:ecs:eu-west-1:000000000000:task/prod/0123456789abcdef0123456789abcdef";

fn options(labels: &[(&str, &str)]) -> Options {
    let log = r#"{"awslogs-group":"/ecs/web","awslogs-stream-prefix":"ecs"}"#;
    let common = [(label::LOG, log), (label::TASK, "0123456789abcdef0123456789abcdef")];
    let labels = common.iter().chain(labels).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Options::from_labels(&labels.collect(), "d0c").expect("all required labels are set")
}

fn event(order: u64, message: &str) -> ContainerLogEvent {
    ContainerLogEvent { order, message: message.to_owned(), ..Default::default() }
}

fn text(value: &Option<AnyValue>) -> String {
    match value.as_ref().and_then(|value| value.value.as_ref()) {
        Some(Value::StringValue(text)) => text.clone(),
        Some(Value::ArrayValue(list)) => {
            format!("{:?}", list.values.iter().map(|value| text(&Some(value.clone()))).collect::<Vec<_>>())
        }
        other => panic!("{other:?}"),
    }
}

fn texts(attributes: &[KeyValue]) -> BTreeMap<&str, String> {
    attributes.iter().map(|attribute| (attribute.key.as_str(), text(&attribute.value))).collect()
}

#[test]
fn a_record_has_the_time_and_stable_position_of_its_event() {
    for (origin, source) in [(7, "stdout"), (1 << 48 | 1 << 32 | 7, "stderr")] {
        let event = ContainerLogEvent { origin, ..event(5, "hello") };
        let request =
            record::request(&Host::default(), &options(&[(label::CONTAINER_NAME, "web")]), vec![event], 7);
        let record = &request.resource_logs[0].scope_logs[0].log_records[0];
        assert_eq!((record.time_unix_nano, record.observed_time_unix_nano), (5, 7_000_000));
        assert_eq!(text(&record.body), "hello");
        let attributes = texts(&record.attributes);
        assert_eq!(attributes["log.iostream"], source);
        assert_eq!(attributes["log.record.uid"], format!("0000000000000005{origin:016x}"));
    }
}

#[test]
fn resource_attributes_follow_the_semantic_conventions() {
    let host = Host { name: "h1".to_owned(), zone: Some("a".to_owned()) };
    let labels = [
        (label::CONTAINER_NAME, "web"),
        (label::TASK_ARN, TASK),
        (label::FAMILY, "shop"),
        (label::REVISION, "7"),
        (label::GROUP, "service:front"),
    ];
    let request = record::request(&host, &options(&labels), Vec::new(), 0);
    let resource = request.resource_logs[0].resource.as_ref().expect("the request has a resource");
    let found = texts(&resource.attributes);
    let container = crate::arn::container(TASK, "web").expect("the task ARN is valid");
    let expected = BTreeMap::from([
        ("aws.ecs.cluster.arn", "arn:aws:ecs:eu-west-1:000000000000:cluster/prod"),
        ("aws.ecs.container.arn", &container),
        ("aws.ecs.task.arn", TASK),
        ("aws.ecs.task.family", "shop"),
        ("aws.ecs.task.id", "0123456789abcdef0123456789abcdef"),
        ("aws.ecs.task.revision", "7"),
        ("aws.log.group.names", r#"["/ecs/web"]"#),
        ("aws.log.stream.names", r#"["ecs/web/0123456789abcdef0123456789abcdef"]"#),
        ("cloud.availability_zone", "a"),
        ("cloud.region", "eu-west-1"),
        ("container.id", "d0c"),
        ("container.name", "web"),
        ("host.name", "h1"),
        ("service.name", "front"),
    ]);
    assert_eq!(found, expected.into_iter().map(|(key, value)| (key, value.to_owned())).collect());

    let alone = [(label::CONTAINER_NAME, "web"), (label::FAMILY, "shop"), (label::GROUP, "family:shop")];
    let request = record::request(&Host::default(), &options(&alone), Vec::new(), 0);
    let resource = request.resource_logs[0].resource.as_ref().expect("the request has a resource");
    let found = texts(&resource.attributes);
    assert_eq!(found["service.name"], "shop", "a task of no service is one of its family");
    assert!(found.values().all(|value| !value.is_empty()), "{found:?}");
}

#[test]
fn the_largest_batch_fits_the_otlp_size_limit() {
    // Source: OTLP specification, "OTLP/gRPC Request".
    const MOST: usize = 4 << 20;
    let message = "x".repeat(LOG_BATCH_BYTES / LOG_EVENTS_PER_PUT - LOG_EVENT_OVERHEAD);
    let many = vec![event(u64::MAX, &message); LOG_EVENTS_PER_PUT];
    let long = vec![event(1, &"x".repeat(limits::LOG_EVENT_BYTES)); 3];
    for events in [many, long] {
        let request =
            record::request(&Host::default(), &options(&[(label::CONTAINER_NAME, "web")]), events, 0);
        assert!(request.encoded_len() < MOST, "{}", request.encoded_len());
    }
}

#[test]
fn only_transient_errors_are_retried_after_the_requested_delay() {
    let requested = ErrorDetails::with_retry_info(Some(Duration::from_secs(30)));
    let throttled = |code| Status::with_error_details(code, "slow down", requested.clone());
    let mut broken = Status::unknown("transport error");
    broken.set_source(Arc::new(std::io::Error::from(std::io::ErrorKind::BrokenPipe)));
    let rows = [
        (Status::unavailable(""), Some(0)),
        (Status::deadline_exceeded(""), Some(0)),
        (throttled(Code::Unavailable), Some(30)),
        (throttled(Code::ResourceExhausted), Some(30)),
        (Status::resource_exhausted("too large"), None),
        (Status::invalid_argument(""), None),
        (Status::unauthenticated(""), None),
        (Status::unknown("said by the collector"), None),
        (broken, Some(0)),
    ];
    for (status, expected) in rows {
        assert_eq!(retry_delay(&status), expected.map(Duration::from_secs), "{status:?}");
    }
}

/// A fake collector that returns scripted responses in order and records the requests.
struct FakeCollector {
    responses: Mutex<Vec<Result<ExportLogsServiceResponse, Status>>>,
    requests: Arc<Mutex<Vec<String>>>,
}

#[async_trait]
impl LogsService for FakeCollector {
    async fn export(
        &self,
        request: Request<ExportLogsServiceRequest>,
    ) -> Result<Response<ExportLogsServiceResponse>, Status> {
        let records = &request.get_ref().resource_logs[0].scope_logs[0].log_records;
        self.requests.lock().push(records.iter().map(|record| text(&record.body)).collect());
        self.responses.lock().remove(0).map(Response::new)
    }
}

#[tokio::test]
async fn a_batch_is_retried_until_it_is_accepted_or_rejected() {
    let partial_success =
        Some(ExportLogsPartialSuccess { rejected_log_records: 1, error_message: "too old".to_owned() });
    let (shutdown, asked) = (Shutdown::new(), Arc::default());
    let answers = FakeCollector {
        responses: Mutex::new(vec![
            Err(Status::unavailable("")),
            Err(Status::aborted("")),
            Ok(ExportLogsServiceResponse { partial_success }),
            Err(Status::invalid_argument("")),
            Ok(ExportLogsServiceResponse::default()),
        ]),
        requests: Arc::clone(&asked),
    };
    let listen = net::bind("127.0.0.1:0".parse().expect("the address is valid")).expect("a port is free");
    let url = format!("http://{}", listen.local_addr().expect("the listener has an address"))
        .parse()
        .expect("the URL is valid");
    let (scope, routes) = (shutdown.clone(), Routes::new(LogsServiceServer::new(answers)));
    shutdown.spawn("collector", OnError::Log, async move { net::serve(routes, listen, None, &scope).await });

    let target = Target { url, headers: MetadataMap::new() };
    let mut registry = prometheus_client::registry::Registry::default();
    let metrics = Arc::new(Metrics::register(&mut registry));
    let collector = Collector::new(&target, Host::default(), Clock::system(), metrics);
    let options = options(&[(label::CONTAINER_NAME, "web")]);
    for messages in [["a", "b"], ["c", "d"], ["e", "f"]] {
        let events = messages.map(|message| event(1, message)).to_vec();
        let backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(1), Entropy::seeded(1));
        collector.deliver(&options, events, backoff).await;
    }
    assert_eq!(*asked.lock(), ["ab", "ab", "ab", "cd", "ef"]);
    let mut counted = String::new();
    prometheus_client::encoding::text::encode(&mut counted, &registry)
        .expect("writing to a string cannot fail");
    for line in ["collector_log_events_total 3", "collector_log_events_refused_total 3"] {
        assert!(counted.contains(line), "{line} is missing in {counted}");
    }
    shutdown.drain(Duration::from_secs(10)).await.expect("the server stops before the deadline");
}
