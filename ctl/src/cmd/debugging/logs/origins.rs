//! Finds the containers whose logs `berth logs` reads: at first, and then those of new tasks.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::ecs::v1::{ListTasksRequest, Task};

use super::Logs;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::logs::{self, LogStream, Prefix, Source, Start};
use crate::names::{cluster_of, short, short_id};
use crate::time::unix_ms;
use crate::{api, service_tasks};

/// How far the clocks of a host and of the controllers are assumed to differ.
const CLOCK_SKEW_MS: i64 = 5_000;

/// One log to read.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    /// The service through which it was found, or empty if the command names its task.
    pub(super) service: String,
    /// Empty for the tasks that the controllers have forgotten.
    pub(super) task_arn: String,
    /// Empty for all containers.
    pub(super) container: String,
    /// The log has no line before this time.
    pub(super) begins_ms: i64,
    /// Whether it belongs to a service's history, rather than to a task that runs or that the command names.
    pub(super) is_earlier: bool,
}

/// The services whose tasks are looked for, and what has been found.
pub(super) struct Origins<'a> {
    logs: &'a Logs,
    context: &'a Context,
    session: Session,
    services: Vec<String>,
    /// The containers that have been found of each task.
    found: BTreeMap<String, BTreeSet<String>>,
    /// The tasks that have stopped, and so get no further container.
    stopped: BTreeSet<String>,
}

// === impl Origin ===

impl Origin {
    pub(super) fn is_forgotten(&self) -> bool {
        self.task_arn.is_empty()
    }
}

// === impl Origins ===

impl<'a> Origins<'a> {
    /// Returns the logs that exist now.
    pub(super) async fn find(
        logs: &'a Logs,
        context: &'a Context,
        session: Session,
    ) -> Result<(Self, Vec<Origin>), Failure> {
        let (mut services, mut tasks) = (Vec::new(), Vec::new());
        for target in &logs.targets {
            match service_tasks::service_named(&session, target).await? {
                Some(service) if services.contains(&service) => {}
                Some(service) => services.push(service),
                None => tasks.push(target.clone()),
            }
        }
        let mut origins =
            Self { logs, context, session, services, found: BTreeMap::new(), stopped: BTreeSet::new() };
        let mut all = Vec::new();
        for id in api::expand_task_ids(&origins.session, &tasks).await? {
            let session = origins.session.in_cluster(cluster_of(&id).unwrap_or_default());
            let response = api::tasks(&session, &[id]).await?;
            api::ensure_all_found(
                &response.failures,
                "task",
                "`berth ps --all` shows the tasks of the cluster",
            )?;
            all.extend(response.tasks.iter().flat_map(|task| origins.of_task(task, "")));
        }
        for service in origins.services.clone() {
            all.extend(origins.of_service(&service).await?);
        }
        Ok((origins, all))
    }

    /// Returns the logs that have begun since the last call, also those of tasks that have stopped again.
    pub(super) async fn find_new(&mut self) -> Result<Vec<Origin>, Failure> {
        let mut all = Vec::new();
        for service in self.services.clone() {
            let tasks = self.tasks_of(&service).await?;
            all.extend(tasks.iter().flat_map(|task| self.of_task(task, &service)));
        }
        Ok(all)
    }

    pub(super) fn has_services(&self) -> bool {
        !self.services.is_empty()
    }

    /// Returns the least prefix that tells the lines apart.
    pub(super) fn prefix(&self, found: &[Origin]) -> Prefix {
        match (self.has_services() || self.found.len() > 1, found.len() > 1) {
            (true, _) => Prefix::Task,
            (false, true) => Prefix::Container,
            (false, false) => Prefix::None,
        }
    }

    /// Returns a stream that makes its request when it is first polled.
    pub(super) fn open(&self, origin: &Origin, follow: bool, start: Start) -> LogStream {
        if origin.is_forgotten() {
            return logs::open_forgotten(
                &self.session,
                &self.context.clock,
                &origin.service,
                &origin.container,
                start,
            );
        }
        let source = Source {
            cluster: cluster_of(&origin.task_arn).unwrap_or(&self.session.cluster).to_owned(),
            task: short(&origin.task_arn).to_owned(),
            container: origin.container.clone(),
            follow,
        };
        logs::open(&self.session.client, &self.context.clock, source, start)
    }

