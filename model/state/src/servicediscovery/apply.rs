//! Applies the commands of Cloud Map.

use std::sync::Arc;

use berth_types::core::id::Generation;
use berth_types::servicediscovery::limits::OPERATIONS;
use berth_types::servicediscovery::{
    Change, CloudMapService, Command, Instance, Namespace, namespace_in_use, service_in_use,
};

use crate::apply::{APPLIED, Context, gone};
use crate::command::{Rejection, Reply};
use crate::servicediscovery::view::instances;

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    match &command.change {
        Change::PutNamespace(namespace) => put_namespace(context, namespace)?,
        Change::DeleteNamespace(id) => {
            if context.state.discovery.services_in(id).next().is_some() {
                return Err(namespace_in_use().into());
            }
            context.state.discovery.namespaces.remove(id).ok_or_else(|| gone("namespace", id))?;
        }
        Change::PutName(name) => put_service(context, name)?,
        Change::DeleteName(id) => {
            let name = context.state.discovery.name(id).ok_or_else(|| gone("name", id))?;
            // A Cloud Map service that an ECS service owns is deleted with its owner, even if it still has instances.
            if name.owner.is_none() && !instances::of(context.state, name).is_empty() {
                return Err(service_in_use().into());
            }
            if let Some(name) = context.state.discovery.names.remove(id) {
                context.state.index.remove_name(&name);
            }
        }
        Change::PutInstance { name, id, instance } => put_instance(context, name, id, instance)?,
        Change::DeleteInstance { name, id } => {
            let now = context.now;
            let name = service_mut(context, name)?;
            name.instances.remove(id).ok_or_else(|| gone("instance", id))?;
            name.instances_at = now;
        }
    }
    let operations = &mut context.state.discovery.operations;
    operations.extend(command.operation.iter().cloned().map(Arc::new));
    while operations.len() > OPERATIONS {
        operations.pop_front();
    }
    APPLIED
}

/// Creates or updates a namespace. Rejects the command as stale if its generation does not directly follow the stored
/// generation, or if another namespace has taken the name.
fn put_namespace(context: &mut Context<'_>, namespace: &Namespace) -> Result<(), Rejection> {
    let tables = &context.state.discovery;
    check(namespace.generation, tables.namespace(&namespace.id).map(|known| known.generation))?;
    let is_taken = |other: &Namespace| {
        let both_have_records = other.kind.has_records() == namespace.kind.has_records();
        other.id != namespace.id && other.name == namespace.name && both_have_records
    };
    if tables.namespaces().any(is_taken) {
        return Err(Rejection::Stale { seen: 0, current: 1 });
    }
    context.state.discovery.namespaces.insert(namespace.id.clone(), Arc::new(namespace.clone()));
    Ok(())
}

/// Creates or updates a Cloud Map service, and preserves its instances. Rejects stale generations and duplicate names,
/// as [`put_namespace`] does.
fn put_service(context: &mut Context<'_>, cloud_map_service: &CloudMapService) -> Result<(), Rejection> {
    let tables = &context.state.discovery;
    let known = tables.name(&cloud_map_service.id);
    check(cloud_map_service.generation, known.map(|known| known.generation))?;
    if tables.namespace(&cloud_map_service.namespace).is_none() {
        return Err(gone("namespace", &cloud_map_service.namespace));
    }
    let is_taken =
        |other: &CloudMapService| other.id != cloud_map_service.id && other.name == cloud_map_service.name;
    // Two Cloud Map services that were validated concurrently may have chosen the same virtual IP.
    let stands = |other: &CloudMapService| {
        other.id != cloud_map_service.id && other.endpoint == cloud_map_service.endpoint
    };
    let is_stood_for = cloud_map_service.endpoint.is_some() && tables.services().any(stands);
    if is_stood_for || tables.services_in(&cloud_map_service.namespace).any(is_taken) {
        return Err(Rejection::Stale { seen: 0, current: 1 });
    }
    let (instances, instances_at) =
        known.map(|known| (known.instances.clone(), known.instances_at)).unwrap_or_default();
    let next = CloudMapService { instances, instances_at, ..cloud_map_service.clone() };
    if let Some(old) = context.state.discovery.names.insert(cloud_map_service.id.clone(), Arc::new(next)) {
        context.state.index.remove_name(&old);
    }
    context.state.index.add_name(cloud_map_service);
    Ok(())
}

fn put_instance(
    context: &mut Context<'_>,
    name: &str,
    id: &str,
    instance: &Instance,
) -> Result<(), Rejection> {
    let now = context.now;
    let name = service_mut(context, name)?;
    let before = name.instances.insert(id.to_owned(), Arc::new(instance.clone()));
    // Update the time of the last instance change only if the instance is new or its attributes changed, not if only
    // its health changed.
    if before.is_none_or(|before| before.attributes != instance.attributes) {
        name.instances_at = now;
    }
    Ok(())
}

fn check(generation: Generation, known: Option<Generation>) -> Result<(), Rejection> {
    let current = known.unwrap_or(0);
    if generation == current + 1 {
        return Ok(());
    }
    Err(Rejection::Stale { seen: generation.saturating_sub(1), current })
}

fn service_mut<'a>(context: &'a mut Context<'_>, id: &str) -> Result<&'a mut CloudMapService, Rejection> {
    let name = context.state.discovery.names.get_mut(id);
    name.map(Arc::make_mut).ok_or_else(|| gone("name", id))
}
