//! Ends crash backoffs when their likely cause has ended.

use berth_types::core::id::{ClusterName, ServiceKey};
use berth_types::ecr;
use berth_types::ecs::room::LEVEL;
use berth_types::ecs::service::TRANSACTION_LEVEL;
use berth_types::ecs::service::{Deployment, Service};

use crate::apply::Context;
use crate::change::Change;
use crate::command::Command;

/// The feature level of [`end_if_supplied`].
const SUPPLY_LEVEL: u32 = 30;

/// Ends the backoffs of a whole cluster, because its services may have failed for lack of the host or the database that
/// is back.
pub(crate) fn end_in(context: &mut Context<'_>, cluster: &ClusterName) {
    if context.shared.level >= LEVEL {
        let services =
            context.state.services_in(cluster).filter(|service| backing_off(service).next().is_some());
        let keys = services.map(|service| service.key.clone()).collect();
        end(context, keys);
    }
}

/// Ends the backoffs of the services that could not start for lack of the image, secret or parameter that `command` has
/// stored.
pub(crate) fn end_if_supplied(context: &mut Context<'_>, command: &Command) {
    if let Command::Together(commands) = command
        && context.shared.level >= TRANSACTION_LEVEL
    {
        for command in commands {
            end_if_supplied(context, command);
        }
    }
    if context.shared.level < SUPPLY_LEVEL {
        return;
    }
    let Some((error, name)) = supplied(command) else { return };

    // A stored failure has only the agent's text, so that is searched for ECS's name of the error.
    let lacks_supplied = |deployment: &Deployment| {
        let failure = deployment.trouble.last_failure.as_ref();
        failure.is_some_and(|failure| failure.reason.contains(error) && failure.reason.contains(name))
    };
    let services = context.state.services().filter(|service| backing_off(service).any(lacks_supplied));
    let keys = services.map(|service| service.key.clone()).collect();
    end(context, keys);
}

/// Returns the error of a task that lacks what the command stores, and the name of that.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other commands store nothing that a start needs")]
fn supplied(command: &Command) -> Option<(&'static str, &str)> {
    const NO_SECRET: &str = "unable to pull secrets";
    match command {
        Command::PutParameter(put) if put.version.version == 1 => Some((NO_SECRET, &put.name)),
        Command::ChangeSecret(change) => Some((NO_SECRET, &change.name)),
        Command::Ecr(command) => match &**command {
            ecr::Command::PutImage(put) if !put.is_cached => Some(("CannotPull", &put.repository)),
            _ => None,
        },
        _ => None,
    }
}

fn backing_off(service: &Service) -> impl Iterator<Item = &Deployment> {
    let of_sets = service.task_sets.iter().map(|set| &set.deployment);
    service.deployments.iter().chain(of_sets).filter(|deployment| deployment.crashes > 1)
}

fn end(context: &mut Context<'_>, keys: Vec<ServiceKey>) {
    for key in keys {
        if let Ok(service) = context.service_mut(&key) {
            for deployment in deployments(service) {
                deployment.crashes = 0;
                deployment.last_crash_at = None;
                deployment.trouble.next_attempt_at = None;
            }
        }
        context.changed(Change::Service(key));
    }
}

/// Forgets the failures of a service whose volume has been given other data or another host.
pub(crate) fn forget_failures(context: &mut Context<'_>, key: &ServiceKey) {
    let Ok(service) = context.service_mut(key) else { return };
    service.availability.failures.clear();
    for deployment in deployments(service) {
        deployment.failed_tasks = 0;
        deployment.trouble.last_failure = None;
    }
}

fn deployments(service: &mut Service) -> impl Iterator<Item = &mut Deployment> {
    service.deployments.iter_mut().chain(service.task_sets.iter_mut().map(|set| &mut set.deployment))
}