    async fn of_service(&mut self, service: &str) -> Result<Vec<Origin>, Failure> {
        let tasks = self.tasks_of(service).await?;
        // A deleted service of the same name is not this one's history. A caller may be unable to describe services.
        let described =
            api::services(&self.session, &[service.to_owned()]).await.unwrap_or_default().services;
        let created_ms = described.first().and_then(|it| it.created_at.as_ref()).map(unix_ms);
        let (since_ms, until_ms) = self.logs.filter.span_ms(self.context.now_unix_ms());
        let mut all = Vec::new();
        let mut of_deleted = Vec::new();
        for task in &tasks {
            let is_wanted = !self.logs.skips_stopped
                && task.stopped_at.as_ref().is_none_or(|at| unix_ms(at) + CLOCK_SKEW_MS >= since_ms);
            let is_history = is_wanted && task.created_at.as_ref().map(unix_ms) >= created_ms;
            if is_wanted && !is_history && task.started_at.is_some() && task.stopped_at.is_some() {
                of_deleted.push(task);
            }
            let own = self.of_task(task, service).into_iter();
            all.extend(own.filter(|it| it.begins_ms <= until_ms && (is_history || !it.is_earlier)));
        }
        if let Some(last) = of_deleted.iter().max_by_key(|task| task.created_at.as_ref().map(unix_ms)) {
            self.context.output.note(&format!(
                "The logs from before {service} was deleted and created again are not shown. `berth logs {}` shows \
                 those of its last task.",
                short_id(last.task_arn())
            ));
        }
        if !self.logs.skips_stopped {
            let (service, container) = (service.to_owned(), self.logs.container.clone().unwrap_or_default());
            all.push(Origin {
                service,
                task_arn: String::new(),
                container,
                begins_ms: i64::MIN,
                is_earlier: true,
            });
        }
        if tasks.iter().all(|task| task.last_status() == "STOPPED") && !self.logs.follow {
            let shown = if tasks.is_empty() { "" } else { "; showing stopped tasks" };
            self.context.output.note(&format!("Service {service} has no running tasks{shown}."));
        }
        Ok(all)
    }

    /// Describes the tasks of a service, except those that are known to have stopped.
    async fn tasks_of(&self, service: &str) -> Result<Vec<Task>, Failure> {
        let filter =
            ListTasksRequest { service_name: Some(service.to_owned()), ..ListTasksRequest::default() };
        let listed = BTreeSet::from_iter(api::task_arns(&self.session, filter, true).await?);
        let arns = Vec::from_iter(listed.difference(&self.stopped).cloned());
        Ok(api::tasks(&self.session, &arns).await?.tasks)
    }

    /// Returns the logs of a task that have not been found before. Each container's is read by itself, because only that
    /// is in order of time.
    fn of_task(&mut self, task: &Task, service: &str) -> Vec<Origin> {
        let is_stopped = task.last_status() == "STOPPED";
        if is_stopped {
            self.stopped.insert(task.task_arn().to_owned());
        }
        let has_run = |container: &&berth_proto::ecs::v1::Container| {
            container.last_status() == "RUNNING"
                || container.exit_code.is_some()
                || task.last_status() == "RUNNING"
        };
        let mut names: Vec<&str> = task.containers.iter().filter(has_run).map(|it| it.name()).collect();
        // The containers of a lost host have no exit code.
        if is_stopped && task.started_at.is_some() {
            names = task.containers.iter().map(|it| it.name()).collect();
        }
        // The controllers say what is wrong with a task or a container that the command names.
        match &self.logs.container {
            Some(wanted) if service.is_empty() || !is_stopped && !names.is_empty() => names = vec![wanted],
            Some(wanted) => names.retain(|name| name == wanted),
            None if service.is_empty() && names.is_empty() => names = vec![""],
            None => {}
        }
        let found = self.found.entry(task.task_arn().to_owned()).or_default();
        names.retain(|name| !found.contains("") && found.insert((*name).to_owned()));
        let origin = |name: &str| Origin {
            service: service.to_owned(),
            task_arn: task.task_arn().to_owned(),
            container: name.to_owned(),
            begins_ms: task.created_at.as_ref().map_or(i64::MIN, |at| unix_ms(at) - CLOCK_SKEW_MS),
            is_earlier: is_stopped && !service.is_empty(),
        };
        names.into_iter().map(origin).collect()
    }
}
