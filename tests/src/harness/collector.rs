//! A fake OpenTelemetry collector that stores the logs and spans it receives, for tests to inspect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_process::net::{self, Listen as _};
use berth_process::shutdown::{OnError, Shutdown};
use opentelemetry_proto::tonic::collector::logs::v1::logs_service_server::{LogsService, LogsServiceServer};
use opentelemetry_proto::tonic::collector::logs::v1::{ExportLogsServiceRequest, ExportLogsServiceResponse};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use parking_lot::Mutex;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;
use tonic::{Request, Response, Status, async_trait};

/// The API key that the collector's clients must send in the `api-key` header.
pub const KEY: &str = "let me in";

/// How long in-flight calls have to finish when the collector is stopped.
const DRAIN: Duration = Duration::from_secs(10);

/// A container's log line, as the collector received it.
#[derive(Clone, Debug)]
pub struct Line {
    pub text: String,
    /// The `log.record.uid` attribute, which stays the same when a line is resent.
    pub uid: String,
    /// The OpenTelemetry resource attributes that describe the container.
    pub resource: Arc<BTreeMap<String, String>>,
}

/// A span, as the collector received it.
#[derive(Clone, Debug)]
pub struct Span {
    pub name: String,
    pub trace: u128,
    pub id: u64,
    pub parent: Option<u64>,
    /// The times in Unix nanoseconds.
    pub start: u64,
    pub end: u64,
    pub error: Option<String>,
    pub attributes: BTreeMap<String, String>,
    pub resource: Arc<BTreeMap<String, String>>,
}

/// A fake OpenTelemetry collector that stores the log lines and spans it receives.
pub struct Collector {
    address: SocketAddr,
    store: LogStore,
    spans: SpanStore,
    serving: Option<Shutdown>,
}

#[derive(Clone, Default)]
struct LogStore {
    lines: Arc<Mutex<Vec<Line>>>,
    max_lines: Arc<Mutex<Option<usize>>>,
}

#[derive(Clone, Default)]
struct SpanStore(Arc<Mutex<Vec<Span>>>);

// === impl Collector ===

impl Collector {
    /// Starts a collector on a loopback port.
    pub fn start() -> Result<Self> {
        let address = SocketAddr::from(([127, 0, 0, 1], super::port::reserve()?));
        let mut collector =
            Self { address, store: LogStore::default(), spans: SpanStore::default(), serving: None };
        collector.start_serving()?;
        Ok(collector)
    }

    /// Returns the collector's URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Stops serving, to simulate an outage. The lines received so far are retained.
    ///
    /// # Errors
    /// If in-flight calls do not finish in time.
    pub async fn stop_serving(&mut self) -> Result<()> {
        match self.serving.take() {
            Some(serving) => serving.drain(DRAIN).await.context("stop the collector"),
            None => Ok(()),
        }
    }

    /// Starts serving at the collector's address, for example after [`Self::stop_serving`].
    ///
    /// # Errors
    /// If another process has taken the port.
    pub fn start_serving(&mut self) -> Result<()> {
        let listen = net::bind(self.address).context("listen as a collector")?;
        self.address = listen.local_addr()?;
        let shutdown = Shutdown::new();
        let (scope, routes) = (shutdown.clone(), Routes::new(LogsServiceServer::new(self.store.clone())));
        let routes = routes.add_service(TraceServiceServer::new(self.spans.clone()));
        shutdown.spawn(
            "collector",
            OnError::Log,
            async move { net::serve(routes, listen, None, &scope).await },
        );
        self.serving = Some(shutdown);
        Ok(())
    }

    /// Sets the number of stored lines at which the collector starts to reject exports as `Unavailable`. `None` removes
    /// the limit.
    pub fn set_line_limit(&self, lines: Option<usize>) {
        *self.store.max_lines.lock() = lines;
    }

