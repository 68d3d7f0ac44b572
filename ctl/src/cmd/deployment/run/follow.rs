//! Follows a task of `berth run` until it stops: shows its progress, prints its logs and returns its exit code.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::ecs::v1::{Container, StopTaskRequest, Task, TaskStopCode};
use futures::StreamExt as _;
use tokio::time::Instant;

use crate::api;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::logs::{self, LinePrinter, LogStream, Prefix, Source, Start};
use crate::names::{short, short_id};
use crate::progress::Progress;
use crate::wait::machines::ScalingProgress;

/// How often the task's status is polled. The interval is short, because a user is waiting for the first line of
/// output.
const POLL: Duration = Duration::from_millis(100);

/// How long to wait for each remaining log chunk after the task has stopped.
const LOG_DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The exit code that shells use for a command interrupted by Ctrl-C.
pub(crate) const INTERRUPTED: u8 = 130;

struct TaskFollower<'a> {
    context: &'a Context,
    session: &'a Session,
    /// The task ID.
    id: String,
    lines: LinePrinter,
    progress: Option<Progress>,
    machines: ScalingProgress,
    stream: Option<LogStream>,
    log_ended: bool,
    /// The last chunk that was printed of each container and output stream.
    last_printed: BTreeMap<(String, i32), Vec<u8>>,
    interrupts: u32,
    stop_at: Option<Instant>,
    is_timed_out: bool,
}

/// Follows the task until it has stopped, and returns the exit code of `container`.
pub(crate) async fn follow_task(
    context: &Context,
    session: &Session,
    task: &Task,
    container: &str,
    timeout: Option<Duration>,
    prefix: Prefix,
) -> Result<Exit, Failure> {
    let mut attendance = TaskFollower {
        context,
        session,
        id: short(task.task_arn()).to_owned(),
        lines: LinePrinter::new(&context.output, prefix, false),
        progress: Some(Progress::start(&context.output, &status_line(task))),
        machines: ScalingProgress::default(),
        stream: None,
        log_ended: false,
        last_printed: BTreeMap::new(),
        interrupts: 0,
        stop_at: timeout.map(|timeout| Instant::now() + timeout),
        is_timed_out: false,
    };
    let Some(stopped) = attendance.until_stopped().await? else {
        return Ok(Exit::Container(INTERRUPTED));
    };
    attendance.drain_logs().await?;
    if attendance.is_timed_out {
        return Err(Failure::timed_out(format!(
            "task {} was stopped: it timed out",
            short_id(&attendance.id)
        )));
    }
    outcome(&stopped, container)
}

/// Returns the exit code of the stopped task's `container`, or an error with the stop reasons if it has no exit code.
fn outcome(task: &Task, container: &str) -> Result<Exit, Failure> {
    let main = task.containers.iter().find(|one| one.name() == container).or_else(|| task.containers.first());
    let id = short_id(task.task_arn());
    if let Some(code) = main.and_then(|one| one.exit_code) {
        // A program may exit with 0 when it is told to stop, although its work is not done.
        if code == 0 && was_interrupted(task) {
            let message = format!("task {id} was stopped before it had finished: {}", task.stopped_reason());
            return Err(Failure::wait_failed(message)
                .hint("run it again, unless `berth ps -a` shows a copy of it that waits in the queue"));
        }
        return Ok(Exit::Container(u8::try_from(code & 0xff).unwrap_or(u8::MAX)));
    }
    let mut reasons: Vec<&str> = vec![task.stopped_reason()];
    reasons.extend(task.containers.iter().map(Container::reason));
    reasons.retain(|reason| !reason.is_empty());
    reasons.dedup();
    Err(Failure::wait_failed(format!("task {id} did not run: {}", reasons.join("; ")))
        .hint(format!("see `berth task describe {id}` for details")))
}

fn was_interrupted(task: &Task) -> bool {
    matches!(
        task.stop_code(),
        TaskStopCode::ServiceSchedulerInitiated
            | TaskStopCode::SpotInterruption
            | TaskStopCode::TerminationNotice
    )
}

