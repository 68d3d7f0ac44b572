//! `berth service`: manages ECS services and their deployments.

use std::time::Duration;

use berth_proto::ecs::v1::{Service as Message, UpdateServiceRequest};
use clap::{Args, Subcommand};

use crate::api;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::json::HasDescriptor;
use crate::time::parse_duration;
use crate::view;
use crate::wait::release::until_released;
use crate::wait::{WaitArgs, service as wait};

mod autoscale;
mod create;
pub(crate) mod delete;
pub(crate) mod deployments;
mod describe;
mod events;
mod expose;
mod rebalance;
mod revisions;
mod settings;
mod update;

/// Manage services and deployments
#[derive(Debug, Subcommand)]
pub(crate) enum Service {
    /// Create a service
    Create(create::Create),
    /// Update a service; a new task definition starts a deployment
    Update(update::Update),
    /// Set a service's desired count
    Scale(Scale),
    /// Configure target tracking autoscaling
    Autoscale(autoscale::Autoscale),
    /// Show scaling policies and recent scaling activity
    Scaling(autoscale::Scaling),
    /// List services
    #[command(visible_alias = "ls")]
    List,
    /// Show service details
    #[command(visible_alias = "get")]
    Describe {
        /// The services
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Delete services
    #[command(visible_alias = "rm")]
    Delete(delete::Delete),
    /// Wait until services are stable: one deployment, with all tasks running and healthy
    Wait(Wait),
    /// Show service events
    Events(events::Events),
    /// Show the deployments of a service
    Deployments(deployments::Deployments),
    /// Show the revisions of a service
    Revisions(revisions::Revisions),
    /// Compare two revisions of a service
    Diff(revisions::Diff),
    /// Roll back to an earlier revision
    Rollback(deployments::Rollback),
    /// Approve a paused deployment
    #[command(visible_alias = "promote")]
    Continue(deployments::Continue),
    /// Explain where the next task would be placed, or why it cannot be
    Explain(super::explain::Service),
    /// Redistribute running tasks according to the placement strategy
    Rebalance(rebalance::Rebalance),
}

/// Change how many tasks a service runs
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berth service scale web 5 --wait")]
pub(crate) struct Scale {
    /// The service
    pub(crate) name: String,
    /// Desired number of tasks
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    pub(crate) desired_count: i32,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Wait until services are stable
#[derive(Debug, Args)]
#[command(after_help = "\
Exits with 4 on timeout, and with 5 if a deployment fails or is rolled back.

Example:
  berth service update web --task-definition web:8 && berth service wait web --timeout 5m")]
pub(crate) struct Wait {
    /// The services
    #[arg(required = true)]
    names: Vec<String>,
    /// Maximum time to wait
    #[arg(long, value_parser = parse_duration, default_value = "10m", value_name = "TIME")]
    timeout: Duration,
}

// === impl Service ===

impl Service {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        match self {
            Self::Create(create) => create.run(context, &session).await?,
            Self::Update(update) => update.run(context, &session).await?,
            Self::Scale(scale) => scale.run(context, &session).await?,
            Self::Autoscale(autoscale) => autoscale.run(context, &session).await?,
            Self::Scaling(scaling) => scaling.run(context, &session).await?,
            Self::List => list(context, &session).await?,
            Self::Describe { names } => describe::run(context, &session, &names).await?,
            Self::Delete(delete) => delete.run(context, &session).await?,
            Self::Wait(wait) => wait.run(context, &session).await?,
            Self::Events(events) => events.run(context, &session).await?,
            Self::Deployments(deployments) => deployments.run(context, &session).await?,
            Self::Revisions(revisions) => revisions.run(context, &session).await?,
            Self::Diff(diff) => diff.run(context, &session).await?,
            Self::Rollback(rollback) => rollback.run(context, &session).await?,
            Self::Continue(go_on) => go_on.run(context, &session).await?,
            Self::Explain(explain) => explain.run(context, &session).await?,
            Self::Rebalance(rebalance) => rebalance.run(context, &session).await?,
        }
        Ok(Exit::Success)
    }
}

fn names(services: &[Message]) -> Vec<String> {
    services.iter().map(|service| service.service_name().to_owned()).collect()
}

/// Shows the services of a response as a table.
fn show(
    context: &Context,
    response: &impl HasDescriptor,
    services: &[Message],
    when_empty: &str,
) -> Result<(), Failure> {
    let table = view::service::table(services, context.now_unix_ms());
    context.output.result(response, || names(services), || context.output.table(&table, when_empty))
}

/// Prints the service that a create or update call returned. With `--wait`, waits for its deployment first.
async fn show_changed(
    context: &Context,
    session: &Session,
    response: &impl HasDescriptor,
    service: Option<&Message>,
    wait: &WaitArgs,
) -> Result<(), Failure> {
    let services = service.map(std::slice::from_ref).unwrap_or_default();
    let Some(service) = service.filter(|_| wait.wait) else {
        return show(context, response, services, "");
    };
    let deployment = view::service::primary(service);
    let left = until_released(context, session, service, deployment, wait.timeout).await?;
    let stable = wait::until_deployed(context, session, service.service_name(), deployment, left).await?;
    if context.output.is_human_readable() {
        return Ok(());
    }
    let response = berth_proto::ecs::v1::DescribeServicesResponse { services: stable, failures: Vec::new() };
    show(context, &response, &response.services, "")
}

/// Replaces the tasks of a service with a rolling deployment.
pub(crate) async fn redeploy(
    context: &Context,
    session: &Session,
    name: &str,
    wait: &WaitArgs,
) -> Result<(), Failure> {
    let request = UpdateServiceRequest {
        cluster: session.cluster(),
        service: Some(name.to_owned()),
        force_new_deployment: Some(true),
        ..UpdateServiceRequest::default()
    };
    let response = session.client.call(request).await?;
    context.output.note(&format!("Restarting {name}."));
    show_changed(context, session, &response, response.service.as_ref(), wait).await
}

async fn list(context: &Context, session: &Session) -> Result<(), Failure> {
    let arns = api::service_arns(session).await?;
    let mut response = api::services(session, &arns).await?;
    // Ignore services that were deleted between the list call and the describe call.
    response.failures.clear();
    response.services.sort_by(|left, right| left.service_name().cmp(right.service_name()));
    let when_empty =
        format!("Cluster {} has no services. Create one with `berth service create`.", session.cluster);
    show(context, &response, &response.services, &when_empty)
}

// === impl Scale ===

impl Scale {
    pub(crate) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let request = UpdateServiceRequest {
            cluster: session.cluster(),
            service: Some(api::service_name(&self.name)),
            desired_count: Some(self.desired_count),
            ..UpdateServiceRequest::default()
        };
        let response = session.client.call(request).await?;
        show_changed(context, session, &response, response.service.as_ref(), &self.wait).await
    }
}

// === impl Wait ===

impl Wait {
    async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let services: Vec<String> = self.names.iter().map(|name| api::service_name(name)).collect();
        let stable =
            wait::until_stable(context, session, &services, self.timeout, wait::EventScope::Deployment)
                .await?;
        if context.output.is_human_readable() {
            return Ok(());
        }
        let response =
            berth_proto::ecs::v1::DescribeServicesResponse { services: stable, failures: Vec::new() };
        show(context, &response, &response.services, "")
    }
}
