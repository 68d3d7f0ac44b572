//! `berth logs`: prints and follows container logs.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_proto::ecs::v1::{ListTasksRequest, Task};
use clap::Args;
use futures::stream::{SelectAll, StreamExt as _};

use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::logs::{self, LinePrinter, LogStream, Prefix, Source, Start};
use crate::names::{cluster_of, short, short_id};
use crate::time::parse_duration;
use crate::{api, service_tasks};

/// Show container logs
#[derive(Debug, Args)]
#[command(after_help = "\
For a service, shows the logs of its running tasks; `-f` also follows new tasks.

Examples:
  berth logs 3f2a91c0b7e4 --tail 100
  berth logs -f web
  berth logs service/web --since 5m -c app -o json")]
pub(crate) struct Logs {
    /// Tasks (ID, ID prefix or ARN) and services (NAME or service/NAME)
    #[arg(required = true, value_name = "TASK|SERVICE")]
    targets: Vec<String>,
    /// Stream new log lines
    #[arg(short, long)]
    follow: bool,
    /// Number of most recent lines per container
    #[arg(long, value_name = "LINES")]
    tail: Option<u32>,
    /// Only lines newer than this, such as 90s, 5m or 1h30m
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    since: Option<Duration>,
    /// Only this container
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Show timestamps
    #[arg(short, long)]
    timestamps: bool,
    /// The prefix of each line. By default it depends on the number of tasks and containers.
    #[arg(skip)]
    prefix: Option<Prefix>,
}

/// How often a followed service is polled for new tasks.
const TASK_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The open log streams, and the followed services, for whose new tasks further streams are opened.
struct LogPrinter<'a> {
    logs: &'a Logs,
    context: &'a Context,
    session: Session,
    services: Vec<String>,
    shown: BTreeSet<String>,
    streams: SelectAll<LogStream>,
}

// === impl Logs ===

impl Logs {
    /// Returns the command that shows the logs of a project's services.
    pub(crate) fn of(
        targets: Vec<String>,
        follow: bool,
        start: Start,
        timestamps: bool,
        prefix: Prefix,
    ) -> Self {
        let Start { tail, since } = start;
        Self { targets, follow, tail, since, container: None, timestamps, prefix: Some(prefix) }
    }

    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        let session = if self.follow { session.for_waits() } else { session };
        let (mut services, mut tasks) = (Vec::new(), Vec::new());
        for target in &self.targets {
            match service_tasks::service_named(&session, target).await? {
                Some(service) => services.push(service),
                None => tasks.push(target.clone()),
            }
        }
        let mut feed = LogPrinter {
            logs: &self,
            context,
            services,
            shown: BTreeSet::new(),
            streams: SelectAll::new(),
            session,
        };
        let prefix = feed.open_initial(&tasks).await?;
        feed.show(LinePrinter::new(&context.output, self.prefix.unwrap_or(prefix), self.timestamps)).await?;
        Ok(Exit::Success)
    }

    fn start(&self) -> Start {
        Start { tail: self.tail, since: self.since }
    }
}

// === impl LogPrinter ===

