//! The leader's job that runs the oldest open release of each project, and removes abandoned projects.
//!
//! It keeps nothing in memory that a new leader would need: that leader plans again, and skips the recorded services.

use std::time::Duration;

use berth_process::telemetry::{self, Span};
use berth_state::command::Command;
use berth_state::project::view::is_abandoned;
use berth_state::state::{State, View};
use berth_types::core::time::Timestamp;
use berth_types::project::{self, Key, Project, Release, Status};

use self::runner::Runner;
use super::bake;
use super::record::Opened;
use super::rollback::undo;
use crate::api::client::stored_traceparent;
use crate::background;
use crate::background::{Job, Outcome, RegionalKey, Settings, Worker};

mod runner;

/// The least time between two looks for new releases.
const SCAN_PAUSE: Duration = Duration::from_millis(20);

pub(crate) struct Releases(Job);

impl Worker for Releases {
    type Key = RegionalKey<Key>;

    fn new(job: &Job) -> Self {
        Self(job.clone())
    }

    fn settings(&self) -> Settings {
        // A release mostly waits, so any limit would let slow projects block the others.
        Settings {
            on_change: Some(SCAN_PAUSE),
            concurrency: usize::MAX,
            ..Settings::new("release", Duration::from_secs(60))
        }
    }

    fn keys(&self, view: &View, now: Timestamp) -> Vec<Self::Key> {
        background::in_regions(view, |state| {
            let due = state.projects.iter().filter(|(key, project)| {
                project.open().next().is_some()
                    || judged(state, key, project).is_some()
                    || is_abandoned(state, key, project, now)
            });
            due.map(|(key, _)| key.clone()).collect()
        })
    }

    async fn round(&self, at: Self::Key, now: Timestamp) -> Outcome {
        loop {
            let view = self.0.feed.view().in_region(at.region.as_ref());
            let Some(project) = view.projects.get(&at.key) else {
                return Outcome::quiescent("the project is gone");
            };
            let open = project.open().next().cloned();
            let newest = project.newest_number();
            let other = match judged(&view, &at.key, project) {
                Some(release) => Some(self.after_bake_time(&view, &at.key, release)),
                None => is_abandoned(&view, &at.key, project, now).then(|| {
                    Command::Project(Box::new(project::Command::Delete { project: at.key.clone(), newest }))
                }),
            };
            // A release can take an hour, and must not keep an old state in memory.
            drop(view);
            let traced = open.as_ref().and_then(|it| Some((it.number, stored_traceparent(&it.actor)?)));
            let command = match (open, other) {
                (Some(release), _) => {
                    let run = Box::pin(Runner { job: &self.0, at: &at, release }.run());
                    match telemetry::within(traced.as_ref().map(|(_, parent)| parent.as_str()), run).await {
                        Ok(command) => command,
                        Err(disturbance) => return Outcome::failed(disturbance),
                    }
                }
                (None, Some(command)) => command,
                (None, None) => return Outcome::quiescent("no release is open"),
            };
            match self.0.proposer.propose(command.in_region(at.region.as_ref())).await {
                Ok((revision, _)) => {
                    drop(self.0.feed.wait_for_revision(revision).await);
                    traced.and_then(|(number, parent)| self.export_span(&at, number, &parent));
                }
                // The release was cancelled, or a new one has come.
                Err(crate::api::ProposeError::Rejected(_)) => tokio::time::sleep(SCAN_PAUSE).await,
                Err(error) => return Outcome::failed(error),
            }
        }
    }
}

/// Returns the newest release, if it has kept its caller for its bake time and that is over.
fn judged<'a>(view: &State, key: &Key, project: &'a Project) -> Option<&'a Release> {
    let newest = project.releases.last().filter(|release| release.keeps_caller)?;
    (newest.has(Status::Failed) || bake::awaited(view, key, newest).is_empty()).then_some(newest)
}

impl Releases {
    /// Returns the command that undoes a release which has failed in its bake time, or else drops its caller.
    fn after_bake_time(&self, view: &State, key: &Key, release: &Release) -> Command {
        let is_needed = release.has(Status::Failed) && undo::is_needed(view, key, release);
        let opened = is_needed.then(|| Opened::new(key, view, self.0.handlers.shared()).ok()).flatten();
        // If it cannot be undone, its condition tells the user to roll back.
        let undoing = opened.and_then(|opened| Some(opened.begin(undo::of(&opened, release).ok()?)));
        undoing.unwrap_or_else(|| {
            Command::Project(Box::new(project::Command::ForgetCaller { project: key.clone() }))
        })
    }

    /// Exports the span of a release that has ended. Its times are stored, so it covers the work of all leaders.
    fn export_span(&self, at: &RegionalKey<Key>, number: i32, parent: &str) -> Option<()> {
        let view = self.0.feed.view().in_region(at.region.as_ref());
        let release = view.projects.get(&at.key)?.release(number)?;
        let ending = release.ending.as_ref()?;
        Span::begin_at("release", parent, release.created_at.unix_ms())?
            .with("cluster", at.key.cluster.as_str())
            .with("project", &at.key.name)
            .with("release", &number.to_string())
            .with("status", ending.status.name())
            .end(release.has(Status::Failed).then_some(&ending.reason));
        Some(())
    }
}
