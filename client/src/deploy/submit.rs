//! Submits a release to the controllers, and follows it. A follower changes nothing, so it may end at any time.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use berth_proto::admin::v1::{self as pb, Release, ServiceGoal};
use berth_proto::convention::phrase;
use tokio::time::{Instant, timeout_at};

use super::change::Step;
use super::condition::Waiter;
use super::repository;
use crate::client::Operation;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::report::{Activity, Event};
use crate::wait::diagnosis::Narrator;
use crate::wait::service::until_all_released;

const IN_PROGRESS: &str = "IN_PROGRESS";
/// The default timeout of a release. Source: `ReleaseOptions.timeout_seconds`.
const DEFAULT_TIMEOUT: Duration = Duration::from_hours(1);
/// The longest timeout of a release. Source: `ReleaseOptions.timeout_seconds`.
const MAX_TIMEOUT: Duration = Duration::from_hours(20);
/// How long the controllers get to record a result that the follower has seen already.
const RESULT_DELAY: Duration = Duration::from_secs(5);
/// A timeout limits the waiting for tasks. The calls between two waits get this long in any case.
const STEP_TIME: Duration = Duration::from_secs(30);

/// How often the diagnoses of a release are read.
const DIAGNOSIS_POLL: Duration = Duration::from_secs(1);

/// How far to follow a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Until {
    /// Every service has its new settings. A release command may still be running.
    Changed,
    /// All changes are made.
    Applied,
    /// The services that run once have completed too.
    Completed,
    /// The changed services have started too.
    Started,
    /// All services are stable.
    Stable,
}

/// Reports the progress of a release, and moves on to the release that supersedes it or rolls it back.
struct Follower<'a> {
    context: &'a Context,
    session: Session,
    release: Release,
    deadline: Instant,
    shown_notes: usize,
    /// The services whose release command has been looked for.
    checked_services: BTreeSet<String>,
}

/// Returns the options of a release whose files are in `dir`, and whose caller waits up to `timeout`.
pub fn options(dir: Option<&Path>, timeout: Duration, rollback_on_failure: bool) -> pb::ReleaseOptions {
    // Files outside a repository have no commit.
    let commit = dir.and_then(repository::head).unwrap_or_default();
    // A release outlasts an impatient caller, unless that caller wants a slow one taken back.
    let least = if rollback_on_failure { Duration::from_secs(1) } else { DEFAULT_TIMEOUT };
    pb::ReleaseOptions {
        rollback_on_failure,
        timeout_seconds: seconds(timeout.clamp(least, MAX_TIMEOUT)),
        commit: commit.id,
        commit_subject: commit.subject,
        ..Default::default()
    }
}

/// Converts a time for a request. The controllers reject one that is too long.
pub fn seconds(time: Duration) -> i32 {
    time.as_secs().try_into().unwrap_or(i32::MAX)
}

/// Calls an operation of projects, and explains it if the controllers lack them.
pub async fn send<R: Operation>(session: &Session, request: R) -> Result<R::Response, Failure> {
    session.client.for_long_calls().call(request).await.map_err(explained)
}

/// Fails if the controllers cannot deploy projects. Call this before anything is pushed.
pub async fn require_support(session: &Session) -> Result<(), Failure> {
    let request = pb::ListReleasesRequest { cluster: session.cluster.clone(), project: String::new() };
    match session.client.call(request).await {
        Err(failure) if failure.is_unknown_operation() || failure.exit != Exit::Rejected => {
            Err(explained(failure))
        }
        _ => Ok(()),
    }
}

pub fn steps(response: &pb::DeployProjectResponse) -> Vec<Step> {
    response.steps.iter().filter_map(Step::from_message).collect()
}

/// Returns a command for the release's project, in backticks. `words` is a verb, which a release's number may follow.
pub fn command(release: &Release, words: &str) -> String {
    let (verb, number) = words.split_at(words.find(' ').unwrap_or(words.len()));
    let project = crate::names::without_kind(&release.project, &["service", "copilot"]);
    let cluster =
        if release.cluster == "default" { String::new() } else { format!(" --cluster {}", release.cluster) };
    format!("`berth {verb} {project}{number}{cluster}`")
}

