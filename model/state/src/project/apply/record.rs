//! Records what a release finds running, and what it leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_types::core::id::{DeploymentId, ServiceKey};
use berth_types::core::time::Timestamp;
use berth_types::project::{Key, Record, Release, Start};

use crate::project::view::{running, snapshot};
use crate::state::State;

pub(super) fn start(release: &mut Release, start: &Start, key: &Key, state: &State, now: Timestamp) {
    if release.record.is_some() {
        return;
    }
    let found = snapshot(state, key, &start.services, running::proven);
    for (name, service) in &found {
        release.definitions.entry(name.clone()).or_insert_with(|| service.task_definition.clone());
    }
    release.differences.clone_from(&start.differences);
    if let Some(content) = &start.content {
        release.content.clone_from(content);
    }
    release.record = Some(Box::new(Record {
        began_at: now,
        steps: start.steps.clone(),
        removes: start.removes,
        fragile: start.fragile.clone(),
        replaced_secrets: start.replaced_secrets.clone(),
        found,
        left: Default::default(),
    }));
}

pub(super) fn end(release: &mut Release, key: &Key, state: &State) {
    let Some(record) = &mut release.record else { return };
    let names: BTreeSet<String> = record.found.keys().chain(release.deployed.keys()).cloned().collect();
    record.left = snapshot(state, key, &names, running::intended);
}

/// Corrects the releases that have left a version which has now been rolled back, so that no rollback deploys it again.
pub(crate) fn note_return(state: &mut State, service: &ServiceKey, failed: DeploymentId) {
    let name = service.name.as_str();
    let has_left_it = |release: &Release| {
        let left = release.record.as_ref().and_then(|record| record.left.get(name));
        left.is_some_and(|left| left.deployment == failed)
    };
    let first = Key { cluster: service.cluster.clone(), name: String::new() };
    let mut projects = state.projects.range(first..).take_while(|(key, _)| key.cluster == service.cluster);
    let Some((key, _)) =
        projects.find(|(_, project)| project.releases.iter().any(|release| has_left_it(release)))
    else {
        return;
    };
    let key = key.clone();
    let corrected = snapshot(state, &key, &[name.to_owned()].into(), running::intended);
    let Some(project) = state.projects.get_mut(&key) else { return };
    for release in Arc::make_mut(project).releases.iter_mut().filter(|release| has_left_it(release)) {
        if let Some(record) = &mut Arc::make_mut(release).record {
            record.left.extend(corrected.clone());
        }
    }
}
