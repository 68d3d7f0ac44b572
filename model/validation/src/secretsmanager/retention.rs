//! Keeps the versions of a secret that services name by id, because their tasks could not start without them.

use std::collections::BTreeSet;

use berth_state::state::State;
use berth_types::ecs::service::ServiceStatus;
use berth_types::secretsmanager::Secret;
use berth_types::secretsmanager::limits::SECRET_VERSIONS;

/// Returns the version that makes room for a new one, or `None` if the default choice is safe.
pub(super) fn evicted(secret: &Secret, view: &State) -> Option<String> {
    if secret.versions.len() < SECRET_VERSIONS {
        return None;
    }
    let named: BTreeSet<&str> = view
        .services()
        .filter(|service| service.status == ServiceStatus::Active)
        .flat_map(|service| {
            service.deployments.iter().chain(service.task_sets.iter().map(|set| &set.deployment))
        })
        .filter_map(|deployment| view.task_definition(&deployment.task_definition))
        .flat_map(|found| &found.definition.container_definitions)
        .flat_map(|container| &container.secrets)
        .filter_map(|reference| reference.value_from().rsplit(':').next())
        .collect();
    secret.versions.iter().find(|it| named.contains(it.id.as_str()))?;
    let unused = secret.versions.iter().find(|it| it.stages.is_empty() && !named.contains(it.id.as_str()));
    unused.map(|version| version.id.clone())
}
