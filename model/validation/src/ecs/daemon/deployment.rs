//! Finds a daemon's deployments and revisions, which are stored in the service that backs the daemon.

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::{daemon, name};
use berth_state::state::State;
use berth_types::core::enums;
use berth_types::core::error::ApiError;
use berth_types::core::id::DeploymentId;
use berth_types::core::page::{self, Order, Page};
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::Service;
use berth_types::ecs::service::rollout::{ServiceDeployment, ServiceDeploymentStatus, ServiceRevision};

use crate::ecs::service_deployment::ServiceItem;
use crate::{ListResult, check_names, failure, required_text};

/// The maximum number of ARNs in one request. Source: ECS API, `DescribeDaemonDeployments` and
/// `DescribeDaemonRevisions`.
const ARNS_PER_DESCRIBE: usize = 20;
/// The default page size. Source: ECS API, `ListDaemonDeployments.maxResults`.
const LIST_RESULTS: usize = 20;

/// The deployments or revisions that were found, and a `MISSING` failure for each ARN that was not found.
pub type DescribeResult<'a, T> = Result<(Vec<ServiceItem<'a, T>>, Vec<pb::Failure>), ApiError>;

/// Serves ListDaemonDeployments, newest first.
pub fn list<'a>(
    request: &pb::ListDaemonDeploymentsRequest,
    view: &'a State,
) -> ListResult<ServiceItem<'a, ServiceDeployment>> {
    let arn = required_text("Daemon", request.daemon_arn.as_deref())?;
    name::check_scope(arn, view)?;
    let service = daemon::key(arn, view).and_then(|key| daemon::service(&key, view));
    // ECS does not declare DaemonNotFoundException for this operation.
    let service = service.ok_or_else(|| ApiError::invalid(format!("Daemon not found: {arn}.")))?;
    let statuses = enums::members::<pb::DaemonDeploymentStatus>("status", &request.status)?;
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, LIST_RESULTS)?;
    let created = request.created_at.as_ref();
    let before = created.and_then(|created| created.before.as_ref()).map(Timestamp::from_message);
    let after = created.and_then(|created| created.after.as_ref()).map(Timestamp::from_message);
    let matching = service.records.deployments.iter().enumerate().filter(|(_, deployment)| {
        (statuses.is_empty() || statuses.contains(&status(deployment.status)))
            && before.is_none_or(|before| deployment.created_at < before)
            && after.is_none_or(|after| deployment.created_at > after)
    });
    let Page { items, next_token } = bounds.paginate(matching, Order::Descending, |(index, deployment)| {
        format!("{:020}{index:06}", deployment.created_at.unix_ms())
    });
    let items =
        items.into_iter().map(|(_, deployment)| ServiceItem { service, item: &**deployment }).collect();
    Ok(Page { items, next_token })
}

/// Serves DescribeDaemonDeployments.
pub fn describe<'a>(
    request: &pb::DescribeDaemonDeploymentsRequest,
    view: &'a State,
) -> DescribeResult<'a, ServiceDeployment> {
    let arns = &request.daemon_deployment_arns;
    check_names("Daemon deployments", arns, ARNS_PER_DESCRIBE)?;
    Ok(parts("daemon-deployment", arns, view, |service, id| service.records.get(id.parse().ok()?)))
}

/// Serves DescribeDaemonRevisions.
pub fn describe_revisions<'a>(
    request: &pb::DescribeDaemonRevisionsRequest,
    view: &'a State,
) -> DescribeResult<'a, ServiceRevision> {
    let arns = &request.daemon_revision_arns;
    check_names("Daemon revisions", arns, ARNS_PER_DESCRIBE)?;
    Ok(parts("daemon-revision", arns, view, |service, number| {
        let id: DeploymentId = format!("ecs-svc/{number}").parse().ok()?;
        service.records.revisions.get(&id).map(AsRef::as_ref)
    }))
}

/// Converts a service deployment status to the API's daemon deployment status.
pub fn status(status: ServiceDeploymentStatus) -> pb::DaemonDeploymentStatus {
    match status {
        ServiceDeploymentStatus::Pending => pb::DaemonDeploymentStatus::Pending,
        ServiceDeploymentStatus::InProgress => pb::DaemonDeploymentStatus::InProgress,
        ServiceDeploymentStatus::StopRequested => pb::DaemonDeploymentStatus::StopRequested,
        ServiceDeploymentStatus::Stopped => pb::DaemonDeploymentStatus::Stopped,
        ServiceDeploymentStatus::Successful => pb::DaemonDeploymentStatus::Successful,
        ServiceDeploymentStatus::RollbackRequested | ServiceDeploymentStatus::RollbackInProgress => {
            pb::DaemonDeploymentStatus::RollbackInProgress
        }
        ServiceDeploymentStatus::RollbackSuccessful => pb::DaemonDeploymentStatus::RollbackSuccessful,
        ServiceDeploymentStatus::RollbackFailed => pb::DaemonDeploymentStatus::RollbackFailed,
    }
}

/// Looks up daemon deployments or revisions by ARN. They remain visible after the daemon is deleted, for as long as its
/// service is retained, so that a polling client sees how a deployment ended.
fn parts<'a, T>(
    kind: &str,
    arns: &[String],
    view: &'a State,
    select: impl Fn(&'a Service, &str) -> Option<&'a T>,
) -> (Vec<ServiceItem<'a, T>>, Vec<pb::Failure>) {
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for arn in arns {
        let part = daemon::parse_child_arn(kind, arn, view).and_then(|(key, id)| {
            let service: &Service = view.service(&key)?;
            Some(ServiceItem { service, item: select(service, id)? })
        });
        match part {
            Some(part) => found.push(part),
            None => failures.push(failure(arn.clone(), "MISSING", None)),
        }
    }
    (found, failures)
}
