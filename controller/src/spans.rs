//! Derives spans from commands and stored times, because the model does no I/O
//! (docs/design/logs-metrics-and-traces.md). Nothing is kept between two commands, so a new leader completes the spans
//! of an earlier one.

use berth_process::telemetry::{self, Span};
use berth_state::command::{Command, Outcome};
use berth_state::state::State;
use berth_types::core::id::{InstanceId, ServiceKey, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::placement::Decision;
use berth_types::ecs::placement::rejection::PlacementFailure;
use berth_types::ecs::service::trace::Trace;
use berth_types::ecs::task::Task;
use berth_types::elbv2::TaskTargetStatus;

/// The spans that end once a command is applied.
#[derive(Default)]
pub(crate) struct Pending(Vec<Past>);

struct Past {
    name: &'static str,
    parent: String,
    from: Timestamp,
    /// `None` if it lasts until the command is applied.
    to: Option<Timestamp>,
    task: Option<TaskId>,
    attributes: Vec<(&'static str, String)>,
    error: Option<String>,
}

// === impl Pending ===

impl Pending {
    /// `command` was decided on `view`, beginning at `now`.
    pub(crate) fn of(view: &State, command: &Command, now: Timestamp) -> Self {
        let mut pending = Self::default();
        if telemetry::is_exporting() {
            pending.add(view, command, now);
        }
        pending
    }

    pub(crate) fn end(self, outcome: &Outcome) {
        for past in self.0 {
            let is_moot = match outcome {
                Outcome::Applied => false,
                Outcome::Unchanged => true,
                Outcome::Started { refused } => refused.iter().any(|it| Some(it.task) == past.task),
            };
            if !is_moot && let Some(span) = Span::begin_at(past.name, &past.parent, past.from.unix_ms()) {
                let span = past.attributes.iter().fold(span, |span, (key, value)| span.with(key, value));
                match past.to {
                    Some(to) => span.end_at(to.unix_ms(), past.error.as_deref()),
                    None => span.end(past.error.as_deref()),
                }
            }
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "no other command ends a step of a launch")]
    fn add(&mut self, view: &State, command: &Command, now: Timestamp) -> Option<()> {
        match command {
            Command::Together(commands) => commands.iter().for_each(|it| _ = self.add(view, it, now)),
            Command::StartTasks(start) => {
                let trace = start.service.as_ref().and_then(|(key, _)| view.service(key)?.trace(now));
                for task in start.tasks.iter().filter(|task| task.is_placed()) {
                    let since = trace.and_then(|it| it.waiting_since);
                    self.0.extend(since.and_then(|since| Past::wait("wait for room", task, since, now)));
                    self.0.extend(Past::placement(
                        view,
                        task,
                        task.instance,
                        task.scheduling.decision.as_deref(),
                        now,
                    ));
                }
            }
            Command::PlaceTasks(place) => {
                for (it, task) in place.placings.iter().filter_map(|it| Some((it, view.task(it.task)?))) {
                    if task.scheduling.is_standby {
                        self.0.extend(Past::wait("wait for old task", task, task.created_at, now));
                    } else {
                        self.0.extend(Past::wait("wait for room", task, queued_at(task), now));
                        self.0.extend(Past::placement(view, task, it.instance, it.decision.as_deref(), now));
                    }
                }
            }
            Command::StopTasks(stop) => {
                for task in stop.tasks.iter().filter_map(|id| view.task(*id)).filter(|it| !it.is_placed()) {
                    let wait = Past::wait("wait for room", task, queued_at(task), now);
                    self.0.extend(wait.map(|it| Past { error: Some(stop.reason.clone()), ..it }));
                }
            }
            Command::RecordRefusal(record) => {
                let trace = view.service(&record.key)?.trace(now).filter(|it| it.waiting_since.is_none())?;
                let reasons = PlacementFailure::text(&record.refused.as_ref()?.groups);
                let error =
                    format!("No container instance can run the task. {reasons}").trim_end().to_owned();
                self.0.push(Past::of_service("place task", &record.key, trace, now, Some(error)));
            }
            Command::NoteStandings(notes) => {
                self.0.extend(
                    notes.iter().filter_map(|it| Past::verdict(view, view.task(it.task)?, it.standing, now)),
                );
            }
            Command::AdvanceService(advance) if advance.ends_trace() => {
                let trace = view.service(&advance.key)?.trace(now)?;
                let error = advance.failure().map(str::to_owned);
                self.0.push(Past::of_service("deploy service", &advance.key, trace, trace.began_at, error));
            }
            _ => {}
        }
        Some(())
    }
}

fn queued_at(task: &Task) -> Timestamp {
    task.scheduling.failed_starts.last().map_or(task.created_at, |failure| failure.at)
}

// === impl Past ===

impl Past {
    fn of_service(
        name: &'static str,
        key: &ServiceKey,
        trace: &Trace,
        from: Timestamp,
        error: Option<String>,
    ) -> Self {
        let attributes = vec![("cluster", key.cluster.to_string()), ("service", key.name.to_string())];
        Self { name, parent: trace.parent.to_string(), from, to: None, task: None, attributes, error }
    }

    fn of_task(name: &'static str, task: &Task, from: Timestamp) -> Option<Self> {
        let parent = task.traceparent.as_deref()?.to_owned();
        let attributes = vec![
            ("cluster", task.cluster.to_string()),
            ("group", task.group.to_string()),
            ("task", task.id.to_string()),
        ];
        Some(Self { name, parent, from, to: None, task: Some(task.id), attributes, error: None })
    }

    fn wait(name: &'static str, task: &Task, from: Timestamp, to: Timestamp) -> Option<Self> {
        Some(Self { to: Some(to), ..Self::of_task(name, task, from)? })
    }

    fn placement(
        view: &State,
        task: &Task,
        host: InstanceId,
        why: Option<&Decision>,
        now: Timestamp,
    ) -> Option<Self> {
        let mut past = Self::of_task("place task", task, now)?;
        past.attributes.push(("container_instance", host.to_string()));
        past.attributes.extend(view.instance(host).map(|it| ("placed_on", it.host_name().to_owned())));
        past.attributes
            .extend(why.map(|it| ("fitting_instances", format!("{} of {}", it.fitting, it.asked))));
        Some(past)
    }

    /// Returns the wait for the load balancers' first verdict, while the task's trace is still that of its service.
    fn verdict(view: &State, task: &Task, standing: TaskTargetStatus, now: Timestamp) -> Option<Self> {
        let trace = view.service(&task.service()?)?.trace(now)?;
        if task.standing.is_some() || task.traceparent.as_ref() != Some(&trace.parent) {
            return None;
        }
        let error = match standing {
            TaskTargetStatus::Healthy => None,
            TaskTargetStatus::Unhealthy => {
                Some("The task failed its load balancer's health checks.".to_owned())
            }
            TaskTargetStatus::Released => return None,
        };
        Some(Self { error, ..Self::of_task("wait for target health", task, task.observed.started_at?)? })
    }
}
