//! Finds the task definitions and archives from which tasks can still start.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::archive::named_by;
use berth_types::core::id::TaskDefinitionKey;
use berth_types::ecs::task_definition::TaskDefinitionStatus;

use crate::ecr::view::targets;
use crate::state::State;

/// Returns the revisions that something runs, will run or can roll back to, and the newest active one of each family.
pub fn needed_definitions(region: &State) -> BTreeSet<&TaskDefinitionKey> {
    let mut needed = region.definitions_in_use();
    for service in region.services() {
        needed.extend(service.task_sets.iter().map(|set| &set.deployment.task_definition));
        needed.extend(service.records.revisions.values().map(|revision| &revision.task_definition));
    }
    for project in region.projects.values() {
        needed.extend(project.restorable().flat_map(|release| release.definitions.values()));
        let recorded = project.releases.iter().flat_map(|release| release.recorded());
        needed.extend(recorded.map(|(_, running)| &running.task_definition));
    }
    needed.extend(targets::definitions(region).into_iter().map(|(key, _)| key));
    let active = region.task_definitions().filter(|it| it.status == TaskDefinitionStatus::Active);
    let newest: BTreeMap<_, _> = active.map(|it| (&it.key.family, &it.key)).collect();
    needed.extend(newest.into_values());
    needed
}

/// Returns the secrets of the archives that an active or needed revision names.
pub(super) fn startable(region: &State) -> BTreeSet<&str> {
    let needed = needed_definitions(region);
    let definitions = region
        .task_definitions()
        .filter(|it| it.status == TaskDefinitionStatus::Active || needed.contains(&it.key));
    definitions.flat_map(|it| named_by(&it.definition)).map(|archive| archive.secret_id()).collect()
}
