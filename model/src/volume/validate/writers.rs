//! Rejects a second writer for the volume of a service with `atMostOne`. Such a service is typically a database, which a
//! second server on the same files would corrupt.

use crate::core::error::ApiError;
use crate::core::id::ServiceKey;
use crate::ecs::service::ServiceStatus;
use crate::ecs::task_definition::TaskDefinition;
use crate::state::State;
use crate::volume::{Claim, view};

/// Checks the volumes that the service `key` begins to write to with `definition`. Services that already share a volume
/// can still be deployed.
pub(crate) fn check(
    key: &ServiceKey,
    at_most_one: bool,
    definition: &TaskDefinition,
    view: &State,
) -> Result<(), ApiError> {
    let writes = |claims: &[Claim], name: &str| claims.iter().any(|it| it.is_writable && it.name == name);
    let service = view.service(key).filter(|service| service.status == ServiceStatus::Active);
    let before = service.map(|service| view::claims_of(view, service)).unwrap_or_default();
    let added = definition.facts.volumes.iter().filter(|it| it.is_writable && !writes(&before, &it.name));
    for Claim { name, .. } in added {
        let rival = view::services(view, &key.cluster)
            .find(|(other, claims)| (at_most_one || other.settings.at_most_one) && writes(claims, name));
        if let Some((other, _)) = rival {
            let (service, other) = (&key.name, &other.key.name);
            return Err(ApiError::invalid(format!(
                "Service {service} cannot write to volume {name}, because service {other} does, and the volume of a service \
                 with atMostOne has only one writer. Delete service {other} first, or mount the volume read-only."
            )));
        }
    }
    Ok(())
}
