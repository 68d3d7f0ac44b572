//! The optional second log destination: an OpenTelemetry collector, over OTLP/gRPC.
//!
//! Events are delivered at least once, in order for each container. Nothing waits for the collector indefinitely: while
//! it is unavailable, container output stays in the runtime's log files, and events that are dropped are counted.
//! Containers are never paused for the collector, because blocking mode applies only to the archive.

use std::error::Error as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use berth_process::backoff::Backoff;
use berth_process::clock::Clock;
use berth_process::net::WebConnector;
use berth_process::telemetry::chain;
use berth_proto::agent::v1::ContainerLogEvent;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::logs::v1::logs_service_client::LogsServiceClient;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_types::StatusExt as _;

use super::options::{Mode, Options};
use super::pipeline::Sink;
use crate::limits;
use crate::metrics::Metrics;

mod record;
mod target;

pub use record::Host;
pub use target::{Headers, Target, Url};

/// Sends log events to an OpenTelemetry collector.
pub(super) struct Collector {
    client: LogsServiceClient<Channel>,
    headers: MetadataMap,
    host: Host,
    clock: Clock,
    metrics: Arc<Metrics>,
    /// Whether the warning that the collector is unavailable has been logged for the current outage.
    is_unavailable: AtomicBool,
    /// Whether the warning about rejected events has been logged.
    has_rejected: AtomicBool,
    /// Whether the warning about dropped events has been logged.
    has_lost: AtomicBool,
}

/// Returns a container's log options with the mode and buffer size that the collector pipeline uses.
pub(super) fn adapt(options: &Options) -> Options {
    Options { mode: Mode::Spooled, buffer_bytes: limits::COLLECTOR_BUFFER_BYTES, ..options.clone() }
}

/// Returns the minimum delay before a failed export is retried, or `None` if the error is not retryable. Source: OTLP
/// specification, "Failures" and "OTLP/gRPC Throttling".
fn retry_delay(status: &Status) -> Option<Duration> {
    let requested = status.get_details_retry_info().and_then(|retry| retry.retry_delay);
    let is_passing = match status.code() {
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => true,
        Code::ResourceExhausted => requested.is_some(),
        // An error with a `source` is a transport error. It is not a response from the collector, so retry the export.
        _ => status.source().is_some(),
    };
    is_passing.then(|| requested.unwrap_or_default().min(limits::COLLECTOR_MAX_RETRY_DELAY))
}

// === impl Collector ===

impl Collector {
    pub(super) fn new(target: &Target, host: Host, clock: Clock, metrics: Arc<Metrics>) -> Self {
        let web = WebConnector::new(None).expect("the client can only fail to build with a custom CA");
        Self {
            client: LogsServiceClient::new(web.channel(&target.url.0)),
            headers: target.headers.clone(),
            host,
            clock,
            metrics,
            is_unavailable: AtomicBool::new(false),
            has_rejected: AtomicBool::new(false),
            has_lost: AtomicBool::new(false),
        }
    }

    /// Exports one batch. Returns the number of rejected records and the collector's reason.
    async fn export(&self, message: ExportLogsServiceRequest) -> Result<(u64, String), Status> {
        let mut request = Request::new(message);
        *request.metadata_mut() = self.headers.clone();
        request.set_timeout(limits::COLLECTOR_TIMEOUT);
        let response = self.client.clone().export(request).await?.into_inner();
        let partial = response.partial_success.unwrap_or_default();
        Ok((u64::try_from(partial.rejected_log_records).unwrap_or_default(), partial.error_message))
    }

    /// Counts accepted and rejected events, and logs a warning on the first rejection.
    fn record_response(&self, events: u64, refused: u64, reason: &str) {
        let refused = refused.min(events);
        self.metrics.collector_responded(events - refused, refused);
        if refused > 0 && !self.has_rejected.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                refused,
                reason,
                "the log collector rejected log events; further rejections are only counted"
            );
        }
    }
}

#[async_trait]
impl Sink for Collector {
    async fn deliver(&self, options: &Options, events: Vec<ContainerLogEvent>, mut backoff: Backoff) {
        let count = u64::try_from(events.len()).unwrap_or(u64::MAX);
        let message = record::request(&self.host, options, events, self.clock.unix_ms());
        loop {
            let status = match self.export(message.clone()).await {
                Ok((refused, reason)) => {
                    if self.is_unavailable.swap(false, Ordering::Relaxed) {
                        tracing::info!("the log collector has recovered");
                    }
                    return self.record_response(count, refused, &reason);
                }
                Err(status) => status,
            };
            let Some(pause) = retry_delay(&status) else {
                let reason = format!("{}: {}", status.code(), status.message());
                return self.record_response(count, count, &reason);
            };
            if !self.is_unavailable.swap(true, Ordering::Relaxed) {
                tracing::warn!(error = %chain(&status), "the log collector is unavailable; retrying");
            }
            tokio::time::sleep(pause.max(backoff.next_delay())).await;
        }
    }

    fn lost(&self, options: &Options, events: u64) {
        self.metrics.collector_missed(events);
        if !self.has_lost.swap(true, Ordering::Relaxed) {
            let (task, container) = (&options.writer.task_id, &options.writer.container);
            tracing::warn!(
                task,
                container,
                events,
                "dropped log events that the log collector did not accept in time; further drops are only \
                 counted"
            );
        }
    }
}

#[cfg(test)]
mod tests;
