//! `berth task`: runs, lists, describes and stops tasks.

use berth_proto::AwsName as _;
use berth_proto::ecs::v1::{
    DescribeTasksResponse, LaunchType, ListTasksRequest, StopTaskRequest, Task as Message,
};
use clap::{Args, Subcommand};

use crate::context::{Context, Session};
use crate::details::render_all;
use crate::failure::{Exit, Failure};
use crate::host_names::HostNames;
use crate::names::short;
use crate::subject::{Access, complete_names};
use crate::view;
use crate::{api, service_tasks};

mod launch;
pub(crate) mod network;
pub(crate) mod usage;
mod wait;

pub(crate) use launch::{Overrides, Queue, check_placed, client_token, main_container};
pub(crate) use network::Network;

/// Manage tasks
#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Run tasks in the background; use `berth run` to wait for the output
    Run(launch::Run),
    /// Start tasks on instances of your choice
    Start(launch::Start),
    /// List tasks
    #[command(visible_alias = "ls")]
    List(List),
    /// Show task details
    #[command(visible_alias = "get")]
    Describe {
        /// Task IDs, ID prefixes or ARNs
        #[arg(required = true)]
        tasks: Vec<String>,
    },
    /// Stop tasks; service tasks are replaced
    #[command(visible_alias = "rm")]
    Stop(Stop),
    /// Wait until tasks are running or stopped
    Wait(wait::Wait),
    /// Show a task's resource usage
    #[command(visible_alias = "top")]
    Usage(usage::Usage),
    /// Explain a task's placement, or why it cannot be placed
    Explain(super::explain::Task),
}

/// The filters of a task list
#[derive(Debug, Default, Args)]
pub(crate) struct List {
    /// Filter by service
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// Filter by task definition family
    #[arg(long, value_name = "NAME")]
    family: Option<String>,
    /// Filter by container instance
    #[arg(long, value_name = "ID")]
    instance: Option<String>,
    /// Filter by startedBy
    #[arg(long, value_name = "TEXT")]
    started_by: Option<String>,
    /// Filter by launch type
    #[arg(long, value_parser = launch_type, value_name = "TYPE")]
    launch_type: Option<LaunchType>,
    /// Include stopped tasks
    #[arg(short, long)]
    all: bool,
}

/// Stop tasks
#[derive(Debug, Args)]
pub(crate) struct Stop {
    /// Task IDs, ID prefixes or ARNs
    #[arg(required = true)]
    tasks: Vec<String>,
    /// Reason to record on the stopped task
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

/// Parses a launch type, ignoring case.
pub(crate) fn launch_type(text: &str) -> Result<LaunchType, String> {
    LaunchType::from_aws_name(&text.to_uppercase())
        .ok_or_else(|| format!("`{text}` is not one of EC2, FARGATE, EXTERNAL, MANAGED_INSTANCES"))
}

// === impl Task ===

impl Task {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        match self {
            Self::Run(run) => run.run(context, &session).await?,
            Self::Start(start) => start.run(context, &session).await?,
            Self::List(list) => list.show(context, &session).await?,
            Self::Describe { tasks } => describe(context, &session, &tasks).await?,
            Self::Stop(stop) => stop.run(context, &session).await?,
            Self::Wait(wait) => wait.run(context, &session).await?,
            Self::Usage(usage) => usage.run(context, &session).await?,
            Self::Explain(explain) => explain.run(context, &session).await?,
        }
        Ok(Exit::Success)
    }
}

/// Returns the full IDs of tasks.
pub(crate) fn ids(tasks: &[Message]) -> Vec<String> {
    tasks.iter().map(|task| short(task.task_arn()).to_owned()).collect()
}

/// Returns the table of tasks, with the names of their hosts.
pub(crate) async fn table(context: &Context, session: &Session, tasks: &[Message]) -> crate::table::Table {
    let hosts = HostNames::of(context, session, tasks.iter().map(view::task::instance_arn).collect()).await;
    view::task::table(tasks, &hosts, context.now_unix_ms())
}

