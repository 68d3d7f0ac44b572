//! The trace of one run of a command-line program. It continues `TRACEPARENT`, and sets up no logging.

use std::sync::mpsc;
use std::time::Duration;

use opentelemetry::ContextGuard;
use opentelemetry::trace::{SpanBuilder, TracerProvider};
use opentelemetry_otlp::RetryPolicy;
use opentelemetry_sdk::trace::SdkTracerProvider;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};

use super::export::{Collector, Source, variable};
use super::{Error, Span, propagation};

/// The longest that a collector can delay the program's exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static RUNNING: Mutex<Option<Running>> = Mutex::new(None);

/// Keeps the calls of this thread in the command's trace, until it is dropped.
#[must_use = "dropping it leaves the trace"]
pub struct Entered {
    _context: ContextGuard,
}

struct Running {
    span: Span,
    collector: Collector,
    provider: SdkTracerProvider,
    /// The connection's own runtime, because the program's may have ended or be blocked when the span ends.
    runtime: Runtime,
}

/// Begins the span `name`. Without a collector, or after an error, `TRACEPARENT` is still passed on.
pub fn begin(service_name: &'static str, name: String) -> (Entered, Result<(), Error>) {
    let mut context = propagation::context_of(&variable("TRACEPARENT").unwrap_or_default());
    let start = |collector: Collector| {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| collector.error(error.into()))?;
        let provider = {
            let _entered = runtime.enter();
            collector.provider(&Source { service_name, ..Source::default() }, RetryPolicy::disabled())?
        };
        let span = Span::start(&provider.tracer("berth"), SpanBuilder::from_name(name), &context);
        context = span.0.clone();
        *RUNNING.lock() = Some(Running { span, collector, provider, runtime });
        Ok(())
    };
    let result = Collector::find(None, &variable).map_or(Ok(()), start);
    (Entered { _context: context.attach() }, result)
}

/// Ends the command's span, as failed if there is an `error`, and sends it.
pub fn end(error: Option<&str>) -> Result<(), Error> {
    let Some(Running { span, collector, provider, runtime }) = RUNNING.lock().take() else { return Ok(()) };
    span.end(error);
    let ((sender, flushed), flushing) = (mpsc::sync_channel(1), provider.clone());
    // The SDK's own timeout for a flush cannot be set, and its shutdown reports no errors.
    runtime.spawn_blocking(move || sender.send(flushing.force_flush()).is_ok());
    let result = match flushed.recv_timeout(FLUSH_TIMEOUT) {
        Ok(result) => result.map_err(|error| collector.error(error.into())),
        Err(_) => Err(collector.error(format!("no response within {FLUSH_TIMEOUT:?}").into())),
    };
    // Dropping a provider that is not shut down would wait for the collector again.
    drop(provider.shutdown_with_timeout(Duration::ZERO));
    runtime.shutdown_background();
    result
}
