//! Read-only queries on the state of CodeDeploy.

use crate::codedeploy::Tables;
use crate::core::id::DeploymentId;
use crate::ecs::service::shifting::ALL;
use crate::ecs::service::{Deployment, DeploymentStatus, Service};
use crate::state::State;

/// A deployment of a service, as the task set that CodeDeploy would have created for it.
#[derive(Clone, Copy, Debug)]
pub struct TaskSet<'a> {
    /// The deployment.
    pub deployment: &'a Deployment,
    /// Its share of the production traffic, in percent.
    pub traffic_percent: f64,
    /// A replacement becomes the primary one when it has all production traffic.
    pub is_primary: bool,
    /// The ARN of the target group that its tasks are in.
    pub target_group: &'a str,
}

/// The task sets of a service that CodeDeploy deploys, the newest first.
pub fn task_sets(service: &Service) -> Vec<TaskSet<'_>> {
    let moving = service
        .records
        .current()
        .filter(|record| record.shift.strategy.is_some() && service.deployments.len() > 1);
    let sets = service.deployments.iter().map(|deployment| {
        let (share, is_primary) = match moving {
            Some(record) if record.target == deployment.id => (record.shift.share, record.shift.share == ALL),
            Some(record) if record.shift.before.is_none_or(|before| before == deployment.id) => {
                (ALL.saturating_sub(record.shift.share), record.shift.share < ALL)
            }
            None if deployment.status == DeploymentStatus::Primary => (ALL, true),
            Some(_) | None => (0, false),
        };
        let revision = service.records.revisions.get(&deployment.id);
        let target_group =
            revision.and_then(|revision| revision.balancers().next()).map_or("", |(_, arn)| arn);
        TaskSet { deployment, traffic_percent: f64::from(share) / 10.0, is_primary, target_group }
    });
    sets.collect()
}

/// The id of the CodeDeploy deployment that created a task set.
pub fn creator<'a>(service: &Service, set: DeploymentId, view: &'a State) -> Option<&'a str> {
    let record = service.records.deployments.iter().find(|record| record.target == set)?;
    view.codedeploy()
        .deployments()
        .find(|deployment| deployment.record == record.id)
        .map(|deployment| deployment.id.as_str())
}

// === impl State ===

impl State {
    /// Deployments by CodeDeploy.
    pub fn codedeploy(&self) -> &Tables {
        &self.codedeploy
    }
}
