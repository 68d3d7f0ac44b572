//! Applies commands for services and their deployments.

use berth_types::core::error::ApiError;
use berth_types::core::id::{Generation, ServiceKey};
use berth_types::core::limits::EVENTS_PER_SERVICE;
use berth_types::ecs::command::{
    AdvanceService, NewDeployment, RecordAvailability, RecordPlacementFailure, ServiceUpdate,
};
use berth_types::ecs::priority;
use berth_types::ecs::room::HEIR_LEVEL;
use berth_types::ecs::service::rollout::ServiceDeploymentStatus;
use berth_types::ecs::service::task_set::Controller;
use berth_types::ecs::service::{
    Deployment, DeploymentStatus, Service, ServiceAction, ServiceEvent, ServiceStatus,
};

use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};
use crate::elbv2::apply::note_served_ports;
use crate::state::EndedResource;

pub(crate) fn create(context: &mut Context<'_>, service: &Service) -> Reply {
    let key = &service.key;
    let is_complete = match service.controller {
        Controller::Ecs => {
            matches!(service.deployments.as_slice(), [Deployment { status: DeploymentStatus::Primary, .. }])
        }
        Controller::External => service.deployments.is_empty() && service.task_sets.is_empty(),
    };
    if !is_complete {
        return Err(Rejection::Malformed(format!("{key} is created without one primary deployment")));
    }
    if service.status != ServiceStatus::Active || service.events.len() > EVENTS_PER_SERVICE {
        return Err(Rejection::Malformed(format!("{key} is created with a past")));
    }
    if context.state.active_cluster(&key.cluster).is_none() {
        return Err(ApiError::cluster_not_found().into());
    }
    if let Some(existing) =
        context.state.service(key).filter(|existing| existing.status != ServiceStatus::Inactive)
    {
        let same_call = existing.client_token.is_some() && existing.client_token == service.client_token;
        return if same_call {
            UNCHANGED
        } else {
            Err(ApiError::invalid("Creation of service was not idempotent.").into())
        };
    }
    let definition = &service.task_definition;
    if service.controller == Controller::Ecs && context.state.task_definition(definition).is_none() {
        return Err(gone("task definition", definition));
    }

    context.state.ended_at.remove(&EndedResource::Service(key.clone()));
    // Continue from the generation of any earlier service with this name, so that commands planned for the earlier
    // service are rejected as stale.
    let earlier = context.state.service(key).map_or(0, |earlier| earlier.generation);
    let mut created = Service { generation: service.generation.max(earlier + 1), ..service.clone() };
    note_priority(&mut created, 0, context.shared.level);
    context.state.gateways.express.remove(key);
    context.state.put_service(created);

    context.record_event(
        &key.cluster,
        Some(key),
        "service",
        key.name.to_string(),
        format!("(service {}) was created.", key.name),
    );
    context.changed(Change::Service(key.clone()));
    APPLIED
}

pub(crate) fn update(context: &mut Context<'_>, update: &ServiceUpdate) -> Reply {
    let key = &update.key;
    let definition = update.deployment.as_ref().map(|deployment| &deployment.task_definition);
    if let Some(definition) = definition.filter(|key| context.state.task_definition(key).is_none()) {
        return Err(gone("task definition", definition));
    }
    let now = context.now;
    let level = context.shared.level;
    let service = current(context, key, update.generation)?;
    if service.status != ServiceStatus::Active {
        return Err(ApiError::service_not_active().into());
    }
    if let Some(new) = update.deployment.as_ref().filter(|new| service.deployment(new.id).is_some()) {
        return Err(Rejection::Malformed(format!("{key} has a deployment {} already", new.id)));
    }

    service.generation += 1;
    service.steady = false;
    service.desired_count = update.desired_count.unwrap_or(service.desired_count);
    service.bounds = update.bounds.unwrap_or(service.bounds);
    if let Some(placement) = &update.placement {
        service.placement = placement.clone();
    }
    if let Some(spec) = &update.spec {
        let before = priority::of_service(service);
        service.spec = spec.clone();
        note_priority(service, before, level);
    }
    if let Some(settings) = &update.settings {
        service.settings = settings.clone();
    }
    if let Some(deployment) = &update.deployment {
        begin_deployment(service, deployment, now);
        note_served_ports(context, key);
    }

    if update.desired_count.is_some() {
        context.state.autoscaling.set_count_before_sleep(key, None);
    } else if update.deployment.is_some() {
        wake(context, key)?;
    }
    context.changed(Change::Service(key.clone()));
    APPLIED
}

/// Records that a priority which has just risen has passed the check of its ceiling.
pub(super) fn note_priority(service: &mut Service, before: i32, level: u32) {
    if level >= HEIR_LEVEL && priority::needs_permission(before, priority::of_service(service)) {
        service.records.is_priority_permitted = true;
    }
}

/// Wakes a service that is being changed, if it is asleep. A deployment without tasks would succeed whatever it deploys.
pub(crate) fn wake(context: &mut Context<'_>, key: &ServiceKey) -> Result<(), Rejection> {
    if let Some(count) = context.state.autoscaling.wake(key) {
        context.service_mut(key)?.desired_count = count;
        record_event(context, key, &format!("(service {}) woke up for an update.", key.name));
    }
    Ok(())
}

pub(super) fn begin_deployment(
    service: &mut Service,
    new: &NewDeployment,
    now: berth_types::core::time::Timestamp,
) {
    service.take_trace();
    for deployment in &mut service.deployments {
        deployment.status = DeploymentStatus::Active;
        deployment.updated_at = now;
    }
    service.task_definition = new.task_definition.clone();
    service.deployments.insert(0, Deployment::new(new.id, new.task_definition.clone(), now));
    if let Some(record) = &new.record {
        service.begin_record(record, now);
    }
    service.begin_trial(now);
}

