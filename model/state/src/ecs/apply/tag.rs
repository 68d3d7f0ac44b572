//! Applies changes to the tags of existing resources, and to account settings.

use std::sync::Arc;

use berth_types::core::error::ApiError;
use berth_types::core::tag::{TAGS_PER_RESOURCE, Tag, parse_stored, render};
use berth_types::core::wire::Wire;
use berth_types::ecs::command::{AccountSetting, Taggable, Tagging};
use berth_types::ecs::service::TRANSACTION_LEVEL;

use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};

pub(crate) fn tag(context: &mut Context<'_>, tagging: &Tagging) -> Reply {
    let state = &mut *context.state;
    let change = match &tagging.resource {
        Taggable::Cluster(name) => {
            let cluster = state.clusters.get_mut(name).ok_or_else(|| gone("cluster", name))?;
            let mut spec = cluster.spec.to_owned_message();
            spec.tags = render(&merged(&parse_stored(&spec.tags), tagging)?);
            cluster.spec = Wire::new(spec);
            Some(Change::Cluster(name.clone()))
        }
        Taggable::Service(key) => {
            let service = state.services.get_mut(key).ok_or_else(|| gone("service", key))?;
            let mut spec = service.spec.to_owned_message();
            spec.tags = render(&merged(&parse_stored(&spec.tags), tagging)?);
            let service = Arc::make_mut(service);
            let before = berth_types::ecs::priority::of_service(service);
            service.spec = Wire::new(spec);
            super::service::note_priority(service, before, context.shared.level);
            // The new generation rejects an update that was validated earlier, which would bring back the old tags.
            service.generation += u64::from(context.shared.level >= TRANSACTION_LEVEL);
            Some(Change::Service(key.clone()))
        }
        Taggable::TaskDefinition(key) => {
            let definition = state.task_definitions.get_mut(key);
            let definition = definition.ok_or_else(|| gone("task definition", key))?;
            let tags = merged(&definition.tags, tagging)?;
            Arc::make_mut(definition).tags = tags;
            Some(Change::TaskDefinition(key.clone()))
        }
        Taggable::Task(id) => {
            let task = state.tasks.get_mut(id).ok_or_else(|| gone("task", id))?;
            let tags = merged(&task.tags, tagging)?;
            Arc::make_mut(task).tags = tags;
            Some(Change::Task { id: *id, instance: task.instance, service: task.service() })
        }
        Taggable::Instance(id) => {
            let instance = state.instances.get_mut(id).ok_or_else(|| gone("container instance", id))?;
            let mut spec = instance.spec.to_owned_message();
            spec.tags = render(&merged(&parse_stored(&spec.tags), tagging)?);
            Arc::make_mut(instance).spec = Wire::new(spec);
            Some(Change::Instance { id: *id, cluster: instance.cluster.clone(), offers_more: false })
        }
        Taggable::CapacityProvider(name) => {
            let provider = state.capacity_providers.get_mut(name);
            let provider = provider.ok_or_else(|| gone("capacity provider", name))?;
            let mut spec = provider.spec.to_owned_message();
            spec.tags = render(&merged(&parse_stored(&spec.tags), tagging)?);
            provider.spec = Wire::new(spec);
            None
        }
        Taggable::Gateway(name) => {
            let gateway = state.gateways.gateways.get_mut(name).ok_or_else(|| gone("gateway", name))?;
            let mut spec = gateway.spec.to_owned_message();
            spec.tags = render(&merged(&parse_stored(&spec.tags), tagging)?);
            Arc::make_mut(gateway).spec = Wire::new(spec);
            None
        }
    };

    if let Some(change) = change {
        context.changed(change);
    }
    APPLIED
}

pub(crate) fn put_account_setting(context: &mut Context<'_>, setting: &AccountSetting) -> Reply {
    let key = (setting.principal.clone().unwrap_or_default(), setting.name.clone());
    let settings = &mut context.state.account_settings;
    let before = match &setting.value {
        Some(value) => settings.insert(key, value.clone()),
        None => settings.remove(&key),
    };
    if before == setting.value { UNCHANGED } else { APPLIED }
}

/// Returns the tags after the change. A tag whose value is replaced keeps its position.
fn merged(tags: &[Tag], tagging: &Tagging) -> Result<Vec<Tag>, Rejection> {
    let mut merged: Vec<Tag> = tags.to_vec();
    merged.retain(|tag| !tagging.remove.contains(&tag.key));
    for tag in &tagging.put {
        match merged.iter_mut().find(|known| known.key == tag.key) {
            Some(known) => known.value.clone_from(&tag.value),
            None => merged.push(tag.clone()),
        }
    }
    if merged.len() > TAGS_PER_RESOURCE {
        return Err(ApiError::client("Tag Limit Exceeded.").into());
    }
    Ok(merged)
}