fn has_exited(task: &Task) -> bool {
    task.containers.iter().any(|container| container.exit_code.is_some())
}

fn status_line(task: &Task) -> String {
    let place = match short_id(crate::view::task::instance_arn(task)) {
        "" if task.queue.is_some() => " and is waiting for capacity".to_owned(),
        "" => String::new(),
        instance => format!(" on {instance}"),
    };
    format!("task {} {}{place}", short_id(task.task_arn()), task.last_status())
}

// === impl TaskFollower ===

impl TaskFollower<'_> {
    /// Prints logs until the task has stopped, and returns the task. The first Ctrl-C stops the task; a second one
    /// returns `None` without waiting.
    async fn until_stopped(&mut self) -> Result<Option<Task>, Failure> {
        let mut poll = tokio::time::interval(POLL);
        poll.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                // Cancel-safe: a received chunk is printed before the next await.
                chunk = next(&mut self.stream) => self.print(chunk)?,
                // Cancel-safe: the next iteration listens for Ctrl-C again.
                _ = tokio::signal::ctrl_c() => {
                    self.interrupts += 1;
                    if self.interrupts > 1 {
                        return Ok(None);
                    }
                    self.stop("interrupted at the terminal").await?;
                }
                // Cancel-safe: a cancelled wait consumes no tick.
                _ = poll.tick() => {
                    let task = self.poll_task().await?;
                    if task.last_status() == "STOPPED" {
                        return Ok(Some(task));
                    }
                    if self.stop_at.is_some_and(|at| Instant::now() >= at) {
                        self.stop_at = None;
                        self.is_timed_out = true;
                        self.stop("timed out").await?;
                    }
                }
            }
        }
    }

    async fn poll_task(&mut self) -> Result<Task, Failure> {
        let response = api::tasks(self.session, std::slice::from_ref(&self.id)).await?;
        api::ensure_all_found(
            &response.failures,
            "task",
            "it stopped too long ago and its record has expired",
        )?;
        let task = response.tasks.into_iter().next().unwrap_or_default();
        let is_stopped = task.last_status() == "STOPPED";
        // A task that never ran has no logs; its stop reason explains the failure.
        let has_run = if is_stopped { has_exited(&task) } else { task.last_status() == "RUNNING" };
        if has_run && self.stream.is_none() && !self.log_ended {
            // Remove the progress line, because the task's output takes over the terminal.
            self.progress = None;
            self.stream = Some(self.log(!is_stopped, Start::default()));
        } else if let Some(progress) = self.progress.as_mut().filter(|_| !is_stopped) {
            progress.update(&(status_line(&task) + self.machines.of_task(self.session, &task).await));
        }
        Ok(task)
    }

    fn log(&self, follow: bool, start: Start) -> LogStream {
        let source = Source {
            cluster: self.session.cluster.clone(),
            task: self.id.clone(),
            container: String::new(),
            follow,
        };
        logs::open(&self.session.client, &self.context.clock, source, start)
    }

    fn print(
        &mut self,
        chunk: Option<Result<berth_proto::agent::v1::LogChunk, Failure>>,
    ) -> Result<(), Failure> {
        match chunk {
            Some(Ok(chunk)) if chunk.error.is_empty() => {
                self.lines.chunk(&chunk)?;
                self.last_printed.insert((chunk.container, chunk.source), chunk.bytes);
            }
            Some(Ok(chunk)) => self.context.output.note(&format!("its log stream ended: {}", chunk.error)),
            Some(Err(failure)) if failure.silent => return Err(failure),
            // Keep waiting: the task is still running, and its exit code matters more than its output.
            Some(Err(failure)) => self.context.output.note(&format!("its log cannot be read: {failure}")),
            // The log stream has ended. Keep polling until the task has stopped.
            None => {
                self.stream = None;
                self.log_ended = true;
            }
        }
        Ok(())
    }

    async fn stop(&self, reason: &str) -> Result<(), Failure> {
        self.context.output.note(&format!("Stopping task {} ({reason}).", short_id(&self.id)));
        let request = StopTaskRequest {
            cluster: self.session.cluster(),
            task: Some(self.id.clone()),
            reason: Some(format!("Stopped by berth run: {reason}")),
        };
        self.session.client.call(request).await.map(|_| ())
    }

    /// Prints the log lines that are still in transit after the task has stopped.
    async fn drain_logs(&mut self) -> Result<(), Failure> {
        self.progress = None;
        let was_open = self.stream.is_some();
        if let Some(mut stream) = self.stream.take() {
            while let Ok(Some(chunk)) = tokio::time::timeout(LOG_DRAIN_TIMEOUT, stream.next()).await {
                self.print(Some(chunk))?;
            }
        }
        if self.log_ended || was_open {
            self.print_unterminated().await?;
        }
        self.lines.finish()
    }

    /// Docker can drop a last line without a newline from a followed log, but returns it afterwards.
    async fn print_unterminated(&mut self) -> Result<(), Failure> {
        let (mut stream, mut last) = (self.log(false, Start { tail: Some(2), since: None }), BTreeMap::new());
        while let Ok(Some(Ok(chunk))) = tokio::time::timeout(LOG_DRAIN_TIMEOUT, stream.next()).await {
            last.insert((chunk.container.clone(), chunk.source), chunk);
        }
        for (key, mut chunk) in last {
            chunk.bytes = chunk.bytes.rsplit(|byte| *byte == b'\n').next().unwrap_or_default().to_vec();
            if self.last_printed.get(&key).is_none_or(|printed| !printed.ends_with(&chunk.bytes)) {
                self.lines.chunk(&chunk)?;
            }
        }
        Ok(())
    }
}

