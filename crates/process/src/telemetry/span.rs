//! Spans that exist only for the collector. Without one they cost nothing, and they can begin and end in the past.

use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use opentelemetry::trace::{SpanBuilder, Status, TraceContextExt};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::trace::SdkTracer;

use super::propagation;

/// Set if this process has a collector.
pub(super) static TRACER: OnceLock<SdkTracer> = OnceLock::new();

/// A span that ends when it is dropped.
#[derive(Debug)]
pub struct Span(pub(super) Context);

/// Returns whether this process has a collector.
pub fn is_exporting() -> bool {
    TRACER.get().is_some()
}

/// Marks the current span as failed.
pub fn record_error(reason: &str) {
    Context::current().span().set_status(Status::error(reason.to_owned()));
}

fn time(unix_ms: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms.max(0).unsigned_abs())
}

// === impl Span ===

impl Span {
    /// Begins a child of `traceparent`, or a new trace if that is not valid.
    pub fn begin(name: &'static str, traceparent: &str) -> Option<Self> {
        let tracer = TRACER.get()?;
        Some(Self::start(tracer, SpanBuilder::from_name(name), &propagation::context_of(traceparent)))
    }

    /// Like [`Self::begin`], for work that began earlier, perhaps in another process.
    pub fn begin_at(name: &'static str, traceparent: &str, unix_ms: i64) -> Option<Self> {
        let (tracer, builder) = (TRACER.get()?, SpanBuilder::from_name(name).with_start_time(time(unix_ms)));
        Some(Self::start(tracer, builder, &propagation::context_of(traceparent)))
    }

    /// Begins a child of the current span, if that is sampled.
    pub fn child(name: &'static str) -> Option<Self> {
        let (tracer, parent) = (TRACER.get()?, Context::current());
        let is_sampled = parent.span().span_context().is_sampled();
        is_sampled.then(|| Self::start(tracer, SpanBuilder::from_name(name), &parent))
    }

    pub(super) fn start(tracer: &SdkTracer, builder: SpanBuilder, parent: &Context) -> Self {
        Self(parent.with_span(builder.start_with_context(tracer, parent)))
    }

    /// Adds an attribute.
    #[must_use]
    pub fn with(self, key: &'static str, value: &str) -> Self {
        self.0.span().set_attribute(KeyValue::new(key, value.to_owned()));
        self
    }

    /// Returns the context for children of this span.
    pub fn traceparent(&self) -> String {
        propagation::traceparent_of(&self.0).unwrap_or_default()
    }

    /// Ends the span, as failed if there is an `error`.
    pub fn end(self, error: Option<&str>) {
        self.fail(error);
        self.0.span().end();
    }

    /// Like [`Self::end`], for work that ended earlier.
    pub fn end_at(self, unix_ms: i64, error: Option<&str>) {
        self.fail(error);
        self.0.span().end_with_timestamp(time(unix_ms));
    }

    fn fail(&self, error: Option<&str>) {
        if let Some(reason) = error {
            self.0.span().set_status(Status::error(reason.to_owned()));
        }
    }
}
