//! Read-only queries on the state of CodeDeploy.

use berth_types::codedeploy::Tables;
use berth_types::core::id::DeploymentId;
use berth_types::ecs::service::shifting::ALL;
use berth_types::ecs::service::{Deployment, DeploymentStatus, Service};

use crate::state::State;

/// A deployment of an ECS service, presented as the task set that CodeDeploy would have created for it.
#[derive(Clone, Copy, Debug)]
pub struct TaskSet<'a> {
    pub deployment: &'a Deployment,
    /// The task set's share of the production traffic, in per cent.
    pub traffic_percent: f64,
    /// Whether this is the primary task set. A replacement becomes primary once it receives all production traffic.
    pub is_primary: bool,
    /// The ARN of the target group in which the set's tasks are registered.
    pub target_group: &'a str,
}

/// Returns the task sets of a service that CodeDeploy deploys, newest first.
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

/// Returns the id of the CodeDeploy deployment that created a task set.
pub fn creator<'a>(service: &Service, set: DeploymentId, view: &'a State) -> Option<&'a str> {
    let record = service.records.deployments.iter().find(|record| record.target == set)?;
    view.codedeploy()
        .deployments()
        .find(|deployment| deployment.record == record.id)
        .map(|deployment| deployment.id.as_str())
}

// === impl State ===

impl State {
    /// Returns the region's CodeDeploy tables.
    pub fn codedeploy(&self) -> &Tables {
        &self.codedeploy
    }
}
