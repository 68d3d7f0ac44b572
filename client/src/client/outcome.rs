//! Decides whether a failed call is tried on another controller, and explains a call that has failed on all.

use std::time::Duration;

use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::RetrySafety;
use crate::failure::{Failure, from_status, is_throttled, was_not_sent};

/// The reason why a call to one controller failed.
pub(super) enum CallError {
    /// The call may succeed on another controller.
    TryNext {
        reason: String,
        unreachable: bool,
    },
    /// The controller does not know whether an idempotent request took effect, as when the leader stops during a write.
    UnknownOutcome(Failure),
    /// The controller has refused the request for now, and suggests this delay.
    Throttled(Failure, Duration),
    Fatal(Failure),
}

/// Builds the error for a call that failed on every controller.
pub(super) fn all_controllers_failed(refusals: &[(&str, String)], any_reached: bool) -> Failure {
    let detail = format_errors(refusals);
    if any_reached {
        return Failure::unreachable(format!("no controller can serve the request now: {detail}"))
            .hint("is a quorum of controllers running? Check with `berth controller list`");
    }
    if names_clock_skew(&detail) {
        return Failure::unreachable(format!(
            "this host's clock differs too much from the controllers': {detail}"
        ))
        .hint(
            "compare `date` on this host and the controllers: clocks may differ by at most a minute. The \
             access key is not the cause",
        );
    }
    let failure = Failure::unreachable(format!("cannot reach any controller at {detail}"));
    if detail.to_lowercase().contains("certificate") {
        return failure.hint(
            "the server's certificate is not signed by this profile's CA: `berth profile show` shows the \
             expected CA",
        );
    }
    failure.hint(
        "is it running? try `berth dev` on this machine or `systemctl start berth-controller` on its host, or \
         choose another cluster with `--profile`",
    )
}

/// Formats the errors of several controllers: `a:7400, b:7400: connection refused` if all are equal, otherwise
/// `a:7400 (…), b:7400 (…)`.
fn format_errors(refusals: &[(&str, String)]) -> String {
    let all_same = refusals.windows(2).all(|pair| pair[0].1 == pair[1].1);
    if let (true, Some((_, reason))) = (all_same, refusals.first()) {
        let addresses: Vec<&str> = refusals.iter().map(|(address, _)| *address).collect();
        return format!("{}: {reason}", addresses.join(", "));
    }
    refusals.iter().map(|(address, reason)| format!("{address} ({reason})")).collect::<Vec<_>>().join(", ")
}

pub(super) fn outcome<T>(
    retry_safety: RetrySafety,
    limit: Duration,
    response: Result<Result<T, Status>, tokio::time::error::Elapsed>,
) -> Result<T, CallError> {
    match response {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(status)) if was_not_sent(&status) => {
            Err(CallError::TryNext { reason: cause(&status), unreachable: true })
        }
        Ok(Err(status)) if is_throttled(&status) => {
            let delay = status.get_details_retry_info().and_then(|it| it.retry_delay);
            Err(CallError::Throttled(from_status(&status), delay.unwrap_or_default()))
        }
        Ok(Err(status)) if retry_safety == RetrySafety::Safe && is_transient(&status) => {
            Err(CallError::TryNext { reason: cause(&status), unreachable: false })
        }
        Ok(Err(status)) if retry_safety == RetrySafety::Safe && status.code() == Code::DeadlineExceeded => {
            Err(CallError::UnknownOutcome(from_status(&status)))
        }
        // The token was rejected because of clock skew. Try another controller, whose clock may be closer to this
        // host's.
        Ok(Err(status)) if is_clock_skew(&status) => {
            Err(CallError::TryNext { reason: cause(&status), unreachable: true })
        }
        Ok(Err(status)) => Err(CallError::Fatal(from_status(&status))),
        Err(_) if retry_safety == RetrySafety::Safe => {
            Err(CallError::TryNext { reason: format!("no response in {limit:?}"), unreachable: true })
        }
        Err(_) => Err(CallError::Fatal(no_response(limit))),
    }
}

pub(super) fn no_response(limit: Duration) -> Failure {
    Failure::timed_out(format!("the controller did not respond within {limit:?}"))
        .hint("the request may have taken effect: check before you retry it")
}

/// Returns whether an error is a working controller's own answer.
pub(super) fn is_answer(status: &Status) -> bool {
    !is_transient(status) && status.code() != Code::DeadlineExceeded
}

/// Returns whether a controller's error message blames the clocks.
pub(super) fn names_clock_skew(message: &str) -> bool {
    CLOCK_SKEW_PHRASES.iter().any(|word| message.contains(word))
}

/// Returns whether a controller rejected the token as expired or not yet valid, which indicates clock skew.
fn is_clock_skew(status: &Status) -> bool {
    status.code() == Code::Unauthenticated && names_clock_skew(status.message())
}

/// Phrases in a controller's error message that indicate clock skew.
const CLOCK_SKEW_PHRASES: [&str; 2] = ["token expired", "check the clocks"];

/// Returns whether an error is transient, so that a retry may succeed: a broken connection, or an unavailable
/// controller. A `Status` has a source error only if this client created it for a broken connection.
fn is_transient(status: &Status) -> bool {
    status.code() == Code::Unavailable || std::error::Error::source(status).is_some()
}

/// Returns the root cause of an error as lowercase text, without the address and the OS error number.
fn cause(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        text = error.to_string();
        source = error.source();
    }
    if let Some((_, rest)) = text.strip_prefix("cannot connect to ").and_then(|rest| rest.split_once(": ")) {
        text = rest.to_owned();
    }
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identical_controller_errors_are_reported_once() {
        let rejection = |address, reason: &str| (address, reason.to_owned());
        let same = [rejection("a:1", "connection refused"), rejection("b:1", "connection refused")];
        assert_eq!(format_errors(&same), "a:1, b:1: connection refused");
        let different = [rejection("a:1", "connection refused"), rejection("b:1", "timed out")];
        assert_eq!(format_errors(&different), "a:1 (connection refused), b:1 (timed out)");
    }
}