async fn describe(context: &Context, session: &Session, tasks: &[String]) -> Result<(), Failure> {
    let whole = api::expand_task_ids(session, tasks).await?;
    let response = api::tasks(session, &whole).await?;
    let now = context.now_unix_ms();
    let mut all = Vec::new();
    for task in &response.tasks {
        let mut details = view::task::details(task, now);
        let is_starting = ["PROVISIONING", "PENDING", "ACTIVATING"].contains(&task.last_status());
        if is_starting && context.output.is_human_readable() {
            // The image pull progress comes from the agent. If the agent does not respond, show the task without it.
            let usage = usage::of_task(session, task.task_arn(), Some(0)).await.unwrap_or_default();
            details.lines("Images", view::usage::pulls(&usage.pulls, now));
        }
        all.push(details);
    }
    context.output.result(
        &response,
        || ids(&response.tasks),
        || render_all(&all, context.output.render_options()),
    )?;
    api::ensure_all_found(&response.failures, "task", "`berth ps --all` shows the tasks of the cluster")
}

// === impl List ===

impl List {
    /// Returns the tasks that match the filters, sorted by group and then oldest first.
    async fn fetch(&self, session: &Session, with_stopping: bool) -> Result<DescribeTasksResponse, Failure> {
        let container_instance = match &self.instance {
            Some(instance) => api::expand_instance_ids(session, std::slice::from_ref(instance)).await?.pop(),
            None => None,
        };
        let filter = ListTasksRequest {
            service_name: self.service.as_deref().map(api::service_name),
            family: self.family.clone(),
            container_instance,
            started_by: self.started_by.clone(),
            launch_type: self.launch_type.map(i32::from),
            ..ListTasksRequest::default()
        };
        let arns = api::task_arns(session, filter.clone(), self.all).await?;
        let mut response = api::tasks(session, &arns).await?;
        if with_stopping && !self.all {
            let stopping = service_tasks::stopping(session, filter).await?;
            response
                .tasks
                .extend(stopping.into_iter().filter(|task| !arns.iter().any(|it| it == task.task_arn())));
        }
        // Ignore tasks that were deleted between the list call and the describe call.
        response.failures.clear();
        response.tasks.sort_by(|left, right| {
            order(left).partial_cmp(&order(right)).unwrap_or(std::cmp::Ordering::Equal)
        });
        Ok(response)
    }

    /// Fetches and prints the tasks that match the filters.
    pub(crate) async fn show(mut self, context: &Context, session: &Session) -> Result<(), Failure> {
        Box::pin(complete_names(context, session, self.service.as_mut_slice(), Access::Read)).await?;
        // Scripts take the listed tasks for those that they can use.
        let with_stopping = context.output.is_human_readable();
        let response = self.fetch(session, with_stopping).await?;
        let table = table(context, session, &response.tasks).await;
        let when_empty = format!("No tasks in cluster {}{}.", session.cluster, self.filtered());
        context.output.result(
            &response,
            || ids(&response.tasks),
            || context.output.table(&table, &when_empty),
        )
    }

    fn filtered(&self) -> &'static str {
        let any = self.service.is_some() || self.family.is_some() || self.instance.is_some();
        if any || self.started_by.is_some() { " match the filters" } else { "" }
    }
}

/// Returns the sort key of a task: its group, so that a service's tasks stay together, and then its creation time.
fn order(task: &Message) -> (&str, i64, i32, &str) {
    let created = task.created_at.unwrap_or_default();
    (task.group(), created.seconds, created.nanos, task.task_arn())
}

// === impl Stop ===

impl Stop {
    async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let whole = api::expand_task_ids(session, &self.tasks).await?;
        for task in whole {
            let request =
                StopTaskRequest { cluster: session.cluster(), task: Some(task), reason: self.reason.clone() };
            let response = session.client.call(request).await?;
            let tasks = response.task.as_slice();
            let table = table(context, session, tasks).await;
            context.output.result(&response, || ids(tasks), || context.output.table(&table, ""))?;
        }
        Ok(())
    }
}
