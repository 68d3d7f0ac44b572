//! Finds the deployed services and the one-off tasks of a project, by their tags.

use berth_proto::admin::v1::CancelReleaseRequest;
use berth_proto::ecs::v1 as ecs;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::super::compose::load::Project;
use super::super::compose::{entries, service_name};
use super::super::deployed::{OWNER, PROJECT, project_arns, tag};
use super::super::manifest::plain_name;
use super::super::one_off;
use super::Files;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::json::nearest::suggestion;
use crate::names::{short, short_id};
use crate::wait::POLL;
use crate::{api, service_tasks};

/// What a project has in the cluster.
pub(super) struct Members {
    pub(super) session: Session,
    /// The project as its files describe it. It has only a name if there are none.
    pub(super) project: Project,
    /// The prefix of its services' names.
    pub(super) prefix: String,
    /// The services that the command named, or all.
    pub(super) services: Vec<ecs::Service>,
    /// Those that were deleted and still have tasks.
    pub(super) draining: Vec<String>,
    named: Vec<String>,
}

// === impl Members ===

impl Members {
    pub(super) async fn find(context: &Context, files: &Files, keys: &[String]) -> Result<Self, Failure> {
        let named = |name: String| Project { given_name: name.clone(), name, ..Project::default() };
        let project = match files.apply(keys).options(None, None).name {
            Some(name) if files.is_name_only => named(name),
            Some(name) if files.file.is_empty() => files.load(keys).unwrap_or_else(|_| named(name)),
            _ => files.load(keys)?,
        };
        let members = Self::of(context, project, keys).await?;
        files.check_repository(&members.session, &members.project, &members.prefix).await?;
        Ok(members)
    }

    pub(super) async fn of(context: &Context, project: Project, keys: &[String]) -> Result<Self, Failure> {
        let session = context.connect()?;
        let arns = project_arns(&session, &[&project.name, &plain_name(&project.given_name)]).await?;
        let all = api::services(&session, &arns).await?.services;
        let (mut own, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|one| tag(&one.tags, PROJECT) == Some(&project.name));
        let owner = own.first().and_then(|one| tag(&one.tags, OWNER));
        let prefix = owner.map_or_else(|| plain_name(&project.given_name), str::to_owned);
        if let Some(other) =
            others.iter().find(|one| own.is_empty() && tag(&one.tags, OWNER) == Some(&prefix))
        {
            let hint = tag(&other.tags, PROJECT).map_or_else(
                || "if it comes from this Compose file, run `berth compose up -d` first".to_owned(),
                |name| format!("use `-p {name}` if that is this project"),
            );
            let text =
                format!("service {} does not belong to project {}", other.service_name(), project.name);
            return Err(Failure::rejected(text).hint(hint));
        }
        let named: Vec<String> = keys.iter().map(|key| service_name(&prefix, key)).collect();
        for (key, name) in keys.iter().zip(&named) {
            if project.model["services"].get(key).is_none() && own.iter().all(|it| it.service_name() != name)
            {
                let meant = suggestion(key, entries(&project.model["services"]).map(|(known, _)| known));
                return Err(Failure::usage(format!("no such service: {key}{meant}")));
            }
        }
        own.retain(|one| named.is_empty() || named.iter().any(|name| name == one.service_name()));
        own.sort_by(|one, other| one.service_name.cmp(&other.service_name));
        let (services, draining): (Vec<_>, Vec<_>) =
            own.into_iter().partition(|one| one.status() == "ACTIVE");
        let draining = draining.into_iter().filter_map(|one| one.service_name).collect();
        Ok(Self { session: session.for_waits(), project, prefix, services, draining, named })
    }

    /// Cancels the open releases of a project that is about to stop as a whole, because they would start services again.
    pub(super) async fn at_rest(self, context: &Context) -> Result<Self, Failure> {
        if !self.named.is_empty() {
            return Ok(self);
        }
        let request = CancelReleaseRequest {
            cluster: self.session.cluster.clone(),
            project: self.prefix.clone(),
            release: 0,
        };
        // Older controllers, and projects that an older CLI has deployed, have no releases.
        if self
            .session
            .client
            .call(request)
            .await
            .is_ok_and(|it| it.releases.iter().any(|release| !release.applied))
        {
            context.output.note("Cancelled the release in progress.");
            return Self::of(context, self.project, &[]).await;
        }
        Ok(self)
    }