pub(crate) fn delete(context: &mut Context<'_>, key: &ServiceKey) -> Reply {
    let now = context.now;
    let service = context.service_mut(key)?;
    if service.status != ServiceStatus::Active {
        return UNCHANGED;
    }

    service.status = ServiceStatus::Draining;
    service.take_trace();
    if let Some(record) = service.records.current_mut() {
        record.end(ServiceDeploymentStatus::Stopped, "The service was deleted.", now);
    }
    service.generation += 1;
    service.desired_count = 0;
    service.steady = false;
    context.state.autoscaling.lifetimes.remove(key);
    super::gateway::domain::remove_all(context.state, key);
    context.changed(Change::Service(key.clone()));
    APPLIED
}

pub(crate) fn advance(context: &mut Context<'_>, advance: &AdvanceService) -> Reply {
    let key = &advance.key;
    let now = context.now;
    let service = current(context, key, advance.generation)?;
    if advance.retire && service.status != ServiceStatus::Draining {
        return Err(Rejection::Malformed(format!(
            "{key} is {:?} and cannot become INACTIVE",
            service.status
        )));
    }

    for (id, rollout, reason) in &advance.rollouts {
        if let Some(deployment) = service.deployments.iter_mut().find(|deployment| deployment.id == *id) {
            deployment.rollout = *rollout;
            deployment.rollout_reason.clone_from(reason);
            deployment.updated_at = now;
        }
    }
    let ends = |deployment: &Deployment| {
        deployment.status != DeploymentStatus::Primary && advance.ended.contains(&deployment.id)
    };
    service.deployments.retain(|deployment| !ends(deployment));

    service.steady = advance.steady;
    service.desired_count = advance.desired_count.unwrap_or(service.desired_count);
    if advance.steady {
        service.refused = None;
    }
    if advance.ends_trace() {
        service.take_trace();
    }

    super::rollout::advance(context, key, &advance.steps);
    let service = context.service_mut(key)?;
    if advance.retire {
        service.status = ServiceStatus::Inactive;
        service.deployments.clear();
        service.task_sets.clear();
        context.ended(EndedResource::Service(key.clone()));
    }
    super::gateway::remove_unused_routes(context, key);

    for event in &advance.events {
        record_action(context, key, event.message(), event.action());
    }
    context.changed(Change::Service(key.clone()));
    APPLIED
}

pub(crate) fn record_placement_failure(context: &mut Context<'_>, record: &RecordPlacementFailure) -> Reply {
    let now = context.now;
    let service = current(context, &record.key, record.generation)?;
    if service.refused == record.refused {
        return UNCHANGED;
    }
    service.refused.clone_from(&record.refused);
    if let Some(trace) = service.deployments.first_mut().and_then(|primary| primary.trace.as_mut()) {
        trace.waiting_since = record.refused.as_ref().map(|_| trace.waiting_since.unwrap_or(now));
    }
    context.changed(Change::Service(record.key.clone()));
    APPLIED
}

pub(crate) fn record_availability(context: &mut Context<'_>, record: &RecordAvailability) -> Reply {
    let service = current(context, &record.key, record.generation)?;
    if service.availability != record.before {
        return UNCHANGED;
    }
    service.availability.clone_from(&record.after);
    if let Some(event) = &record.event {
        record_action(context, &record.key, event.message(), event.action());
    }
    context.changed(Change::Service(record.key.clone()));
    APPLIED
}

/// Adds an event to a service, unless it repeats the newest one.
pub(crate) fn record_event(context: &mut Context<'_>, key: &ServiceKey, message: &str) {
    record_action(context, key, message, None);
}

fn record_action(context: &mut Context<'_>, key: &ServiceKey, message: &str, action: Option<ServiceAction>) {
    let state_revision = context.revision;
    let now = context.now;
    let Ok(service) = context.service_mut(key) else { return };
    if service.events.back().is_some_and(|event| event.message == message) {
        return;
    }

    // An event's id is the index of its log entry, and its place among that entry's events.
    let place = match service.events.back().map(|event| event.id) {
        Some((index, place)) if index == state_revision => place + 1,
        _ => 0,
    };
    let event =
        ServiceEvent { id: (state_revision, place), created_at: now, message: message.to_owned(), action };
    service.events.push_back(event);
    while service.events.len() > EVENTS_PER_SERVICE {
        service.events.pop_front();
    }
    context.record_event(&key.cluster, Some(key), "service", key.name.to_string(), message.to_owned());
}

/// Returns the service if it still has the generation `seen` that the proposer read. Otherwise the command is rejected
/// as stale.
pub(crate) fn current<'a>(
    context: &'a mut Context<'_>,
    key: &ServiceKey,
    seen: Generation,
) -> Result<&'a mut Service, Rejection> {
    let service = context.service_mut(key)?;
    if service.generation == seen {
        Ok(service)
    } else {
        Err(Rejection::Stale { seen, current: service.generation })
    }
}

/// Rejects a transaction if the service has changed since it began. `seen` is 0 if there was no active service.
pub(crate) fn require(context: &Context<'_>, key: &ServiceKey, seen: Generation) -> Reply {
    let active = context.state.service(key).filter(|service| service.status == ServiceStatus::Active);
    let current = active.map_or(0, |service| service.generation);
    if current == seen { UNCHANGED } else { Err(Rejection::Stale { seen, current }) }
}

/// Rejects a planner's command if the service's generation has changed since the plan was made.
pub(super) fn check_current(
    context: &mut Context<'_>,
    service: Option<&(ServiceKey, Generation)>,
) -> Result<(), Rejection> {
    if let Some((key, seen)) = service {
        current(context, key, *seen)?;
    }
    Ok(())
}
