//! Ends crash backoffs when their likely cause has ended.

use berth_types::core::id::{ClusterName, ServiceKey};
use berth_types::ecs::room::LEVEL;
use berth_types::ecs::service::{Deployment, Service};

use crate::apply::Context;
use crate::change::Change;

/// Ends the backoffs of a whole cluster, because its services may have failed for lack of the host or the database that
/// is back.
pub(crate) fn end_in(context: &mut Context<'_>, cluster: &ClusterName) {
    if context.shared.level < LEVEL {
        return;
    }
    let backing_off = context.state.services_in(cluster).filter(|service| {
        let of_sets = service.task_sets.iter().map(|set| &set.deployment);
        service.deployments.iter().chain(of_sets).any(|deployment| deployment.crashes > 1)
    });
    for key in backing_off.map(|service| service.key.clone()).collect::<Vec<_>>() {
        for deployment in context.service_mut(&key).into_iter().flat_map(deployments) {
            (deployment.crashes, deployment.last_crash_at, deployment.trouble.next_attempt_at) =
                (0, None, None);
        }
        context.changed(Change::Service(key));
    }
}

/// Forgets the failures of a service whose volume has been given other data or another host.
pub(crate) fn forget_failures(context: &mut Context<'_>, key: &ServiceKey) {
    let Ok(service) = context.service_mut(key) else { return };
    service.availability.failures.clear();
    for deployment in deployments(service) {
        (deployment.failed_tasks, deployment.trouble.last_failure) = (0, None);
    }
}

fn deployments(service: &mut Service) -> impl Iterator<Item = &mut Deployment> {
    service.deployments.iter_mut().chain(service.task_sets.iter_mut().map(|set| &mut set.deployment))
}
