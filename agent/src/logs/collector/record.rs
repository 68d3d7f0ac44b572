//! Converts log events to OpenTelemetry log records, and containers to OpenTelemetry resources. Does no I/O.
//!
//! Source: OpenTelemetry semantic conventions, registry: `aws`, `cloud`, `container`, `host`, `log`, `service`.

use berth_proto::agent::v1::ContainerLogEvent;
use berth_types::core::arn::region_of;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;

use crate::arn;
use crate::logs::lines::is_stderr;
use crate::logs::options::Options;

const NANOS_PER_MILLI: u64 = 1_000_000;

/// The resource attributes that all containers of an instance share.
#[derive(Clone, Debug, Default)]
pub struct Host {
    pub name: String,
    /// The host's availability zone.
    pub zone: Option<String>,
}

/// Builds the export request for the events of one container, with `seen_at_ms` as their observed time.
pub(super) fn request(
    host: &Host,
    options: &Options,
    events: Vec<ContainerLogEvent>,
    seen_at_ms: i64,
) -> ExportLogsServiceRequest {
    let seen_at_ns = u64::try_from(seen_at_ms).unwrap_or_default().saturating_mul(NANOS_PER_MILLI);
    let scope = InstrumentationScope {
        name: env!("CARGO_PKG_NAME").to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    let scope_logs = ScopeLogs {
        scope: Some(scope),
        log_records: events.into_iter().map(|event| record(event, seen_at_ns)).collect(),
        ..Default::default()
    };
    let resource = Resource { attributes: attributes(host, options), ..Default::default() };
    let resource_logs =
        ResourceLogs { resource: Some(resource), scope_logs: vec![scope_logs], ..Default::default() };
    ExportLogsServiceRequest { resource_logs: vec![resource_logs] }
}

fn record(event: ContainerLogEvent, seen_at_ns: u64) -> LogRecord {
    let source = if is_stderr(&event) { "stderr" } else { "stdout" };
    // An event keeps its position when it is resent, so the position identifies duplicate records.
    let uid = format!("{:016x}{:016x}", event.order, event.origin);
    LogRecord {
        time_unix_nano: event.order,
        observed_time_unix_nano: seen_at_ns,
        body: Some(text(event.message)),
        attributes: vec![
            attribute("log.iostream", text(source.to_owned())),
            attribute("log.record.uid", text(uid)),
        ],
        ..Default::default()
    }
}

/// Returns the container's resource attributes, omitting those with empty values.
fn attributes(host: &Host, options: &Options) -> Vec<KeyValue> {
    let writer = &options.writer;
    let service = writer.task_group.strip_prefix("service:").unwrap_or(&writer.family);
    let texts = [
        ("service.name", Some(service.to_owned())),
        ("aws.ecs.cluster.arn", arn::cluster(&writer.task_arn)),
        ("aws.ecs.task.arn", Some(writer.task_arn.clone())),
        ("aws.ecs.task.id", Some(writer.task_id.clone())),
        ("aws.ecs.task.family", Some(writer.family.clone())),
        ("aws.ecs.task.revision", Some(writer.revision.clone())),
        ("aws.ecs.container.arn", arn::container(&writer.task_arn, &writer.container)),
        ("container.name", Some(writer.container.clone())),
        ("container.id", Some(writer.runtime_id.clone())),
        ("host.name", Some(host.name.clone())),
        ("cloud.region", region_of(&writer.task_arn).map(str::to_owned)),
        ("cloud.availability_zone", host.zone.clone()),
    ];
    let lists = [("aws.log.group.names", &options.group), ("aws.log.stream.names", &options.stream)];
    let texts = texts.into_iter().filter_map(|(key, value)| {
        value.filter(|value| !value.is_empty()).map(|value| attribute(key, text(value)))
    });
    let lists = lists.into_iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| {
        let values = ArrayValue { values: vec![text(value.clone())] };
        attribute(key, AnyValue { value: Some(Value::ArrayValue(values)) })
    });
    texts.chain(lists).collect()
}

fn text(text: String) -> AnyValue {
    AnyValue { value: Some(Value::StringValue(text)) }
}

fn attribute(key: &str, value: AnyValue) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(value), ..Default::default() }
}