    /// Returns the log lines of a service in order of arrival, including duplicates. For tasks without a service,
    /// `service` is the task definition family.
    #[must_use]
    pub fn all_lines(&self, service: &str) -> Vec<Line> {
        let lines = self.store.lines.lock();
        lines.iter().filter(|line| line.resource["service.name"] == service).cloned().collect()
    }

    /// Returns the log lines of a service in order of arrival, with only the first copy of each resent line.
    #[must_use]
    pub fn lines(&self, service: &str) -> Vec<Line> {
        let mut seen = BTreeSet::new();
        let mut lines = self.all_lines(service);
        lines.retain(|line| seen.insert(line.uid.clone()));
        lines
    }

    #[must_use]
    pub fn spans(&self) -> Vec<Span> {
        self.spans.0.lock().clone()
    }
}

// === impl Span ===

impl Span {
    /// Returns the names of its ancestors among `spans` and its own, such as `RunTask > launch task`.
    #[must_use]
    pub fn path(&self, spans: &[Self]) -> String {
        match spans.iter().find(|it| Some(it.id) == self.parent) {
            Some(parent) => format!("{} > {}", parent.path(spans), self.name),
            None => self.name.clone(),
        }
    }
}

// === impl SpanStore ===

#[async_trait]
impl TraceService for SpanStore {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        check_key(request.metadata())?;
        for spans in request.into_inner().resource_spans {
            let resource = Arc::new(texts(spans.resource.unwrap_or_default().attributes));
            self.0.lock().extend(spans.scope_spans.into_iter().flat_map(|it| it.spans).map(|span| Span {
                name: span.name,
                trace: span.trace_id.try_into().map_or(0, u128::from_be_bytes),
                id: span.span_id.try_into().map_or(0, u64::from_be_bytes),
                parent: span.parent_span_id.try_into().ok().map(u64::from_be_bytes),
                start: span.start_time_unix_nano,
                end: span.end_time_unix_nano,
                error: span.status.filter(|it| it.code() == StatusCode::Error).map(|it| it.message),
                attributes: texts(span.attributes),
                resource: Arc::clone(&resource),
            }));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

// === impl LogStore ===

#[async_trait]
impl LogsService for LogStore {
    async fn export(
        &self,
        request: Request<ExportLogsServiceRequest>,
    ) -> Result<Response<ExportLogsServiceResponse>, Status> {
        check_key(request.metadata())?;
        let mut lines = self.lines.lock();
        if self.max_lines.lock().is_some_and(|most| lines.len() >= most) {
            return Err(Status::unavailable("the queue is full"));
        }
        for logs in request.into_inner().resource_logs {
            let resource = Arc::new(texts(logs.resource.unwrap_or_default().attributes));
            for record in logs.scope_logs.into_iter().flat_map(|logs| logs.log_records) {
                lines.push(Line {
                    text: text(record.body),
                    uid: texts(record.attributes).remove("log.record.uid").unwrap_or_default(),
                    resource: Arc::clone(&resource),
                });
            }
        }
        Ok(Response::new(ExportLogsServiceResponse::default()))
    }
}

fn check_key(metadata: &MetadataMap) -> Result<(), Status> {
    if metadata.get("api-key").is_none_or(|key| key != KEY) {
        return Err(Status::unauthenticated("the key is wrong"));
    }
    Ok(())
}

fn texts(attributes: Vec<KeyValue>) -> BTreeMap<String, String> {
    attributes.into_iter().map(|attribute| (attribute.key, text(attribute.value))).collect()
}

/// Converts an OpenTelemetry value to a string. The elements of an array are joined with commas.
fn text(value: Option<AnyValue>) -> String {
    match value.and_then(|value| value.value) {
        Some(Value::StringValue(text)) => text,
        Some(Value::ArrayValue(list)) => {
            list.values.into_iter().map(|value| text(Some(value))).collect::<Vec<_>>().join(",")
        }
        other => format!("{other:?}"),
    }
}
