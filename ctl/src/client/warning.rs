//! Prints the warning that a controller attaches to a response which may be incomplete.

use std::io::Write as _;
use std::sync::Once;

/// Returns the message of a response, and prints its warning, if any. Only the first warning of a run is printed,
/// because every page repeats it.
pub(super) fn report<T>(response: tonic::Response<T>) -> T {
    static PRINTED: Once = Once::new();
    if let Some(text) = response.metadata().get("berth-warning").and_then(|text| text.to_str().ok()) {
        PRINTED.call_once(|| drop(writeln!(std::io::stderr(), "warning: {text}")));
    }
    response.into_inner()
}
