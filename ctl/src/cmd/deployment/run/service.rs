//! Gives a one-off task the settings of a service. Its variables, secrets and roles come with the task definition.

use berth_proto::ecs::v1 as ecs;

use crate::api;
use crate::cmd::deployment::task::Network;
use crate::cmd::deployment::task_definition;
use crate::context::Session;
use crate::failure::{Exit, Failure};
use crate::names::short;

/// Finds the task definition that `given` means, and the service to imitate. A name that is both a family and a service
/// means the family, unless that needs a network and `network` gives none.
pub(crate) async fn resolve(
    session: &Session,
    given: &str,
    network: &Network,
) -> Result<(ecs::TaskDefinition, Option<ecs::Service>), Failure> {
    let name = api::service_name(given);
    let found = if name == given {
        definition(session, given).await
    } else {
        Err(Failure::rejected(format!("there is no service `{name}`")))
    };
    let may_be_service = match &found {
        Ok(found) => found.network_mode() == ecs::NetworkMode::Awsvpc && !network.is_given(),
        Err(failure) => failure.exit == Exit::Rejected,
    };
    if !may_be_service {
        return Ok((found?, None));
    }
    match active(session, std::slice::from_ref(&name)).await.map(|mut all| all.pop()) {
        Ok(Some(service)) => Ok((definition(session, service.task_definition()).await?, Some(service))),
        Err(failure) if name != given => Err(failure),
        _ => {
            let found = found?;
            let service = user_of(session, found.family()).await?;
            Ok((found, Some(service)))
        }
    }
}

/// Copies a service's network and constraints into a request, and its capacity unless the request has some.
pub(crate) fn inherit(request: &mut ecs::RunTaskRequest, service: ecs::Service) {
    request.network_configuration = service.network_configuration;
    request
        .placement_constraints
        .extend(service.placement_constraints.into_iter().filter(|it| it.expression.is_some()));
    if request.launch_type.is_none() && request.capacity_provider_strategy.is_empty() {
        request.launch_type = service.launch_type.filter(|_| service.capacity_provider_strategy.is_empty());
        request.capacity_provider_strategy = service.capacity_provider_strategy;
    }
}

/// Returns a service that runs a family, if all that do are on the same network.
async fn user_of(session: &Session, family: &str) -> Result<ecs::Service, Failure> {
    let mut users = active(session, &api::service_arns(session).await?).await?;
    users.retain(|it| short(it.task_definition()).split(':').next() == Some(family));
    let reason = match users.pop() {
        Some(one) if users.iter().all(|it| it.network_configuration == one.network_configuration) => {
            return Ok(one);
        }
        Some(_) => "its services are on different ones",
        None => "no service of the cluster runs it",
    };
    Err(Failure::rejected(format!("task definition {family} needs a network, and {reason}"))
        .hint("give --security-group or --subnet, or name a service"))
}

async fn active(session: &Session, names: &[String]) -> Result<Vec<ecs::Service>, Failure> {
    let mut all = api::services(session, names).await?.services;
    all.retain(|service| service.status() == "ACTIVE");
    Ok(all)
}

async fn definition(session: &Session, reference: &str) -> Result<ecs::TaskDefinition, Failure> {
    Ok(task_definition::fetch(session, reference).await?.task_definition.unwrap_or_default())
}
