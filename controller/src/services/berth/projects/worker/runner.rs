//! Runs one release until it ends: it plans, executes, waits for the services, and gives way to a newer release.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_client::Failure;
use berth_client::deploy::submit;
use berth_proto::convention::phrase::WARNING;
use berth_release::{Journal as _, Run, Wait};
use berth_state::command::Command;
use berth_state::project::view::active;
use berth_types::core::error::ApiError;
use berth_types::project::{Edit, Ending, Key, Planned, RECORD_LEVEL, Release, Status};

use super::super::calls::Calls;
use super::super::journal::Recorder;
use super::super::record::{self, Opened};
use super::super::rollback::undo;
use super::super::{bake, facts, render, rollback};
use crate::background;
use crate::background::{Job, RegionalKey};

/// How often a running release is checked for its end, and its notes are recorded.
const TICK: Duration = Duration::from_millis(100);

pub(super) struct Runner<'a> {
    pub(super) job: &'a Job,
    pub(super) at: &'a RegionalKey<Key>,
    pub(super) release: Arc<Release>,
}

/// Why the execution of a plan stops.
enum Stop {
    End(Ending),
    /// A new task needs the room of a service that the plan deletes only later.
    PlanAgain,
}

// === impl Runner ===

impl Runner<'_> {
    /// Runs the release, and returns the command that ends it. After an error, the release continues in a later round.
    pub(super) async fn run(self) -> Result<Command, Failure> {
        let calls = match self.check() {
            Ok(calls) => calls,
            Err(failure) => return Ok(self.end(self.failed(failure), Vec::new())),
        };
        let recorder = Recorder::new(calls, &self.at.key, Some(self.release.number));
        let result = loop {
            let stop = tokio::select! {
                biased;
                // Neither future is resumed. A release can be interrupted after any call.
                result = Box::pin(self.execute(&recorder)) => result.map(Stop::End),
                stop = Box::pin(self.supervise(&recorder)) => stop,
            };
            match stop {
                Ok(Stop::PlanAgain) => recorder.set_wait(None),
                Ok(Stop::End(ending)) => break Ok(ending),
                Err(failure) => break Err(failure),
            }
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
        if ending.status == Status::Failed {
            // An abandoned change may still be on its way into the log, and undoing the release must include it. This entry
            // comes after it. If it is rejected, so is the end of the release.
            drop(recorder.write(vec![Edit::Waiting(String::new())]).await);
        }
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
            let expiry = release.origin.as_ref().and_then(|origin| origin.key_expires_at);
            let cause = match expiry.filter(|at| *at <= self.job.now()) {
                Some(at) => format!("its access key expired at {}", at.to_message()),
                None => denial.message,
            };
            Failure::rejected(format!(
                "release {number} has stopped, because its caller has lost access: {cause}"
            ))
            .hint("deploy again with a valid key, which makes the remaining changes")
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
        let (context, session) = recorder.calls.connect();
        let run = Run { context: &context, session: &session, journal: recorder };
        let release = &recorder.release().unwrap_or_else(|| Arc::clone(&self.release));
        if !release.is_applied {
            Box::pin(self.apply(&run, recorder, release)).await?;
        }
        let shown = render::release(&self.at.key, release, &recorder.calls.view());
        if !release.is_baking {
            run.verify(&shown.services).await?;
        }
        if release.rolls_back_on_failure {
            self.await_bake_time(recorder).await?;
        }
        let held = recorder.held_services();
        Ok(match release.rollback.as_ref().filter(|_| !held.is_empty()) {
            Some(partial) => {
                let hint = format!(
                    "if the earlier version can read that data, run {}",
                    submit::command(&shown, &format!("rollback {}", partial.to))
                );
                self.failed(Failure::wait_failed(undo::held_reason(&held)).hint(hint))
            }
            None => self.ending(Status::Succeeded, String::new()),
        })
    }

    /// Plans the changes that remain, and makes them.
    async fn apply(&self, run: &Run<'_>, recorder: &Recorder, release: &Release) -> Result<(), Failure> {
        let rejected = |error: ApiError| Failure::rejected(error.to_string());
        let view = recorder.calls.view();
        let opened = Opened::new(&self.at.key, &view, self.job.handlers.shared()).map_err(rejected)?;
        let requested = opened.open(&release.request).map_err(rejected)?;
        let desired = match &release.rollback {
            Some(rollback) => Cow::Owned(rollback::pinned(&opened, &requested, rollback).map_err(rejected)?),
            None => Cow::Borrowed(&requested),
        };
        let is_resumed = release.plan.is_some();
        let plan = recorder.calls.plan(&desired, is_resumed, facts::progress(release)).await?;
        let progress = plan.changes.progress();
        let mut edits = vec![
            Edit::Plan(Planned { due: progress.due, forced: progress.forced }),
            Edit::Waiting(String::new()),
        ];
        if !is_resumed && opened.level() >= RECORD_LEVEL {
            edits.push(Edit::Start(Box::new(opened.start(release, &requested, &plan).map_err(rejected)?)));
        }
        // A release can take an hour, and must not keep an old state in memory.
        drop(opened);
        drop(view);
        recorder.write(edits).await?;
        recorder.prepare_for(&desired);
        recorder.unstored.lock().has_late_deletions = plan.late_deletions().next().is_some();
        berth_release::execute(run, &desired, plan).await?;
        recorder.unstored.lock().has_late_deletions = false;
        recorder.write(vec![Edit::Applied]).await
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

    /// Records what the release waits for. Returns when its execution must stop early.
    async fn supervise(&self, recorder: &Recorder) -> Result<Stop, Failure> {
        let mut last_text = String::new();
        loop {
            tokio::time::sleep(TICK).await;
            background::progress();
            self.check()?;
            self.verdict().map_or(Ok(()), Err)?;
            let Some(release) = recorder.release().filter(|it| it.ending.is_none()) else {
                return Ok(Stop::End(self.ending(Status::Cancelled, String::new())));
            };
            if self.needs_room(recorder, &release) {
                return Ok(Stop::PlanAgain);
            }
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
                let ending = self.ending(Status::Superseded, reason);
                return Ok(Stop::End(Ending { successor: Some(newer.number), ..ending }));
            }
            recorder.write(Vec::from_iter((release.waiting != text).then_some(Edit::Waiting(text)))).await?;
        }
    }

    fn needs_room(&self, recorder: &Recorder, release: &Release) -> bool {
        let mut unstored = recorder.unstored.lock();
        let view = recorder.calls.view();
        let mut deployed = release.deployed.keys().filter_map(|name| active(&view, &self.at.key, name));
        let needs_room =
            unstored.has_late_deletions && deployed.any(|service| facts::lacks_room(&view, service));
        unstored.has_late_deletions &= !needs_room;
        needs_room
    }

    /// Returns the command that ends the release, and begins its rollback or warns its successor.
    fn end(&self, mut ending: Ending, mut edits: Vec<Edit>) -> Command {
        let view = self.job.feed.view().in_region(self.at.region.as_ref());
        let key = &self.at.key;
        let number = self.release.number;
        let stored = |number| view.projects.get(key)?.release(number);
        let release = stored(number).unwrap_or(&self.release);
        let mut further = None;
        if ending.status == Status::Failed
            && (release.rolls_back_on_failure || undo::is_needed(&view, key, release))
        {
            let opened = Opened::new(key, &view, self.job.handlers.shared()).map_err(undo::Refusal::from);
            match opened.and_then(|opened| Ok(opened.begin(undo::of(&opened, release)?))) {
                Ok(begin) => {
                    further = Some(begin);
                    ending.successor = Some(number + 1);
                }
                Err(refusal) => {
                    edits.push(Edit::Notes(vec![format!(
                        "{WARNING}release {number} is not rolled back: {refusal}"
                    )]));
                }
            }
        } else if ending.status == Status::Succeeded {
            let is_baking = !bake::awaited(&view, key, release).is_empty();
            edits.extend((is_baking && undo::may_be_needed(release)).then_some(Edit::KeepCaller));
        } else if let Some((own, newer)) = stored(number).zip(ending.successor.and_then(stored)) {
            let mut left = own.pending();
            left.retain(|name| newer.rollback.is_none() && newer.members().all(|it| it != name));
            let note = format!(
                "{WARNING}this supersedes release {number}, which had not yet deployed {}",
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