impl LogPrinter<'_> {
    /// Opens the log streams of the existing tasks, and returns the kind of prefix to print before each log line.
    async fn open_initial(&mut self, tasks: &[String]) -> Result<Prefix, Failure> {
        let whole = api::expand_task_ids(&self.session, tasks).await?;
        let mut found = Vec::new();
        for id in &whole {
            let session = self.session.in_cluster(cluster_of(id).unwrap_or_default());
            let response = api::tasks(&session, std::slice::from_ref(id)).await?;
            api::ensure_all_found(
                &response.failures,
                "task",
                "`berth ps --all` shows the tasks of the cluster",
            )?;
            found.extend(response.tasks);
        }
        for service in self.services.clone() {
            found.extend(self.service_tasks(&service).await?);
        }
        for task in &found {
            self.add(task, self.logs.start());
        }
        if found.is_empty() && !self.logs.follow {
            self.context.output.note("No tasks found. `berth ps --all` shows all tasks.");
        }
        let containers = match &self.logs.container {
            Some(_) => 1,
            None => found.iter().map(|task| task.containers.len()).max().unwrap_or_default(),
        };
        Ok(match (self.services.is_empty() && found.len() <= 1, containers <= 1) {
            (true, true) => Prefix::None,
            (true, false) => Prefix::Container,
            (false, _) => Prefix::Task,
        })
    }

    /// Returns the running tasks of a service. If no task is running and `--follow` is not set, returns the stopped
    /// tasks instead, because their logs may show why they stopped.
    async fn service_tasks(&self, service: &str) -> Result<Vec<Task>, Failure> {
        let running = self.tasks_of(service, false).await?;
        if !running.is_empty() || self.logs.follow {
            return Ok(running);
        }
        let stopped = self.tasks_of(service, true).await?;
        if !stopped.is_empty() {
            self.context
                .output
                .note(&format!("Service {service} has no running tasks; showing stopped tasks."));
        }
        Ok(stopped)
    }

    async fn tasks_of(&self, service: &str, stopped: bool) -> Result<Vec<Task>, Failure> {
        let filter =
            ListTasksRequest { service_name: Some(service.to_owned()), ..ListTasksRequest::default() };
        let arns = api::task_arns(&self.session, filter, stopped).await?;
        Ok(api::tasks(&self.session, &arns).await?.tasks)
    }

    fn add(&mut self, task: &Task, start: Start) {
        // A task that has not started has no logs yet. The next poll of its service finds the task again.
        let has_started = task.started_at.is_some() || matches!(task.last_status(), "RUNNING" | "STOPPED");
        let waits = self.logs.follow && !self.services.is_empty() && !has_started;
        if waits || !self.shown.insert(task.task_arn().to_owned()) {
            return;
        }
        let source = Source {
            cluster: cluster_of(task.task_arn()).unwrap_or(&self.session.cluster).to_owned(),
            task: short(task.task_arn()).to_owned(),
            container: self.logs.container.clone().unwrap_or_default(),
            follow: self.logs.follow,
        };
        self.streams.push(logs::open(&self.session.client, &self.context.clock, source, start));
    }

    async fn show(&mut self, mut line_printer: LinePrinter) -> Result<(), Failure> {
        let keeps_up = self.logs.follow && !self.services.is_empty();
        let mut look = tokio::time::interval(TASK_POLL_INTERVAL);
        look.tick().await;
        loop {
            tokio::select! {
                // Cancel-safe: a received chunk is printed before the next await.
                next = self.streams.next(), if !self.streams.is_empty() => {
                    if let Some(next) = next {
                        self.print(&mut line_printer, next)?;
                    }
                }
                // Cancel-safe: a cancelled wait consumes no tick.
                _ = look.tick(), if keeps_up => self.poll_new_tasks().await?,
                else => break,
            }
        }
        line_printer.finish()
    }

    fn print(
        &self,
        line_printer: &mut LinePrinter,
        next: Result<berth_proto::agent::v1::LogChunk, Failure>,
    ) -> Result<(), Failure> {
        match next {
            Ok(chunk) if !chunk.error.is_empty() => {
                self.context.output.note(&format!(
                    "the log stream of {} ended: {}",
                    short_id(&chunk.task_id),
                    chunk.error
                ));
                Ok(())
            }
            Ok(chunk) => line_printer.chunk(&chunk),
            // If one of several log streams fails, report the error and continue with the others.
            Err(failure) if self.shown.len() > 1 && !failure.silent => {
                self.context.output.failure(&failure);
                Ok(())
            }
            Err(failure) => Err(failure),
        }
    }

    async fn poll_new_tasks(&mut self) -> Result<(), Failure> {
        for service in self.services.clone() {
            for task in self.tasks_of(&service, false).await? {
                self.add(&task, Start::default());
            }
        }
        Ok(())
    }
}
