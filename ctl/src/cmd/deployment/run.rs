//! `berth run`: runs one task, prints its output and exits with its exit code.

use std::time::Duration;

use berth_proto::ecs::v1::{
    CapacityProviderStrategyItem, LaunchType, PlacementConstraint, PlacementStrategy, PortMapping,
    RunTaskRequest, Service, Tag, TaskDefinition,
};
use clap::{ArgGroup, Args};

use super::task::{self, Network, Overrides, Queue};
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::logs::Prefix;
use crate::subject::{Access, complete_names};
use crate::syntax;
use crate::time::parse_duration;

pub(crate) mod follow;
mod image;
pub(crate) mod service;

/// Run a task, print its output and exit with its exit code
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("what").required(true).args(["task_definition", "image"])),
    override_usage = "berth run [OPTIONS] <SERVICE | TASK_DEFINITION | --image IMAGE> [-- COMMAND...]",
    after_help = "\
Exits with the exit code of the container; with 5 when the task could not start. Ctrl-C stops the task.

A service's task gets its current task definition, networks and placement constraints, but no traffic.
--image registers the task definition run-NAME, or reuses it if unchanged.

Examples:
  berth run --image alpine -- echo hello
  berth run --image postgres:16 -e PGPASSWORD -- psql -h db -c 'select 1'
  berth run migrate:4 -- ./migrate --verbose
  berth run service/web -- ./manage.py migrate
  berth run web --detach
  berth run batch --queue --priority 5 --queue-timeout 10m"
)]
pub(crate) struct Run {
    /// A service (NAME or service/NAME), or a task definition: family, family:revision or ARN
    task_definition: Option<String>,
    /// An image, instead of a task definition
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// CPU units to reserve (1024 per core)
    #[arg(long, value_name = "UNITS", requires = "image", default_value_t = 0)]
    cpu: i32,
    /// Memory limit in MiB [default: 128 reserved, no limit]
    #[arg(long, value_name = "MIB", requires = "image")]
    memory: Option<i32>,
    /// Publish a port: CONTAINER or HOST:CONTAINER, optionally with /udp
    #[arg(short, long, value_parser = syntax::port_mapping, value_name = "PORT", requires = "image")]
    publish: Vec<PortMapping>,
    #[command(flatten)]
    overrides: Overrides,
    /// Print the task ID and exit without waiting
    #[arg(short, long)]
    detach: bool,
    /// Stop the task after this time and exit with 4
    #[arg(long, value_parser = parse_duration, value_name = "TIME", conflicts_with = "detach")]
    timeout: Option<Duration>,
    /// The launch type
    #[arg(long, value_parser = task::launch_type, value_name = "TYPE")]
    launch_type: Option<LaunchType>,
    /// Capacity provider; repeat it for a strategy [default: the cluster's default strategy]
    #[arg(long, value_parser = syntax::capacity_provider, value_name = "NAME[:WEIGHT[:BASE]]", conflicts_with = "launch_type")]
    capacity_provider: Vec<CapacityProviderStrategyItem>,
    /// spread=zone, spread=FIELD, binpack=cpu, binpack=memory or random
    #[arg(long, value_parser = syntax::placement_strategy, value_name = "STRATEGY")]
    placement_strategy: Vec<PlacementStrategy>,
    /// distinctInstance, or memberOf=EXPRESSION
    #[arg(long, value_parser = syntax::placement_constraint, value_name = "CONSTRAINT")]
    placement_constraint: Vec<PlacementConstraint>,
    /// A tag, as KEY=VALUE
    #[arg(long = "tag", value_parser = syntax::tag, value_name = "KEY=VALUE")]
    tags: Vec<Tag>,
    /// Allow `berth exec` and ExecuteCommand
    #[arg(long)]
    enable_execute_command: bool,
    #[command(flatten)]
    queue: Queue,
    #[command(flatten)]
    network: Network,
}

/// The `startedBy` value of tasks that `berth run` starts.
const STARTED_BY: &str = "berth-run";

// === impl Run ===

impl Run {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        let (definition, like) = self.definition(context, &session).await?;
        let container = match self.overrides.container.clone() {
            Some(container) => container,
            None => task::main_container(&definition).map(|one| one.name().to_owned()).unwrap_or_default(),
        };
        let (detach, timeout) = (self.detach, self.timeout);
        let network = self.network.clone();
        let mut request = self.request(&session, &definition, &container);
        if let Some(like) = like {
            let revision = crate::names::short(definition.task_definition_arn());
            context
                .output
                .note(&format!("Running {revision} with the settings of service {}.", like.service_name()));
            service::inherit(&mut request, like);
        }
        request.network_configuration = network.apply_to(request.network_configuration.take());
        let response = session.client.call(request).await?;
        task::check_placed(&response.failures)?;
        let Some(task) = response.tasks.first() else {
            return Err(Failure::rejected("no task was started, and no reason was returned"));
        };
        if detach {
            let table = task::table(context, &session, &response.tasks).await;
            context.output.result(
                &response,
                || task::ids(&response.tasks),
                || context.output.table(&table, ""),
            )?;
            return Ok(Exit::Success);
        }
        let prefix = if task.containers.len() > 1 { Prefix::Container } else { Prefix::None };
        follow::follow_task(context, &session.for_waits(), task, &container, timeout, prefix).await
    }

    /// Returns the task definition to run, and the service whose settings the task takes.
    async fn definition(
        &self,
        context: &Context,
        session: &Session,
    ) -> Result<(TaskDefinition, Option<Service>), Failure> {
        match (&self.task_definition, &self.image) {
            (Some(name), _) => {
                let failure = match Box::pin(service::resolve(session, name, &self.network)).await {
                    Err(failure) if failure.exit == Exit::Rejected => failure,
                    found => return found,
                };
                let mut own = name.clone();
                Box::pin(complete_names(context, session, std::slice::from_mut(&mut own), Access::Change))
                    .await?;
                if own == *name {
                    return Err(failure);
                }
                Box::pin(service::resolve(session, &format!("service/{own}"), &self.network)).await
            }
            (None, Some(image)) => {
                let wanted = image::definition(image, self.cpu, self.memory, self.publish.clone());
                Ok((image::ensure_registered(session, wanted).await?, None))
            }
            (None, None) => Err(Failure::usage("specify a task definition or an image")),
        }
    }

    fn request(self, session: &Session, definition: &TaskDefinition, container: &str) -> RunTaskRequest {
        let has_overrides = !self.overrides.environment.is_empty() || !self.overrides.command.is_empty();
        RunTaskRequest {
            cluster: session.cluster(),
            task_definition: Some(definition.task_definition_arn().to_owned()),
            count: Some(1),
            overrides: has_overrides.then(|| self.overrides.for_container(container.to_owned())),
            started_by: Some(STARTED_BY.to_owned()),
            launch_type: self.launch_type.map(i32::from),
            capacity_provider_strategy: self.capacity_provider,
            placement_strategy: self.placement_strategy,
            placement_constraints: self.placement_constraint,
            tags: self.tags,
            client_token: Some(task::client_token()),
            queue: self.queue.message(),
            enable_execute_command: self.enable_execute_command.then_some(true),
            ..RunTaskRequest::default()
        }
    }
}
