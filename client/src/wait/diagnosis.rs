//! Shows the controllers' diagnosis of a service, once when it appears and again in the error that ends a wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_proto::ecs::v1::{Diagnosis, Service};
use tokio::time::Instant;

use crate::context::{Context, Session};
use crate::failure::Failure;

/// A task that is starting has these causes too, so they are notes, and are shown only if they last for [`STARTING`].
const CAUSES_OF_STARTS: [&str; 4] =
    ["NOT_LISTENING", "OTHER_PORT", "HEALTH_CHECK_FAILS", "LOAD_BALANCER_CHECK_FAILS"];
const STARTING: Duration = Duration::from_secs(4);

/// Remembers which diagnoses have been shown.
#[derive(Default)]
pub(crate) struct Narrator {
    /// When each cause was first seen, by the service's name and the cause.
    seen: BTreeMap<(String, String), Instant>,
    shown: BTreeSet<(String, String, Option<i32>, Option<i32>)>,
}

// === impl Narrator ===

impl Narrator {
    pub(crate) fn tell(
        &mut self,
        context: &Context,
        session: &Session,
        service: &str,
        diagnosis: &Diagnosis,
    ) {
        // What a client inside a controller reports is stored, and everybody who may see the release would read it.
        if session.client.is_embedded() {
            return;
        }
        let Diagnosis { cause, message, cure, output, outcome, exit_code, http_status, .. } = diagnosis;
        let is_start = outcome.is_empty() && CAUSES_OF_STARTS.contains(&cause.as_str());
        let since = *self.seen.entry((service.to_owned(), cause.clone())).or_insert_with(Instant::now);
        // The error that follows a verdict has all of it but the output.
        if (is_start && since.elapsed() < STARTING) || (!outcome.is_empty() && output.is_empty()) {
            return;
        }
        if !self.shown.insert((service.to_owned(), cause.clone(), *exit_code, *http_status)) {
            return;
        }
        let quoted: String = output.iter().map(|line| format!("\n  | {line}")).collect();
        if is_start {
            context.reporter.note(&format!("{service} is not ready: {message}{quoted}\n  Cure: {cure}"));
        } else {
            context.reporter.warn(&format!("{service}: {message}{quoted}\n  Cure: {cure}"));
        }
    }
}

/// Returns the diagnosis of a service, unless it is the verdict on a deployment other than `awaited`.
pub(crate) fn of<'a>(service: &'a Service, awaited: Option<&str>) -> Option<&'a Diagnosis> {
    let diagnosis = service.diagnosis.as_ref()?;
    (diagnosis.outcome.is_empty() || awaited == Some(&diagnosis.deployment)).then_some(diagnosis)
}

/// Puts a diagnosis into the error that ends a wait. A verdict says all that happened, so it replaces the message.
pub(crate) fn explain(failure: Failure, service: &Service, awaited: Option<&str>) -> Failure {
    let Some(diagnosis) = of(service, awaited) else { return failure };
    let message = if diagnosis.outcome.is_empty() {
        let known = failure.message.contains(&diagnosis.message);
        if known {
            failure.message
        } else {
            format!("{}. Cause: {}", failure.message.trim_end_matches('.'), diagnosis.message)
        }
    } else {
        format!("service {}: {}", service.service_name(), diagnosis.message)
    };
    Failure { message, hint: Some(diagnosis.cure.clone()), ..failure }
}
