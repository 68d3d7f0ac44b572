//! Rejects a request that would give a volume an undeclared second writer.

use berth_state::state::State;
use berth_state::volume::view;
use berth_state::volume::view::writers::{self, LABEL, Writer};
use berth_types::core::error::ApiError;
use berth_types::core::id::ClusterName;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::volume::Claim;

/// Checks the volumes that `service` begins to write to with `definition`. Services that already share a volume can still
/// be deployed.
pub(crate) fn check(
    service: &Service,
    at_most_one: bool,
    definition: &TaskDefinition,
    view: &State,
) -> Result<(), ApiError> {
    let deployed = view.service(&service.key).filter(|it| it.status == ServiceStatus::Active);
    let before = deployed.map(|it| view::claims_of(view, it)).unwrap_or_default();
    let own = Writer { service, definition: Some(definition), at_most_one };
    let added =
        definition.facts.volumes.iter().filter(|it| it.is_writable && !writers::writes(&before, &it.name));
    for Claim { name, .. } in added {
        let Some(rival) = writers::of(view, &service.key.cluster, name).find(|it| !own.may_share_with(*it))
        else {
            continue;
        };
        let (service, other) = (&service.key.name, &rival.service.key.name);
        let rule = if at_most_one || rival.at_most_one {
            "The volume of a service with atMostOne has only one writer.".to_owned()
        } else {
            format!(
                "If they can share its files, give a container of either the label {LABEL}={other},{service}."
            )
        };
        return Err(ApiError::invalid(format!(
            "Service {service} cannot write to volume {name}, because service {other} does. Delete service {other} first, \
             or mount the volume read-only. {rule}"
        )));
    }
    Ok(())
}

/// Checks that a standalone task does not write beside the running task of a service with `atMostOne`.
pub(crate) fn check_task(
    cluster: &ClusterName,
    definition: &TaskDefinition,
    view: &State,
) -> Result<(), ApiError> {
    let written = definition.facts.volumes.iter().filter(|claim| claim.is_writable);
    for volume in written.filter_map(|claim| view.volume(cluster, &claim.name)) {
        let running = view::users(view, volume).filter(|(_, claim)| claim.is_writable);
        let mut services = running.filter_map(|(task, _)| view.service(&task.service()?));
        if let Some(other) = services.find(|it| !Writer::deployed(view, it).admits_task(definition, volume)) {
            let (name, other, family) = (&volume.name, &other.key.name, &definition.key.family);
            return Err(ApiError::invalid(format!(
                "The task cannot write to volume {name} while service {other} does, because that service has atMostOne. Use \
                 exec, stop the service, or mount the volume read-only. If they can share its files, give a container of \
                 either the label {LABEL}={other},{family}."
            )));
        }
    }
    Ok(())
}