/// Returns the next log chunk. Stays pending forever if there is no stream.
async fn next(stream: &mut Option<LogStream>) -> Option<Result<berth_proto::agent::v1::LogChunk, Failure>> {
    match stream {
        Some(stream) => stream.next().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(containers: &[(&str, Option<i32>, &str)]) -> Task {
        let container = |(name, exit_code, reason): &(&str, Option<i32>, &str)| Container {
            name: Some((*name).to_owned()),
            exit_code: *exit_code,
            reason: Some((*reason).to_owned()),
            ..Container::default()
        };
        Task {
            stopped_reason: Some("Task failed to start".to_owned()),
            containers: containers.iter().map(container).collect(),
            ..Task::default()
        }
    }

    #[test]
    fn the_exit_code_is_that_of_the_main_container() {
        let both = task(&[("sidecar", Some(0), ""), ("app", Some(3), "")]);
        assert_eq!(outcome(&both, "app").expect("the container has an exit code"), Exit::Container(3));
        assert_eq!(outcome(&both, "sidecar").expect("the container has an exit code"), Exit::Container(0));
        assert_eq!(
            outcome(&task(&[("app", Some(137), "")]), "app").expect("the container has an exit code").code(),
            137
        );
    }

    #[test]
    fn a_job_that_gave_way_has_not_succeeded() {
        let stop_code = Some(TaskStopCode::ServiceSchedulerInitiated.into());
        let failure = outcome(&Task { stop_code, ..task(&[("app", Some(0), "")]) }, "app");
        assert_eq!(failure.expect_err("its work is not done").exit, Exit::WaitFailed);
    }

    #[test]
    fn a_task_that_never_ran_fails_with_its_stop_reasons() {
        let failure = outcome(&task(&[("app", None, "CannotPullContainerError: no such image")]), "app");
        let failure = failure.expect_err("the container has no exit code");
        assert_eq!(failure.exit, Exit::WaitFailed);
        assert!(failure.message.ends_with("Task failed to start; CannotPullContainerError: no such image"));
    }
}
