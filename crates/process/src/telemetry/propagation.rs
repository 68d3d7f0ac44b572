//! Propagates a trace between processes, as a W3C `traceparent`.

use std::collections::HashMap;

use opentelemetry::Context;
use opentelemetry::context::{FutureExt, WithContext};
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::TraceContextExt;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

const TRACEPARENT: &str = "traceparent";

/// The `traceparent` of the current span; `None` outside any span, and in work that is not traced.
pub fn traceparent() -> Option<String> {
    let context = Context::current();
    if context.has_active_span() || context.is_telemetry_suppressed() {
        return traceparent_of(&context);
    }
    // A program that uses the client library may have a subscriber that does not activate contexts.
    traceparent_of(&Span::current().context())
}

/// Like [`traceparent`], but only if the span is sampled, and so worth storing.
pub fn sampled_traceparent() -> Option<String> {
    Context::current().span().span_context().is_sampled().then(traceparent).flatten()
}

/// Runs `work` in the trace of `traceparent`. With `None`, it is not traced at all.
pub fn within<F: Future>(traceparent: Option<&str>, work: F) -> WithContext<F> {
    work.with_context(traceparent.map_or_else(untraced, context_of))
}

/// Keeps `span` and its children out of all traces. It still appears in logs. It must not have been entered yet.
pub fn suppress(span: &Span) {
    let _ = span.set_parent(untraced());
}

/// Sets the parent of `span` to the remote context in `traceparent`. `span` must not have been entered yet. An invalid
/// `traceparent` is ignored, so that a caller's broken tracing does not fail its request.
pub fn set_parent(span: &Span, traceparent: &str) {
    let context = context_of(traceparent);
    if context.span().span_context().is_valid() {
        // This fails if the span is disabled or was already entered. The span then keeps its current parent.
        let _ = span.set_parent(context);
    }
}

/// Returns an empty context if `traceparent` is not valid.
pub(super) fn context_of(traceparent: &str) -> Context {
    if traceparent.is_empty() {
        return Context::new();
    }
    let carrier = HashMap::from([(TRACEPARENT.to_owned(), traceparent.to_owned())]);
    TraceContextPropagator::new().extract_with_context(&Context::new(), &carrier)
}

pub(super) fn traceparent_of(context: &Context) -> Option<String> {
    let mut carrier = HashMap::new();
    TraceContextPropagator::new().inject_context(context, &mut carrier);
    carrier.remove(TRACEPARENT)
}

fn untraced() -> Context {
    Context::new().with_telemetry_suppressed()
}

#[cfg(test)]
mod tests {
    use tracing::info_span;

    use super::*;
    use crate::telemetry::test::capture;

    const REMOTE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    fn trace_id(traceparent: &str) -> &str {
        &traceparent[3..35]
    }

    #[test]
    fn a_span_has_a_context_without_a_collector() {
        let _logged = capture();
        assert_eq!(traceparent(), None);
        let outer = info_span!("outer").entered();
        let context = traceparent().expect("a span is entered");
        assert_eq!((context.len(), &context[..3], &context[52..]), (55, "00-", "-00"));
        let inner = info_span!("inner").entered();
        let below = traceparent().expect("a span is entered");
        assert_eq!(trace_id(&below), trace_id(&context));
        assert_ne!(below, context);
        drop((inner, outer));
    }

    #[test]
    fn a_remote_context_is_continued_with_its_sampling() {
        let _logged = capture();
        let span = info_span!("request");
        set_parent(&span, REMOTE);
        let context = span.in_scope(traceparent).expect("a span is entered");
        assert_eq!(trace_id(&context), trace_id(REMOTE));
        assert_ne!(context, REMOTE, "the span has an id of its own");
        assert!(context.ends_with("-01"), "{context}");
    }

    #[tokio::test]
    async fn suppressed_work_has_no_trace_until_it_joins_one() {
        let _logged = capture();
        let round = info_span!("round");
        suppress(&round);
        let call = async || info_span!("call").in_scope(sampled_traceparent);
        let work = async {
            assert_eq!(info_span!("call").in_scope(traceparent), None);
            let joined = within(Some(REMOTE), call()).await.expect("the remote span is sampled");
            assert_eq!(trace_id(&joined), trace_id(REMOTE));
            assert_eq!(within(Some(REMOTE), within(None, call())).await, None);
        };
        tracing::Instrument::instrument(work, round).await;
    }

    #[test]
    fn a_malformed_context_is_ignored() {
        let _logged = capture();
        for malformed in ["", "hello", "00-0-0-00", "00-00000000000000000000000000000000-0000000000000000-01"]
        {
            let span = info_span!("request");
            set_parent(&span, malformed);
            assert!(span.in_scope(traceparent).is_some(), "{malformed:?}");
        }
    }
}
