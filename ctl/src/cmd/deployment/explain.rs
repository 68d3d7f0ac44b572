//! `berth task explain` and `berth service explain`: show whether a task fits on each container instance, and why not.

use berth_proto::ecs::v1::{PlacementConstraint, PlacementStrategy, RunTaskRequest};
use berth_proto::scheduler::v1::ExplainRequest;
use berth_proto::scheduler::v1::explain_request::Subject;
use clap::{ArgGroup, Args};

use crate::api;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::host_names::HostNames;
use crate::names::short;
use crate::syntax;
use crate::view;

/// Explain where a task was placed, or why it cannot be placed
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("what").required(true).args(["task", "run"])),
    after_help = "\
--run is a dry run: it starts no task.

Examples:
  berth task explain 3f2a91c0b7e4
  berth task explain --run web:7 --placement-constraint 'memberOf=attribute:rack == r1'"
)]
pub(crate) struct Task {
    /// ID, ID prefix or ARN of an existing task
    task: Option<String>,
    /// Simulate placement of this task definition: family, family:revision or ARN
    #[arg(long, value_name = "TASK_DEFINITION")]
    run: Option<String>,
    /// Task group [default: family:FAMILY]
    #[arg(long, value_name = "TEXT", requires = "run")]
    group: Option<String>,
    /// spread=zone, spread=FIELD, binpack=cpu, binpack=memory or random; several are applied in order
    #[arg(long, value_parser = syntax::placement_strategy, value_name = "STRATEGY", requires = "run")]
    placement_strategy: Vec<PlacementStrategy>,
    /// distinctInstance, or memberOf=EXPRESSION
    #[arg(long, value_parser = syntax::placement_constraint, value_name = "CONSTRAINT", requires = "run")]
    placement_constraint: Vec<PlacementConstraint>,
}

/// Explain why a service does not work, and where its next task would be placed
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berth service explain web")]
pub(crate) struct Service {
    /// The service
    name: String,
}

// === impl Task ===

impl Task {
    pub(crate) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let subject = match (self.task, self.run) {
            (Some(task), _) => {
                let ids = api::expand_task_ids(session, &[task]).await?;
                Subject::Task(ids.into_iter().next().unwrap_or_default())
            }
            (None, definition) => Subject::Run(RunTaskRequest {
                cluster: session.cluster(),
                task_definition: definition,
                group: self.group,
                placement_strategy: self.placement_strategy,
                placement_constraints: self.placement_constraint,
                ..RunTaskRequest::default()
            }),
        };
        explain(context, session, subject).await
    }
}

// === impl Service ===

impl Service {
    pub(crate) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        explain(context, session, Subject::Service(api::service_name(&self.name))).await
    }
}

async fn explain(context: &Context, session: &Session, subject: Subject) -> Result<(), Failure> {
    let request = ExplainRequest { cluster: session.cluster.clone(), subject: Some(subject) };
    let response = session.client.call(request).await?;
    let able = || {
        let able = response.verdicts.iter().filter(|verdict| verdict.reasons.is_empty());
        able.map(|verdict| short(&verdict.container_instance_arn).to_owned()).collect()
    };
    let instances = response.verdicts.iter().map(|verdict| verdict.container_instance_arn.as_str());
    let hosts = HostNames::of(context, session, instances.collect()).await;
    context.output.result(&response, able, || {
        let table = view::scheduler::verdicts(&response, &hosts);
        let empty = "The cluster has no container instances.";
        format!("{}\n\n{}", view::scheduler::explanation(&response), context.output.table(&table, empty))
    })
}
