//! Progress as values. The library prints nothing: it passes each [`Event`] to the program's [`Observer`].

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use berth_proto::ecs::v1::{Service, ServiceEvent};

/// Texts can quote containers and outside servers, so filter them before they reach a terminal.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Event<'a> {
    Note(&'a str),
    Warning(&'a str),
    /// The current status of a long activity, with one line for each of its parts.
    Status {
        activity: u64,
        lines: &'a [String],
    },
    /// An activity has ended. It has a summary only if it succeeded.
    Ended {
        activity: u64,
        summary: Option<&'a str>,
    },
    /// The services that a waiter has just read.
    Services(&'a [Service]),
    /// A new event of a service that is being waited for.
    ServiceEvent(&'a ServiceEvent),
    /// A request that changes or deletes something is about to be sent. `installation` names the profile.
    Change {
        installation: &'a str,
        cluster: &'a str,
    },
    /// The release that is being followed, or `None` once that is over. A release goes on without its follower.
    Release(Option<&'a berth_proto::admin::v1::Release>),
}

/// Receives the progress of the library's work. Any `Fn(Event<'_>)` is one.
pub trait Observer: Send + Sync {
    fn on(&self, event: Event<'_>);

    /// Whether a status may change many times a second, as the bytes of an upload do.
    fn is_live(&self) -> bool {
        false
    }

    /// Where `docker build` writes. Without a place, only the error of a failed build has its last lines.
    fn build_log(&self) -> Option<Stdio> {
        None
    }
}

/// A shared observer. The default discards all events.
#[derive(Clone)]
pub struct Reporter(pub(crate) Arc<dyn Observer>);

/// A long activity, which ends when this is dropped.
pub(crate) struct Activity {
    reporter: Reporter,
    id: u64,
    summary: Option<String>,
}

impl<F: Fn(Event<'_>) + Send + Sync> Observer for F {
    fn on(&self, event: Event<'_>) {
        self(event);
    }
}

// === impl Reporter ===

impl Reporter {
    pub fn new(observer: impl Observer + 'static) -> Self {
        Self(Arc::new(observer))
    }

    pub(crate) fn send(&self, event: Event<'_>) {
        self.0.on(event);
    }

    #[doc(hidden)]
    pub fn note(&self, text: &str) {
        self.send(Event::Note(text));
    }

    #[doc(hidden)]
    pub fn warn(&self, text: &str) {
        self.send(Event::Warning(text));
    }
}

impl Default for Reporter {
    fn default() -> Self {
        Self::new(|_: Event<'_>| {})
    }
}

// === impl Activity ===

impl Activity {
    pub(crate) fn start(reporter: &Reporter, status: &str) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let activity =
            Self { reporter: reporter.clone(), id: NEXT.fetch_add(1, Ordering::Relaxed), summary: None };
        activity.update(status);
        activity
    }

    pub(crate) fn note(&self, text: &str) {
        self.reporter.note(text);
    }

    pub(crate) fn update(&self, status: &str) {
        self.update_all(&[status.to_owned()]);
    }

    pub(crate) fn update_all(&self, lines: &[String]) {
        self.reporter.send(Event::Status { activity: self.id, lines });
    }

    pub(crate) fn done(mut self, summary: &str) {
        self.summary = Some(summary.to_owned());
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        self.reporter.send(Event::Ended { activity: self.id, summary: self.summary.as_deref() });
    }
}
