//! Purges finished resources from the state. A resource that is active again by the time the command is applied is
//! skipped.

use berth_types::ecs::cluster::ClusterStatus;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::service::ServiceStatus;
use berth_types::ecs::task_definition::TaskDefinitionStatus;

use crate::apply::{APPLIED, Context};
use crate::change::Change;
use crate::command::{Forget, Reply};
use crate::state::EndedResource;

pub(crate) fn purge(context: &mut Context<'_>, forget: &Forget) -> Reply {
    for id in &forget.tasks {
        if let Some(task) = context.state.task(*id).filter(|task| task.is_stopped()).cloned() {
            context.state.remove_task(*id);
            context.task_changed(&task);
        }
        purge_ended(context, EndedResource::Task(*id), context.state.task(*id).is_none());
    }

    for key in &forget.services {
        if context.state.service(key).is_some_and(|service| service.status == ServiceStatus::Inactive) {
            context.state.remove_service(key);
            context.state.autoscaling.remove_service(key);
            context.changed(Change::Service(key.clone()));
        }
        purge_ended(context, EndedResource::Service(key.clone()), context.state.service(key).is_none());
    }

    for id in &forget.instances {
        if let Some(instance) = context.state.instance(*id).cloned()
            && instance.status == InstanceStatus::Inactive
            && context.state.tasks_on(*id).next().is_none()
        {
            context.state.remove_instance(*id);
            context.instance_changed(*id, instance.cluster.clone(), false);
        }
        purge_ended(context, EndedResource::Instance(*id), context.state.instance(*id).is_none());
    }

    purge_definitions(context, forget);
    for name in &forget.clusters {
        if context.state.cluster(name).is_some_and(|cluster| cluster.status == ClusterStatus::Inactive) {
            context.state.clusters.remove(name);
            context.changed(Change::Cluster(name.clone()));
        }
        purge_ended(context, EndedResource::Cluster(name.clone()), context.state.cluster(name).is_none());
    }
    crate::secretsmanager::apply::purge(context, &forget.secrets);
    APPLIED
}

fn purge_ended(context: &mut Context<'_>, what: EndedResource, gone: bool) {
    if gone {
        context.state.ended_at.remove(&what);
    }
}

fn purge_definitions(context: &mut Context<'_>, forget: &Forget) {
    if forget.task_definitions.is_empty() {
        return;
    }
    let in_use: Vec<_> = context.state.definitions_in_use().into_iter().cloned().collect();
    for key in &forget.task_definitions {
        let deletable = context
            .state
            .task_definition(key)
            .is_some_and(|definition| definition.status == TaskDefinitionStatus::DeleteInProgress);
        if deletable && !in_use.contains(key) {
            context.state.task_definitions.remove(key);
            context.changed(Change::TaskDefinition(key.clone()));
        }
    }
}
