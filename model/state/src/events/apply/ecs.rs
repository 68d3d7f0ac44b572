//! Derives ECS events by comparing the state before and after each command.
//!
//! ECS commands know nothing of events. While no rule could match, nothing is copied or compared.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_types::core::id::{InstanceId, ServiceKey, TaskId};
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::service::{Deployment, Service, ServiceAction, ServiceEvent};
use berth_types::ecs::task::{ContainerStatus, Task};
use berth_types::events::inbox::{EventPayload, Kind};
use imbl::OrdMap;

use crate::apply::Context;
use crate::change::Change;
use crate::state::State;

/// A copy of the ECS tables from before a command. A table is copied only if a rule could match its events.
pub(crate) struct EcsSnapshot {
    tasks: Option<OrdMap<TaskId, Arc<Task>>>,
    instances: Option<OrdMap<InstanceId, Arc<ContainerInstance>>>,
    services: Option<OrdMap<ServiceKey, Arc<Service>>>,
}

// === impl EcsSnapshot ===

impl EcsSnapshot {
    pub(crate) fn of(state: &State) -> Option<Self> {
        let wants = |kind| state.events.wants(kind);
        (state.events.subscribed != 0).then(|| Self {
            tasks: wants(Kind::Task).then(|| state.tasks.clone()),
            instances: wants(Kind::Instance).then(|| state.instances.clone()),
            services: (wants(Kind::Deployment) || wants(Kind::Action)).then(|| state.services.clone()),
        })
    }

    /// Compares the current state with this copy from before the last command, and records the events that the command
    /// caused.
    pub(crate) fn emit(self, context: &mut Context<'_>) {
        let state = &*context.state;
        let (mut tasks, mut instances, mut services) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let mut facts = Vec::new();
        for change in &context.changes {
            if let (Change::Task { id, .. }, Some(before)) = (change, &self.tasks)
                && let Some(after) = state.task(*id).filter(|_| tasks.insert(id))
                && before.get(id).is_none_or(|before| progress(before) != progress(after))
            {
                facts.push((Kind::Task, EventPayload::Task(Arc::clone(after))));
            } else if let (Change::Instance { id, .. }, Some(before)) = (change, &self.instances)
                && let Some(after) = state.instance(*id).filter(|_| instances.insert(id))
                && let Some(name) = before.get(id).map_or(Some("REGISTERED"), |it| instance_event(it, after))
            {
                facts.push((
                    Kind::Instance,
                    EventPayload::Instance { instance: Arc::clone(after), name: name.to_owned() },
                ));
            } else if let (Change::Service(key), Some(before)) = (change, &self.services)
                && let Some(after) = state.service(key).filter(|_| services.insert(key))
            {
                let known = before.get(key).map_or(&[][..], |before| &before.deployments);
                facts.extend(deployments(known, after).map(|fact| (Kind::Deployment, fact)));
                let new = after.events.iter().rev().take_while(|event| event.id.0 == context.revision);
                facts.extend(new.filter_map(|event| action(after, event)).map(|fact| (Kind::Action, fact)));
            }
        }
        for (kind, fact) in facts {
            context.state.events.emit(kind, context.revision, context.now, || fact);
        }
    }
}

/// Returns the task properties whose change causes a task state change event.
fn progress(task: &Task) -> impl PartialEq {
    let count = |status| task.observed.containers.iter().filter(|it| it.last_status == status).count();
    (
        task.shown_status(),
        task.shown_desired(),
        count(ContainerStatus::Running),
        count(ContainerStatus::Stopped),
    )
}

fn instance_event(before: &ContainerInstance, after: &ContainerInstance) -> Option<&'static str> {
    let is_impaired = |it: &ContainerInstance| it.health.is_impaired();
    Some(if before.status != after.status {
        match after.status {
            InstanceStatus::Active => "ACTIVATED",
            InstanceStatus::Draining => "DRAINING",
            InstanceStatus::Inactive => "DEREGISTERED",
        }
    } else if before.connected && !after.connected {
        if after.boot.is_rebooting_as_planned() { "REBOOTING" } else { "LOST" }
    } else if before.has_agent() != after.has_agent() {
        if after.has_agent() { "RECONNECTED" } else { "AGENT_STOPPED" }
    } else if is_impaired(before) != is_impaired(after) {
        if is_impaired(after) { "IMPAIRED" } else { "RECOVERED" }
    } else if (&before.capacity, &before.attributes, &before.custom_attributes)
        != (&after.capacity, &after.attributes, &after.custom_attributes)
    {
        "UPDATED"
    } else {
        return None;
    })
}

fn deployments<'a>(known: &'a [Deployment], service: &'a Service) -> impl Iterator<Item = EventPayload> {
    let is_new =
        move |it: &&Deployment| !known.iter().any(|old| (old.id, old.rollout) == (it.id, it.rollout));
    // Emit the oldest deployment first, so that a failure comes before the rollback that it causes.
    service.deployments.iter().rev().filter(is_new).map(|it| EventPayload::Deployment {
        service: service.key.clone(),
        id: it.id,
        rollout: it.rollout,
        reason: it.rollout_reason.clone(),
    })
}

fn action(service: &Service, event: &ServiceEvent) -> Option<EventPayload> {
    let action = event.action.or_else(|| ServiceAction::of_old_text(&event.message))?;
    let reason = match action {
        ServiceAction::SteadyState => None,
        ServiceAction::TaskStartImpaired => {
            service.primary().and_then(|it| it.trouble.last_failure.as_ref()).map(|it| it.reason.clone())
        }
        ServiceAction::TaskPlacementFailure => Some(event.message.clone()),
        ServiceAction::Down
        | ServiceAction::Recovered
        | ServiceAction::OutageClosed
        | ServiceAction::Degraded => event.message.split_once(". ").map(|(_, reason)| reason.to_owned()),
    };
    Some(EventPayload::Action { service: service.key.clone(), name: action.as_str().to_owned(), reason })
}
