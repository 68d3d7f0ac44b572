//! `berth service deployments`, `rollback` and `continue`: list, roll back and approve the deployments of a service.

use std::time::Duration;

use berth_proto::admin::v1::RollBackServiceRequest;
use berth_proto::ecs::v1::{
    ContinueServiceDeploymentRequest, DeploymentLifecycleHookAction, DeploymentLifecycleHookStatus,
    DescribeServiceDeploymentsRequest, DescribeServiceDeploymentsResponse, ServiceDeploymentStatus,
    StopServiceDeploymentRequest, StopServiceDeploymentStopType,
};
use clap::Args;
use tokio::time::Instant;

use crate::api;
use crate::context::{Context, Session};
use crate::details::render_all;
use crate::failure::Failure;
use crate::names::short;
use crate::traffic_shift;
use crate::view::service_deployment as view;
use crate::wait::{POLL, WaitArgs, service as wait};

const DEFAULT_SHOWN: usize = 20;

/// Show the deployments of a service, newest first
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  berth service deployments web\n  berth service deployments web --details -n 1"
)]
pub(crate) struct Deployments {
    /// The service
    name: String,
    /// Number of most recent deployments to show
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = DEFAULT_SHOWN)]
    newest: usize,
    /// Show the details of each deployment
    #[arg(long)]
    details: bool,
}

/// Roll a service back to an earlier revision
#[derive(Debug, Args)]
#[command(after_help = "\
Without a revision, rolls back the deployment in progress, or else returns to the last successful revision.
Tasks use the image digests of that revision, even if the tags have moved.

Examples:
  berth service rollback web --wait
  berth service rollback web 4980306466373577095")]
pub(crate) struct Rollback {
    /// The service
    pub(crate) name: String,
    /// The revision: ARN or number, as `berth service revisions` shows it
    pub(crate) revision: Option<String>,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// Approve a paused deployment, or roll it back
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  berth service continue web\n  berth service continue web --rollback")]
pub(crate) struct Continue {
    /// The service
    name: String,
    /// Roll back the deployment instead
    #[arg(long)]
    rollback: bool,
}

// === impl Deployments ===

impl Deployments {
    pub(crate) fn of(name: &str) -> Self {
        Self { name: name.to_owned(), newest: DEFAULT_SHOWN, details: false }
    }

    pub(crate) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let service_deployments = api::service_deployments(session, &self.name, self.newest).await?;
        let response = DescribeServiceDeploymentsResponse { service_deployments, failures: Vec::new() };
        let all = &response.service_deployments;
        let mut details = Vec::new();
        if self.details {
            for one in all {
                // Show the deployment even if its request metrics cannot be read.
                let responses = traffic_shift::request_counts(session, one, context.now_unix_ms())
                    .await
                    .unwrap_or_default();
                details.push(view::details(one, &responses));
            }
        }
        let names = || all.iter().map(|one| short(one.service_deployment_arn()).to_owned()).collect();
        context.output.result(&response, names, || {
            if self.details {
                return render_all(&details, context.output.render_options());
            }
            context.output.table(&view::table(all, context.now_unix_ms()), "No deployments found.")
        })
    }
}

// === impl Rollback ===

impl Rollback {
    pub(crate) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let name = api::service_name(&self.name);
        let newest = api::service_deployments(session, &name, 1).await?.into_iter().next();
        let under_way = newest.filter(|_| self.revision.is_none()).filter(|newest| {
            matches!(
                newest.status(),
                ServiceDeploymentStatus::InProgress
                    | ServiceDeploymentStatus::RollbackRequested
                    | ServiceDeploymentStatus::RollbackInProgress
            )
        });
        let expected = if under_way.is_some() {
            ServiceDeploymentStatus::RollbackSuccessful
        } else {
            ServiceDeploymentStatus::Successful
        };
        let arn = match under_way {
            // A rollback is already under way. Do not start another, which would undo it.
            Some(back) if back.status() != ServiceDeploymentStatus::InProgress => {
                back.service_deployment_arn.unwrap_or_default()
            }
            Some(under_way) => {
                let request = StopServiceDeploymentRequest {
                    service_deployment_arn: under_way.service_deployment_arn,
                    stop_type: Some(StopServiceDeploymentStopType::Rollback.into()),
                };
                session.client.call(request).await?.service_deployment_arn.unwrap_or_default()
            }
            None => {
                let request = RollBackServiceRequest {
                    cluster: session.cluster.clone(),
                    service: name.clone(),
                    service_revision: self.revision.unwrap_or_default(),
                };
                session.client.call(request).await?.service_deployment_arn
            }
        };
        context.output.note(&format!("service {name} is rolling back: service deployment {}", short(&arn)));
        if self.wait.wait {
            until_rolled_back(context, &session.for_waits(), (&name, &arn), expected, self.wait.timeout)
                .await?;
        }
        Ok(())
    }
}

/// Waits until the service deployment `arn` has ended as `expected` and the service is stable.
async fn until_rolled_back(
    context: &Context,
    session: &Session,
    (name, arn): (&str, &str),
    expected: ServiceDeploymentStatus,
    timeout: Duration,
) -> Result<(), Failure> {
    let describe = async || {
        let request = DescribeServiceDeploymentsRequest { service_deployment_arns: vec![arn.to_owned()] };
        Ok::<_, Failure>(session.client.call(request).await?.service_deployments.pop().unwrap_or_default())
    };
    let began = Instant::now();
    // Until the scheduler acts on the rollback request, the deployment to be rolled back is still the primary
    // deployment.
    while describe().await?.status() == ServiceDeploymentStatus::RollbackRequested {
        if began.elapsed() >= timeout {
            return Err(Failure::timed_out(format!("the rollback has not started after {timeout:?}")));
        }
        tokio::time::sleep(POLL).await;
    }
    let left = timeout.saturating_sub(Duration::from_secs(began.elapsed().as_secs()));
    wait::until_stable(context, session, &[name.to_owned()], left, wait::EventScope::Rollback).await?;
    let ended = describe().await?;
    if ended.status() == expected {
        return Ok(());
    }
    let failure =
        Failure::wait_failed(format!("service {name} was not rolled back. {}", ended.status_reason()));
    Err(failure.hint(format!("`berth service deployments {name}` shows what is deployed")))
}

// === impl Continue ===

impl Continue {
    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let newest = api::service_deployments(session, &self.name, 1).await?.into_iter().next();
        let newest =
            newest.ok_or_else(|| Failure::rejected(format!("service {} was never deployed", self.name)))?;
        let waits = DeploymentLifecycleHookStatus::AwaitingAction;
        let hook = newest.lifecycle_hook_details.iter().find(|hook| hook.status() == waits);
        let Some(hook) = hook else {
            let message = format!("the deployment of {} is not awaiting approval", self.name);
            return Err(
                Failure::rejected(message).hint("`berth service deployments --details` shows its hooks")
            );
        };
        let action = match self.rollback {
            true => DeploymentLifecycleHookAction::Rollback,
            false => DeploymentLifecycleHookAction::Continue,
        };
        let request = ContinueServiceDeploymentRequest {
            service_deployment_arn: newest.service_deployment_arn.clone(),
            hook_id: hook.hook_id.clone(),
            action: Some(action.into()),
        };
        session.client.call(request).await?;
        let verb = if self.rollback { "is rolling back" } else { "continues" };
        context.output.note(&format!("the deployment of {} {verb}", self.name));
        Ok(())
    }
}