    /// Fails if none of the services is deployed.
    pub(super) fn require_deployed(&self) -> Result<&ecs::Service, Failure> {
        self.services.first().ok_or_else(|| {
            let what = if self.named.is_empty() { self.project.name.clone() } else { self.named.join(", ") };
            Failure::rejected(format!("{what} is not deployed in cluster {}", short(&self.session.cluster)))
                .hint("`berth compose up -d` deploys it")
        })
    }

    /// Returns whether the command applies to a service or a task definition family.
    pub(super) fn includes(&self, name: &str) -> bool {
        self.named.is_empty()
            || self.named.iter().any(|it| it == name.trim_end_matches(one_off::FAMILY_SUFFIX))
    }

    /// Returns the name that the file has for a service or a task definition family.
    pub(super) fn key<'a>(&'a self, name: &'a str) -> &'a str {
        let name = name.trim_end_matches(one_off::FAMILY_SUFFIX);
        let mut keys = entries(&self.project.model["services"]).map(|(key, _)| key);
        let written = keys.find(|key| service_name(&self.prefix, key) == name);
        written.or_else(|| name.strip_prefix(&self.prefix)?.strip_prefix('-')).unwrap_or(name)
    }

    /// Returns a service's settings in the file, or null.
    pub(super) fn settings(&self, name: &str) -> &Value {
        &self.project.model["services"][self.key(name)]
    }

    /// Groups the services so that each comes in a later group than those it depends on.
    pub(super) fn in_start_order(&self) -> Vec<Vec<&ecs::Service>> {
        let (mut groups, mut left) = (Vec::new(), Vec::from_iter(&self.services));
        while !left.is_empty() {
            let (ready, blocked): (Vec<_>, Vec<_>) = left.iter().copied().partition(|one| {
                let needs = &self.settings(one.service_name())["depends_on"];
                left.iter().all(|other| needs.get(self.key(other.service_name())).is_none())
            });
            if ready.is_empty() {
                groups.push(blocked);
                break;
            }
            groups.push(ready);
            left = blocked;
        }
        groups
    }

    /// Returns the tasks of `berth compose run` that have not been stopped.
    pub(super) async fn one_off_tasks(&self) -> Result<Vec<ecs::Task>, Failure> {
        let filter = ecs::ListTasksRequest {
            started_by: Some(one_off::started_by(&self.prefix)),
            ..Default::default()
        };
        let mut tasks = service_tasks::matching(&self.session, filter, false).await?;
        tasks.retain(|task| self.includes(family(task)));
        Ok(tasks)
    }

    /// Waits until tasks have stopped. Those of a lost host cannot be observed, and are only reported.
    pub(super) async fn until_stopped(
        &self,
        context: &Context,
        mut tasks: Vec<ecs::Task>,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let describe = |task: &ecs::Task| format!("task {} of {}", short_id(task.task_arn()), family(task));
        loop {
            tasks.retain(|task| task.last_status() != "STOPPED");
            let Some(awaited) = tasks.iter().find(|it| it.connectivity() != ecs::Connectivity::Disconnected)
            else {
                for task in &tasks {
                    context
                        .output
                        .note(&format!("The host of {} is lost, so it may still run.", describe(task)));
                }
                return Ok(());
            };
            if Instant::now() >= deadline {
                return Err(Failure::timed_out(format!(
                    "timed out waiting for {} to stop",
                    describe(awaited)
                ))
                .hint("repeat the command to continue, or raise --wait-timeout"));
            }
            sleep(POLL).await;
            let arns: Vec<String> = tasks.into_iter().filter_map(|task| task.task_arn).collect();
            tasks = api::tasks(&self.session, &arns).await?.tasks;
        }
    }
}

/// Returns the family of a task's definition.
pub(super) fn family(task: &ecs::Task) -> &str {
    short(task.task_definition_arn()).split(':').next().unwrap_or_default()
}

/// Asks for a task to be stopped, in the name of a Compose command.
pub(super) async fn stop_task(session: &Session, task: &ecs::Task, verb: &str) -> Result<(), Failure> {
    let reason = Some(format!("Stopped by berth compose {verb}"));
    let request = ecs::StopTaskRequest { cluster: session.cluster(), task: task.task_arn.clone(), reason };
    session.client.call(request).await.map(drop)
}