/// Reports a release's progress, and returns its latest state. If it fails and rolls back, this also follows the rollback.
pub async fn follow(
    context: &Context,
    session: &Session,
    release: Release,
    until: Until,
    timeout: Duration,
) -> Result<Release, Failure> {
    let session = session.for_waits().in_cluster(&release.cluster);
    let first = release.clone();
    let mut follower = Follower {
        context,
        session: session.clone(),
        release,
        deadline: Instant::now() + timeout,
        shown_notes: 0,
        checked_services: BTreeSet::new(),
    };
    context.reporter.send(Event::Release((first.status == IN_PROGRESS).then_some(&first)));

    let mut narrator = Narrator::default();
    let result = tokio::select! {
        biased;
        // Neither future is resumed, and a follower changes nothing.
        result = Box::pin(follower.run(until)) => result,
        failure = Box::pin(until_verdict(context, &session, &first, &mut narrator)) => Err(failure),
    };

    let result = match result {
        Ok(()) => Ok(follower.release),
        Err(failure) => {
            let verdict = diagnose(context, &session, &first, &mut narrator).await;
            Err(Box::pin(follower.after_failure(verdict.unwrap_or(failure), timeout)).await)
        }
    };
    context.reporter.send(Event::Release(None));
    result
}

/// Reports the diagnoses of a release's services, whichever of them the follower waits for. Returns when a version has failed.
async fn until_verdict(
    context: &Context,
    session: &Session,
    release: &Release,
    narrator: &mut Narrator,
) -> Failure {
    loop {
        tokio::time::sleep(DIAGNOSIS_POLL).await;
        if let Some(failure) = diagnose(context, session, release, narrator).await {
            return failure;
        }
    }
}

/// Reports new diagnoses, and returns the failure if a version has failed. An error is left for the follower to find.
async fn diagnose(
    context: &Context,
    session: &Session,
    release: &Release,
    narrator: &mut Narrator,
) -> Option<Failure> {
    // A release that had ended before it was followed has changed nothing, so no diagnosis is about it.
    if release.status != IN_PROGRESS {
        return None;
    }

    let mut failure = None;
    for service in read(session, release, release.number, 0).await.ok()?.services {
        let Some(diagnosis) = service.diagnosis else { continue };
        narrator.tell(context, session, &service.name, &diagnosis);
        if !diagnosis.outcome.is_empty() {
            let message = format!("service {}: {}", service.name, diagnosis.message);
            failure.get_or_insert_with(|| Failure::wait_failed(message).hint(diagnosis.cure));
        }
    }
    failure
}

/// Reads a release of the same project as `known`. With `after_generation`, the controllers first wait for a later one.
async fn read(
    session: &Session,
    known: &Release,
    release: i32,
    after_generation: i64,
) -> Result<Release, Failure> {
    let request = pb::DescribeReleaseRequest {
        cluster: known.cluster.clone(),
        project: known.project.clone(),
        release,
        after_generation,
    };
    // A successful response always has the release.
    Ok(session.client.call(request).await?.release.unwrap_or_default())
}

// === impl Follower ===

