//! Prints the progress that the client library reports.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;

use berth_client::deploy::submit::command;
use berth_client::{Event, Observer};
use parking_lot::Mutex;

use crate::output::{Output, TextStyle};
use crate::progress::Progress;
use crate::view::service::timed_event_line;

pub(crate) struct Printer {
    output: Output,
    shown: Mutex<Shown>,
}

#[derive(Default)]
struct Shown {
    activities: BTreeMap<u64, Progress>,
    /// Every page of a list repeats its warning.
    last_warning: String,
    /// The lines that have said where changes go.
    destinations: BTreeSet<String>,
}

// === impl Printer ===

impl Printer {
    pub(crate) fn new(output: Output) -> Self {
        Self { output, shown: Mutex::default() }
    }
}

impl Observer for Printer {
    fn on(&self, event: Event<'_>) {
        let Shown { activities, last_warning, destinations } = &mut *self.shown.lock();
        let note = |line: &str| match activities.last_key_value() {
            Some((_, progress)) => progress.print_above(line),
            None => self.output.note(line),
        };
        match event {
            Event::Note(text) => note(text),
            Event::ServiceEvent(event) => note(
                &self.output.styled_for_stderr(TextStyle::Dim, &format!("  {}", timed_event_line(event))),
            ),
            Event::Warning(text) if text != last_warning => {
                let warn = || self.output.prompt(&format!("warning: {text}"));
                match activities.last_key_value() {
                    Some((_, progress)) => progress.suspend(warn),
                    None => warn(),
                }
                text.clone_into(last_warning);
            }
            Event::Change { installation, cluster } => {
                let line = format!("Using {installation}, cluster {cluster}.");
                if destinations.insert(line.clone()) {
                    note(&line);
                }
            }
            Event::Status { activity, lines } => {
                activities
                    .entry(activity)
                    .or_insert_with(|| Progress::start(&self.output, &lines.concat()))
                    .update_all(lines);
            }
            Event::Ended { activity, summary } => {
                if let Some((progress, summary)) = activities.remove(&activity).zip(summary) {
                    progress.done(summary);
                }
            }
            Event::Release(release) => {
                let farewell = release.map(|it| {
                    let (history, cancel) =
                        (command(it, &format!("history {}", it.number)), command(it, "cancel"));
                    format!(
                        "Release {} goes on in the controllers. {history} shows it, and {cancel} ends it.",
                        it.number
                    )
                });
                crate::interrupt::set(self.output.clone(), farewell);
            }
            _ => {}
        }
    }

    fn is_live(&self) -> bool {
        self.output.is_live()
    }

    fn build_log(&self) -> Option<Stdio> {
        (!self.output.is_quiet()).then(|| std::io::stderr().into())
    }
}
