//! Makes Ctrl-C say that a release goes on. A signal's handler cannot be removed, so this one also ends the program afterwards.

use parking_lot::Mutex;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinHandle;

use crate::output::Output;

/// The exit code that a shell reports for a program which Ctrl-C has ended.
const INTERRUPTED: i32 = 130;

static LISTENER: Mutex<Option<JoinHandle<()>>> = Mutex::new(None);

/// From now on, Ctrl-C prints `farewell` and ends the program.
#[expect(clippy::disallowed_methods, reason = "the listener lives until it is replaced or the program ends")]
pub(crate) fn set(output: Output, farewell: Option<String>) {
    if !(hand_over() || farewell.is_some()) {
        return;
    }
    let Ok(mut interrupts) = signal(SignalKind::interrupt()) else { return };
    *LISTENER.lock() = Some(tokio::spawn(async move {
        if interrupts.recv().await.is_some() {
            farewell.iter().for_each(|text| output.prompt(text));
            crate::trace::end(&output, Some("interrupted"));
            std::process::exit(INTERRUPTED);
        }
    }));
}

/// Leaves Ctrl-C to a caller that listens for it itself. Returns whether this module had it.
pub(crate) fn hand_over() -> bool {
    LISTENER.lock().take().inspect(JoinHandle::abort).is_some()
}
