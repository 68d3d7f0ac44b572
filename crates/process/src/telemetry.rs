//! Logs and traces.
//!
//! Logs go to stderr, as text or as JSON lines, filtered by an `EnvFilter`. Berth's spans of level INFO and above also
//! become OpenTelemetry spans, which are exported if a collector is configured. Without a collector they are still
//! created, unsampled, so that every request has a trace id and incoming traces are propagated.
//!
//! Errors are logged once, where they are handled, as `error = %chain(&error)`.

pub mod command;
mod export;
mod propagation;
mod span;
pub mod test;

use std::error::Error as StdError;
use std::fmt;
use std::io::IsTerminal;

use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::RetryPolicy;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::{Level, Metadata, Subscriber, warn};
use tracing_subscriber::filter::{FilterExt, LevelFilter, ParseError, filter_fn};
use tracing_subscriber::layer::{Filter, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{EnvFilter, Layer};

use export::Collector;
pub use export::Source;
pub use propagation::{sampled_traceparent, set_parent, suppress, traceparent, within};
pub use span::{Span, is_exporting, record_error};

/// The logging and tracing settings of a process.
#[derive(Clone, Debug)]
pub struct Config {
    pub source: Source,
    /// The log filter, in `EnvFilter` syntax, such as `info` or `warn,berth_agent=debug`.
    pub log: String,
    /// Whether to log one JSON object per line instead of text.
    pub json: bool,
    /// The collector that spans are sent to over OTLP/gRPC, such as `http://127.0.0.1:4317`. It overrides
    /// OpenTelemetry's variables.
    pub otlp_endpoint: Option<String>,
}

/// A guard that flushes pending spans when it is dropped. Hold it until the process exits.
#[must_use = "dropping it ends the export of spans"]
#[derive(Debug)]
pub struct Guard(SdkTracerProvider);

/// An error in setting up telemetry.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("log filter {filter:?} is not valid")]
    Filter {
        filter: String,
        #[source]
        source: ParseError,
    },
    #[error("exporting spans to {endpoint} requires a tokio runtime")]
    NoRuntime { endpoint: String },
    /// The span exporter cannot be built, for example because the collector's URL is invalid.
    #[error("cannot send spans to {endpoint}")]
    Exporter {
        endpoint: String,
        #[source]
        source: Box<dyn StdError + Send + Sync>,
    },
    #[error("telemetry is already set up")]
    AlreadyInitialized(#[source] TryInitError),
}

/// Displays an error and all its sources on one line.
#[derive(Clone, Copy, Debug)]
pub struct Chain<'a>(&'a (dyn StdError + 'static));

/// Sets up logging and tracing for the process. Must be called within a tokio runtime.
pub fn init(config: &Config) -> Result<Guard, Error> {
    let filter =
        filter(&config.log).map_err(|source| Error::Filter { filter: config.log.clone(), source })?;
    let collector = Collector::find(config.otlp_endpoint.as_deref(), &export::variable);
    let (exporting, ignored) =
        match collector.map(|it| (it.provider(&config.source, RetryPolicy::default()), it.is_own_setting)) {
            None => (None, None),
            Some((Ok(provider), _)) => (Some(provider), None),
            Some((Err(error), false)) => (None, Some(error)),
            Some((Err(error), true)) => return Err(error),
        };
    let tracer = exporting.as_ref().map(|provider| provider.tracer("berth"));
    let provider = exporting.unwrap_or_else(export::provider_without_exporter);
    tracing_subscriber::registry()
        .with(spans(&provider))
        .with(log_layer(config.json).with_filter(filter))
        .try_init()
        .map_err(Error::AlreadyInitialized)?;
    if let Some(tracer) = tracer {
        span::TRACER.get_or_init(|| tracer);
    }
    if let Some(error) = ignored {
        warn!(error = %chain(&error), "traces are off, because an OTEL_ variable is not valid");
    }
    Ok(Guard(provider))
}

/// Builds the log filter from `log`. It always drops bollard's records below INFO, because they contain every request
/// to Docker, including the secrets and credentials of tasks.
fn filter<S: Subscriber>(log: &str) -> Result<impl Filter<S> + use<S>, ParseError> {
    // All s3s records are dropped too: s3s logs secrets at DEBUG, and every client error at ERROR.
    let tells_secrets = |record: &Metadata<'_>| {
        record.target().starts_with("s3s")
            || (record.target().starts_with("bollard") && *record.level() > Level::INFO)
    };
    Ok(EnvFilter::try_new(log)?.and(filter_fn(move |record| !tells_secrets(record))))
}

/// Returns a value that displays `error` followed by its sources, separated by colons.
pub fn chain<'a>(error: &'a (dyn StdError + 'static)) -> Chain<'a> {
    Chain(error)
}

/// Returns the OpenTelemetry layer. Its level is fixed at INFO, so that a stricter log filter does not drop spans from
/// traces. Libraries are left out, because their spans would start traces of their own.
fn spans<S>(provider: &SdkTracerProvider) -> impl Layer<S> + use<S>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
{
    tracing_opentelemetry::layer()
        .with_tracer(provider.tracer("berth"))
        .with_location(false)
        .with_threads(false)
        .with_filter(LevelFilter::INFO.and(filter_fn(|record| record.target().starts_with("berth"))))
}

fn log_layer<S>(json: bool) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
{
    let layer = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    if json {
        layer.json().flatten_event(true).with_current_span(true).with_span_list(false).boxed()
    } else {
        layer.with_ansi(std::io::stderr().is_terminal()).boxed()
    }
}

// === impl Guard ===

impl Drop for Guard {
    fn drop(&mut self) {
        if let Err(error) = self.0.shutdown() {
            warn!(error = %chain(&error), "the last spans could not be sent");
        }
    }
}

// === impl Chain ===

impl fmt::Display for Chain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)?;
        let mut error = self.0;
        while let Some(source) = error.source() {
            write!(f, ": {source}")?;
            error = source;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;
    use tonic::service::Routes;

    use super::*;
    use crate::net::{self, Listen};
    use crate::shutdown::{OnError, Shutdown};

    fn config(log: &str, otlp_endpoint: Option<&str>) -> Config {
        let otlp_endpoint = otlp_endpoint.map(str::to_owned);
        Config { source: Source::default(), log: log.to_owned(), json: false, otlp_endpoint }
    }

    fn tracer_provider(config: &Config) -> Result<SdkTracerProvider, Error> {
        let collector = Collector::find(config.otlp_endpoint.as_deref(), &|_| None).unwrap();
        collector.provider(&config.source, RetryPolicy::default())
    }

    #[test]
    fn an_invalid_log_filter_is_rejected_and_quoted() {
        let error = init(&config("info,berth=loud", None)).unwrap_err();
        assert_eq!(error.to_string(), r#"log filter "info,berth=loud" is not valid"#);
    }

    #[test]
    fn sending_spans_needs_a_runtime() {
        let error = tracer_provider(&config("info", Some("http://127.0.0.1:4317"))).unwrap_err();
        assert!(matches!(error, Error::NoRuntime { .. }));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_collector_may_be_behind_tls() {
        let provider = tracer_provider(&config("info", Some("https://127.0.0.1:4317"))).unwrap();
        // No collector is listening, but there are no spans to flush.
        tokio::task::spawn_blocking(move || drop(provider)).await.unwrap();
    }

    #[test]
    fn the_chain_names_every_cause() {
        let error = Error::Filter {
            filter: "=".to_owned(),
            source: EnvFilter::try_new("berth=loud").expect_err("loud is not a log level"),
        };
        let text = chain(&error).to_string();
        assert!(text.starts_with(r#"log filter "=" is not valid: "#), "{text}");
    }

    /// Needs a multi-threaded runtime, because the exporter's own thread blocks on I/O that the runtime's threads
    /// perform.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn dropping_the_guard_flushes_spans_to_the_collector() {
        let (seen, mut calls) = mpsc::unbounded_channel();
        let collector = axum::Router::new().fallback(async move |request: axum::extract::Request| {
            seen.send(request.uri().path().to_owned()).expect("the test holds the receiver");
        });
        let (shutdown, listen) = (Shutdown::new(), net::bind("127.0.0.1:0".parse().unwrap()).unwrap());
        let (scope, endpoint) = (shutdown.clone(), format!("http://{}", listen.local_addr().unwrap()));
        shutdown.spawn("collector", OnError::Shutdown, async move {
            net::serve(Routes::from(collector), listen, None, &scope).await
        });

        let provider = tracer_provider(&config("info", Some(&endpoint))).unwrap();
        let subscriber = tracing_subscriber::registry().with(spans(&provider));
        tracing::subscriber::with_default(subscriber, || drop(tracing::info_span!("request").entered()));
        tokio::task::spawn_blocking(move || drop(Guard(provider))).await.unwrap();
        let call = calls.recv().await.unwrap();
        assert_eq!(call, "/opentelemetry.proto.collector.trace.v1.TraceService/Export");
        shutdown.drain(std::time::Duration::from_secs(10)).await.unwrap();
    }
}
