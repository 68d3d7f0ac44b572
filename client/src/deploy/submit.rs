//! Submits a release to the controllers, and follows it. A follower changes nothing, so it may end at any time.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use berth_proto::admin::v1::{self as pb, Release, ServiceGoal};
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
/// The default and the longest timeout of a release. Source: `ReleaseOptions.timeout_seconds`.
const RELEASE_TIMES: (Duration, Duration) = (Duration::from_hours(1), Duration::from_hours(20));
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

struct Follower<'a> {
    context: &'a Context,
    session: Session,
    release: Release,
    deadline: Instant,
    shown_notes: usize,
    /// The services whose release command has been looked for.
    released: BTreeSet<String>,
}

/// Returns the options of a release whose files are in `dir`, and whose caller waits up to `timeout`.
pub fn options(dir: Option<&Path>, timeout: Duration, rollback_on_failure: bool) -> pb::ReleaseOptions {
    let commit = dir.and_then(repository::head).unwrap_or_default();
    // A release outlasts an impatient caller, unless that caller wants a slow one taken back.
    let least = if rollback_on_failure { Duration::from_secs(1) } else { RELEASE_TIMES.0 };
    pb::ReleaseOptions {
        rollback_on_failure,
        timeout_seconds: timeout.clamp(least, RELEASE_TIMES.1).as_secs().try_into().unwrap_or_default(),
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
    match session
        .client
        .call(pb::ListReleasesRequest { cluster: session.cluster.clone(), project: String::new() })
        .await
    {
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
    let (session, deadline) = (session.for_waits().in_cluster(&release.cluster), Instant::now() + timeout);
    let mut follower =
        Follower { context, session, release, deadline, shown_notes: 0, released: BTreeSet::new() };
    context.reporter.send(Event::Release(Some(&follower.release).filter(|it| it.status == IN_PROGRESS)));
    let (session, first, mut narrator) =
        (follower.session.clone(), follower.release.clone(), Narrator::default());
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
    // A release that has ended is one that changed nothing now.
    let number = Some(release.number).filter(|_| release.status == IN_PROGRESS)?;
    let mut failure = None;
    for service in read(session, release, number, 0).await.ok()?.services {
        let Some(diagnosis) = service.diagnosis else { continue };
        narrator.tell(context, session, &service.name, &diagnosis);
        if !diagnosis.outcome.is_empty() {
            let message = format!("service {}: {}", service.name, diagnosis.message);
            failure.get_or_insert_with(|| Failure::wait_failed(message).hint(diagnosis.cure));
        }
    }
    failure
}

/// Reads a release of the same project as `known`.
async fn read(
    session: &Session,
    known: &Release,
    release: i32,
    after_generation: i64,
) -> Result<Release, Failure> {
    let (cluster, project) = (known.cluster.clone(), known.project.clone());
    let response =
        session.client.call(pb::DescribeReleaseRequest { cluster, project, release, after_generation });
    Ok(response.await?.release.unwrap_or_default())
}

// === impl Follower ===

impl Follower<'_> {
    async fn run(&mut self, until: Until) -> Result<(), Failure> {
        self.until_applied(until).await?;
        let (context, mut servers) = (self.context, Vec::new());
        let waiter = Waiter::new(context, &self.session, self.remaining()).among(&self.release.services);
        for service in self.release.services.iter().filter(|_| until >= Until::Completed) {
            let (name, own) = (&service.name, service.deployment.as_ref());
            match (service.goal(), until) {
                (ServiceGoal::Unspecified, _) => {}
                (goal @ (ServiceGoal::Completed | ServiceGoal::Settled), _) => {
                    waiter.until(name, goal).await?
                }
                (goal, Until::Stable) => {
                    if goal == ServiceGoal::Healthy {
                        waiter.until_newest(name, goal, own).await?;
                    }
                    servers.push((name.clone(), own.cloned()));
                }
                (_, Until::Started) if own.is_some() => {
                    waiter.until_newest(name, ServiceGoal::Started, own).await?
                }
                _ => {}
            }
        }
        if !servers.is_empty() {
            until_all_released(context, &self.session, servers, self.remaining()).await?;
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

    async fn until_applied(&mut self, until: Until) -> Result<(), Failure> {
        let mut waiting: Option<(String, Activity)> = None;
        loop {
            let is_changed = || self.release.services.iter().all(|it| it.deployment.is_some());
            let is_enough = until == Until::Changed && is_changed();
            waiting.take_if(|(text, _)| *text != self.release.reason);
            self.show_notes();
            if is_enough {
                return Ok(());
            }
            self.show_release_commands().await?;
            if self.release.applied {
                return Ok(());
            }
            if self.release.status != IN_PROGRESS {
                // Another job has submitted the same content.
                let (failure, version) = (self.failure(), self.release.version);
                if self.release.status != "SUPERSEDED"
                    || self.read(self.release.successor, 0).await?.version != version
                {
                    return Err(failure);
                }
                self.turn_to_successor().await?;
                continue;
            }
            let reason = self.release.reason.clone();
            let deadline =
                if reason.is_empty() { self.deadline.max(Instant::now() + STEP_TIME) } else { self.deadline };
            if waiting.is_none()
                && !reason.is_empty()
                && !reason.starts_with("waiting for the release command")
            {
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

    fn show_notes(&mut self) {
        for note in self.release.notes.iter().skip(self.shown_notes) {
            match note.strip_prefix("warning: ") {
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
        for one in &self.release.services {
            if let Some(deployment) =
                one.deployment.clone().filter(|_| self.released.insert(one.name.clone()))
            {
                waiter.until_released(&one.name, deployment).await?;
            }
        }
        Ok(())
    }

    /// Follows the automatic rollback, if there is one, and returns the failure to report.
    async fn after_failure(&mut self, failure: Failure, timeout: Duration) -> Failure {
        let (rolls_back, soon) = (self.release.rollback_on_failure, Instant::now() + RESULT_DELAY);
        if failure.exit == Exit::WaitFailed || (rolls_back && failure.exit == Exit::TimedOut) {
            // An error in reading the result is ignored, because `failure` says more.
            _ = self
                .until_ended(if rolls_back { soon.max(self.deadline + RESULT_DELAY) } else { soon })
                .await;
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
                let hint = second.hint.as_ref().map(|it| format!("; {it}")).unwrap_or_default();
                self.context.reporter.warn(&format!("the rollback is not complete: {second}{hint}"));
            }
        }
        failure
    }

    async fn turn_to_successor(&mut self) -> Result<(), Failure> {
        self.release = self.read(self.release.successor, 0).await?;
        (self.shown_notes, self.released) = (0, BTreeSet::new());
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
        if let Some(activity) = activity.filter(|_| self.release.status == "SUCCEEDED") {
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
            hint: Some(hint.clone()).filter(|it| !it.is_empty()),
            ..Failure::wait_failed(reason)
        }
    }
}

fn explained(failure: Failure) -> Failure {
    if !failure.is_unknown_operation() {
        return failure;
    }
    Failure::rejected("this needs controllers that are newer than 0.5.0, which deploy projects themselves")
        .hint("run `berth upgrade`, or use the CLI of the controllers' version")
}