impl Follower<'_> {
    async fn run(&mut self, until: Until) -> Result<(), Failure> {
        self.until_applied(until).await?;
        if until >= Until::Completed {
            self.until_goals_reached(until).await?;
        }

        if until == Until::Stable {
            // The next command may roll back to this release, which must have succeeded for that.
            if self.release.rollback_on_failure {
                self.until_baked().await?;
            }
            self.until_ended(Instant::now() + RESULT_DELAY).await?;
            if self.release.status == "FAILED" {
                return Err(self.failure());
            }
        }
        Ok(())
    }

    /// Waits for the services that run once, and for as much of the others as `until` asks.
    async fn until_goals_reached(&self, until: Until) -> Result<(), Failure> {
        let waiter = Waiter::new(self.context, &self.session, self.remaining()).among(&self.release.services);
        let mut servers = Vec::new();
        for service in &self.release.services {
            let name = &service.name;
            let deployment = service.deployment.as_ref();
            match (service.goal(), until) {
                (ServiceGoal::Unspecified, _) => {}
                (goal @ (ServiceGoal::Completed | ServiceGoal::Settled), _) => {
                    waiter.until(name, goal).await?
                }
                (goal, Until::Stable) => {
                    if goal == ServiceGoal::Healthy {
                        waiter.until_newest(name, goal, deployment).await?;
                    }
                    servers.push((name.clone(), deployment.cloned()));
                }
                (_, Until::Started) if deployment.is_some() => {
                    waiter.until_newest(name, ServiceGoal::Started, deployment).await?
                }
                _ => {}
            }
        }

        if !servers.is_empty() {
            until_all_released(self.context, &self.session, servers, self.remaining()).await?;
        }
        Ok(())
    }

    async fn until_applied(&mut self, until: Until) -> Result<(), Failure> {
        // The reason for which the release waits, and the activity that shows it.
        let mut waiting: Option<(String, Activity)> = None;
        loop {
            waiting.take_if(|(reason, _)| *reason != self.release.reason);
            self.show_notes();
            if until == Until::Changed
                && self.release.services.iter().all(|service| service.deployment.is_some())
            {
                return Ok(());
            }

            self.show_release_commands().await?;
            if self.release.applied {
                return Ok(());
            }
            if self.release.status != IN_PROGRESS {
                if !self.is_superseded_by_same_content().await? {
                    return Err(self.failure());
                }
                self.turn_to_successor().await?;
                continue;
            }

            let reason = self.release.reason.clone();
            let deadline =
                if reason.is_empty() { self.deadline.max(Instant::now() + STEP_TIME) } else { self.deadline };
            if waiting.is_none() && !reason.is_empty() && !is_wait_for_release_command(&reason) {
                waiting = Some((reason.clone(), Activity::start(&self.context.reporter, &reason)));
            }
            if !self.advance(deadline).await? {
                let hint = format!(
                    "release {} goes on; {} ends it",
                    self.release.number,
                    command(&self.release, "cancel")
                );
                return Err(Failure::timed_out(format!("timed out {reason}").trim_end()).hint(hint));
            }
        }
    }

    /// Returns whether another caller, such as a second pipeline, has submitted the same content.
    async fn is_superseded_by_same_content(&self) -> Result<bool, Failure> {
        if self.release.status != "SUPERSEDED" {
            return Ok(false);
        }
        let successor = self.read(self.release.successor, 0).await?;
        Ok(successor.version == self.release.version)
    }

    fn show_notes(&mut self) {
        for note in self.release.notes.iter().skip(self.shown_notes) {
            match as_warning(note) {
                Some(warning) => self.context.reporter.warn(warning),
                None => self.context.reporter.note(note),
            }
        }
        self.shown_notes = self.release.notes.len();
    }

    /// Follows each new release command, and shows its output. That is read from the container, because a release does
    /// not store it.
    async fn show_release_commands(&mut self) -> Result<(), Failure> {
        let waiter = Waiter::new(self.context, &self.session, self.remaining());
        for service in &self.release.services {
            if let Some(deployment) = &service.deployment
                && self.checked_services.insert(service.name.clone())
            {
                waiter.until_released(&service.name, deployment.clone()).await?;
            }
        }
        Ok(())
    }

    /// Follows the automatic rollback, if there is one, and returns the failure to report.
    async fn after_failure(&mut self, failure: Failure, timeout: Duration) -> Failure {
        let rolls_back = self.release.rollback_on_failure;
        if failure.exit == Exit::WaitFailed || (rolls_back && failure.exit == Exit::TimedOut) {
            let soon = Instant::now() + RESULT_DELAY;
            let deadline = if rolls_back { soon.max(self.deadline + RESULT_DELAY) } else { soon };
            // An error in reading the result is ignored, because `failure` says more.
            _ = self.until_ended(deadline).await;
            self.show_notes();
        }

        let number = self.release.number;
        if self.release.status != "FAILED" || self.release.successor == 0 {
            return failure;
        }
        // The rollback may have replaced the service's diagnosis before it was read.
        let failure = if failure.exit == Exit::WaitFailed { self.failure() } else { failure };
        if self.turn_to_successor().await.is_err() {
            return failure;
        }

        let (beginning, end) = match self.release.rollback_to {
            0 => ("Undoing its changes.".to_owned(), "Its changes have been undone.".to_owned()),
            target => (
                format!("Rolling back to release {target}."),
                format!("The project is back at release {target}."),
            ),
        };
        self.context.reporter.note(&format!("Release {number} has failed. {beginning}"));
        self.deadline = Instant::now() + timeout.max(crate::wait::WaitArgs::default().timeout);
        match Box::pin(self.run(Until::Stable)).await {
            Ok(()) => self.context.reporter.note(&end),
            Err(second) => {
                let hint = second.hint.as_ref().map_or_else(String::new, |hint| format!("; {hint}"));
                self.context.reporter.warn(&format!("the rollback is not complete: {second}{hint}"));
            }
        }
        failure
    }

    async fn turn_to_successor(&mut self) -> Result<(), Failure> {
        self.release = self.read(self.release.successor, 0).await?;
        self.shown_notes = 0;
        self.checked_services.clear();
        self.context.reporter.send(Event::Release(Some(&self.release)));
        Ok(())
    }

    async fn until_ended(&mut self, deadline: Instant) -> Result<(), Failure> {
        while self.release.status == IN_PROGRESS && self.advance(deadline).await? {}
        Ok(())
    }

    /// Waits for the end of a release that includes its bake time. The controllers end it by its own deadline.
    async fn until_baked(&mut self) -> Result<(), Failure> {
        let mut activity = None;
        while self.release.status == IN_PROGRESS {
            if self.release.baking && activity.is_none() {
                activity = Some(Activity::start(
                    &self.context.reporter,
                    "watching the new version for its bake time",
                ));
            }
            self.advance(Instant::now() + STEP_TIME).await?;
        }
        if let Some(activity) = activity
            && self.release.status == "SUCCEEDED"
        {
            activity.done("the bake time has ended");
        }
        Ok(())
    }

    /// Waits for a change of the release. Returns false at the deadline.
    async fn advance(&mut self, deadline: Instant) -> Result<bool, Failure> {
        let Release { number, generation, .. } = self.release;
        while self.release.generation == generation {
            let Ok(read) = timeout_at(deadline, self.read(number, generation)).await else {
                return Ok(false);
            };
            self.release = read?;
        }
        Ok(true)
    }

    async fn read(&self, release: i32, after_generation: i64) -> Result<Release, Failure> {
        read(&self.session, &self.release, release, after_generation).await
    }

    fn remaining(&self) -> Duration {
        Duration::from_secs(self.deadline.saturating_duration_since(Instant::now()).as_secs())
    }

    fn failure(&self) -> Failure {
        let Release { reason, hint, exit_code, .. } = &self.release;
        Failure {
            exit: Exit::of_failure(*exit_code),
            hint: (!hint.is_empty()).then(|| hint.clone()),
            ..Failure::wait_failed(reason)
        }
    }
}

/// Recognises the wait that [`Follower::show_release_commands`] already shows.
fn is_wait_for_release_command(reason: &str) -> bool {
    reason.starts_with(phrase::RELEASE_COMMAND_WAIT)
}

/// Returns the text of a note that is a warning.
fn as_warning(note: &str) -> Option<&str> {
    note.strip_prefix(phrase::WARNING)
}

fn explained(failure: Failure) -> Failure {
    if !failure.is_unknown_operation() {
        return failure;
    }
    Failure::rejected("this needs controllers that are newer than 0.5.0, which deploy projects themselves")
        .hint("run `berth upgrade`, or use the CLI of the controllers' version")
}
