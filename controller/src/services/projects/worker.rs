//! The leader's job that runs the oldest open release of each project, and removes abandoned projects.
//!
//! It keeps nothing in memory that a new leader would need: that leader plans again, and skips the recorded services.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_client::Failure;
use berth_client::deploy::submit;
use berth_process::telemetry::{self, Span};
use berth_release::{Entry, Journal as _, Run, Wait};
use berth_state::command::Command;
use berth_state::project::view::{active, is_abandoned};
use berth_state::state::View;
use berth_types::core::time::Timestamp;
use berth_types::project::{self, Edit, Ending, Key, Release, Status};

use super::calls::Calls;
use super::journal::Recorder;
use super::record::{self, Opened};
use super::{bake, render, rollback};
use crate::api::client::stored_traceparent;
use crate::job::{self, Job, Outcome, RegionalKey, Settings, Worker};

/// The least time between two looks for new releases.
const SCAN_PAUSE: Duration = Duration::from_millis(20);
/// How often a running release is checked for its end, and its notes are recorded.
const TICK: Duration = Duration::from_millis(100);

pub(crate) struct Releases(Job);

struct Runner<'a> {
    job: &'a Job,
    at: &'a RegionalKey<Key>,
    release: Arc<Release>,
}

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
        job::in_regions(view, |state| {
            let due = state
                .projects
                .iter()
                .filter(|(key, it)| it.open().next().is_some() || is_abandoned(state, key, it, now));
            due.map(|(key, _)| key.clone()).collect()
        })
    }

    async fn round(&self, at: Self::Key, now: Timestamp) -> Outcome {
        loop {
            let view = self.0.feed.view().in_region(at.region.as_ref());
            let Some(project) = view.projects.get(&at.key) else {
                return Outcome::quiescent("the project is gone");
            };
            let (open, newest, is_over) = (
                project.open().next().cloned(),
                project.newest_number(),
                is_abandoned(&view, &at.key, project, now),
            );
            // A release can take an hour, and must not keep an old state in memory.
            drop(view);
            let traced = open.as_ref().and_then(|it| Some((it.number, stored_traceparent(&it.actor)?)));
            let command = match open {
                Some(release) => {
                    let run = Box::pin(Runner { job: &self.0, at: &at, release }.run());
                    match telemetry::within(traced.as_ref().map(|it| it.1.as_str()), run).await {
                        Ok(command) => command,
                        Err(disturbance) => return Outcome::failed(disturbance),
                    }
                }
                None if is_over => {
                    Command::Project(Box::new(project::Command::Delete { project: at.key.clone(), newest }))
                }
                None => return Outcome::quiescent("no release is open"),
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

impl Releases {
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

// === impl Runner ===

impl Runner<'_> {
    /// Runs the release, and returns the command that ends it. After an error, the release continues in a later round.
    async fn run(self) -> Result<Command, Failure> {
        let calls = match self.check() {
            Ok(calls) => calls,
            Err(failure) => return Ok(self.end(self.failed(failure), Vec::new())),
        };
        let recorder = Recorder::new(calls, &self.at.key, Some(self.release.number));
        let result = tokio::select! {
            biased;
            // Neither future is resumed. A release can be interrupted after any call.
            result = Box::pin(self.execute(&recorder)) => result,
            result = Box::pin(self.supervise(&recorder)) => result,
        };
        // A wait fails as soon as a service has been rolled back, but only the verdict says why.
        let result = self.verdict().map_or(result, Err);
        let ending = match result {
            Ok(ending) => ending,
            Err(failure) if recorder.calls.is_disturbed.load(Ordering::Relaxed) => return Err(failure),
            Err(failure) => {
                let (awaited, view) = (recorder.unstored.lock().awaited.clone(), recorder.calls.view());
                let was_there = recorder.deployment(&awaited).is_some()
                    || recorder.release().is_some_and(|it| it.is_applied && !awaited.is_empty());
                // A rollback must not bring back what the user has just deleted.
                if was_there && active(&view, &self.at.key, &awaited).is_none() {
                    self.ending(Status::Cancelled, format!("service {awaited} was deleted"))
                } else {
                    self.failed(self.verdict().or_else(|| self.check().err()).unwrap_or(failure))
                }
            }
        };
        Ok(self.end(ending, recorder.take_edits()))
    }

    /// Returns the failure of the release if one of its versions has failed its trial.
    fn verdict(&self) -> Option<Failure> {
        let view = self.job.feed.view().in_region(self.at.region.as_ref());
        bake::failure(&view, &self.at.key, view.projects.get(&self.at.key)?.release(self.release.number)?)
    }

    /// Fails if the release has lost its caller, or has run out of time.
    fn check(&self) -> Result<Calls, Failure> {
        let (RegionalKey { region, key }, number) = (self.at, self.release.number);
        let view = self.job.feed.view().in_region(region.as_ref());
        let release = view.projects.get(key).and_then(|it| it.release(number)).unwrap_or(&self.release);
        if self.job.now() >= release.deadline {
            let failure =
                Failure::timed_out(format!("release {number} timed out {}", release.waiting).trim_end());
            return Err(bake::explain(failure, &view, key, release));
        }
        let principal = self.job.client.stored_principal(&self.release.actor).map_err(|denial| {
            Failure::rejected(format!(
                "release {number} has stopped, because its caller has lost access: {}",
                denial.message
            ))
        })?;
        Ok(Calls::new(
            &self.job.handlers,
            self.job.operations,
            principal,
            region.clone(),
            key.cluster.clone(),
        ))
    }

    async fn execute(&self, recorder: &Recorder) -> Result<Ending, Failure> {
        let ((context, session), release) = (recorder.calls.connect(), &self.release);
        let run = Run { context: &context, session: &session, journal: recorder };
        if !release.is_applied {
            let opened = Opened::new(&self.at.key, &recorder.calls.view(), self.job.handlers.shared())
                .and_then(|it| it.open(&release.request));
            let desired = opened.map_err(|error| Failure::rejected(error.to_string()))?;
            recorder.unstored.lock().policies = bake::policies(&desired);
            let plan = recorder.calls.plan(&desired, release.plan.is_some()).await?;
            recorder.record(Entry::Planned { due: plan.due(), forced: plan.forced() }).await?;
            berth_release::execute(&run, &desired, plan).await?;
            recorder.write(vec![Edit::Applied]).await?;
        }
        let shown = render::release(&self.at.key, release, &recorder.calls.view());
        if !release.is_baking {
            run.verify(&shown.services).await?;
        }
        if release.rolls_back_on_failure {
            self.await_bake_time(recorder).await?;
        }
        Ok(match release.rollback.as_ref().filter(|it| !it.held.is_empty()) {
            Some(partial) => {
                let hint = format!(
                    "if the earlier version can read that data, run {}",
                    submit::command(&shown, &format!("rollback {}", partial.to))
                );
                self.failed(Failure::wait_failed(rollback::held_reason(&partial.held)).hint(hint))
            }
            None => self.ending(Status::Succeeded, String::new()),
        })
    }

    /// Waits until the versions of the release have passed their trials, or until a newer release has come.
    async fn await_bake_time(&self, recorder: &Recorder) -> Result<(), Failure> {
        let key = &self.at.key;
        while let Some(release) = recorder.release() {
            let view = recorder.calls.view();
            let awaited = bake::awaited(&view, key, &release);
            let is_newest = view.projects.get(key).is_some_and(|it| it.newest_number() == release.number);
            let deadline = bake::deadline(&view, key, &release, self.job.now());
            drop(view);
            let Some(subject) = awaited.first().filter(|_| is_newest) else { break };
            if let Some(deadline) = deadline.filter(|_| !release.is_baking) {
                recorder.write(vec![Edit::Bake { deadline }]).await?;
            }
            let text = format!("waiting for the bake time of {subject}");
            recorder.set_wait(Some(Wait { subject: subject.clone(), text, is_safe_step: false }));
            tokio::time::sleep(TICK).await;
        }
        Ok(())
    }

    /// Records what the release waits for. Returns when the release must end early.
    async fn supervise(&self, recorder: &Recorder) -> Result<Ending, Failure> {
        let mut last_text = String::new();
        loop {
            tokio::time::sleep(TICK).await;
            job::progress();
            self.check()?;
            self.verdict().map_or(Ok(()), Err)?;
            let Some(release) = recorder.release().filter(|it| it.ending.is_none()) else {
                return Ok(self.ending(Status::Cancelled, String::new()));
            };
            let wait = recorder.unstored.lock().wait.clone();
            let text = wait.as_ref().map(|it| it.text.clone()).unwrap_or_default();
            // Most waits end with their first look, and are neither worth an entry nor a reason to give way.
            if std::mem::replace(&mut last_text, text.clone()) != text {
                continue;
            }
            let newer = wait.filter(|it| it.is_safe_step).and_then(|wait| {
                let view = recorder.calls.view();
                view.projects
                    .get(&self.at.key)?
                    .open()
                    .skip(1)
                    .find(|it| release.yields_to(it, &wait.subject))
                    .cloned()
            });
            if let Some(newer) = newer {
                let reason = format!(
                    "release {} was superseded by release {} of {}",
                    release.number, newer.number, newer.created_by
                );
                return Ok(Ending {
                    successor: Some(newer.number),
                    ..self.ending(Status::Superseded, reason)
                });
            }
            recorder.write(Vec::from_iter((release.waiting != text).then_some(Edit::Waiting(text)))).await?;
        }
    }

    /// Returns the command that ends the release, and begins its rollback or warns its successor.
    fn end(&self, mut ending: Ending, mut edits: Vec<Edit>) -> Command {
        let (view, key, number) =
            (self.job.feed.view().in_region(self.at.region.as_ref()), &self.at.key, self.release.number);
        let stored = |number| view.projects.get(key)?.release(number);
        let mut further = None;
        let open = || Opened::new(key, &view, self.job.handlers.shared()).map_err(|error| error.to_string());
        let rolls_back = || {
            self.release.rolls_back_on_failure
                || open().is_ok_and(|opened| bake::needs_project_rollback(&opened, number))
        };
        if ending.status == Status::Failed && rolls_back() {
            match open().and_then(|it| Ok(it.begin(rollback::automatic(&it, &self.release)?))) {
                Ok(begin) => (further, ending.successor) = (Some(begin), Some(number + 1)),
                Err(reason) => edits.push(Edit::Notes(vec![format!(
                    "warning: release {number} is not rolled back: {reason}"
                )])),
            }
        } else if let Some((own, newer)) = stored(number).zip(ending.successor.and_then(stored)) {
            let mut left = own.pending();
            left.retain(|name| newer.rollback.is_none() && newer.members().all(|it| it != name));
            let note = format!(
                "warning: this supersedes release {number}, which had not yet deployed {}",
                left.join(", ")
            );
            further =
                (!left.is_empty()).then(|| record::edit(key, newer.number, vec![Edit::Notes(vec![note])]));
        }
        edits.push(Edit::End(ending));
        Command::Together([record::edit(key, number, edits)].into_iter().chain(further).collect())
    }

    fn ending(&self, status: Status, reason: String) -> Ending {
        Ending { status, at: self.job.now(), reason, ..Ending::default() }
    }

    fn failed(&self, failure: Failure) -> Ending {
        Ending {
            hint: failure.hint.unwrap_or_default(),
            exit_code: failure.exit.code(),
            ..self.ending(Status::Failed, format!("{:.4000}", failure.message))
        }
    }
}
