//! Refuses a release in which a service would start on empty storage where it has data, or beside a service that has left the
//! files. That is what a renamed database would do.
//!
//! The model rejects both too, but only once the release is stored. A rollback to a release with both writers would then
//! declare that they share the volume.

use std::collections::{BTreeMap, BTreeSet};

use berth_client::Failure;
use berth_client::deploy::Resource;
use berth_client::deploy::storage::WRITERS_LABEL;
use berth_proto::admin::v1::ProjectService;

use super::{Changes, Layout};
use crate::desired::{Desired, Requested as _};
use crate::observe::Observed;

/// Also records in `changes` who writes to each volume afterwards.
pub(super) fn check(changes: &mut Changes, desired: &Desired, observed: &Observed) -> Result<(), Failure> {
    let mut orphans: BTreeMap<String, Vec<&String>> = BTreeMap::new();
    for name in &changes.untouched {
        let is_in_files =
            desired.content.other_services.contains(name) || *name == desired.options.one_off_service;
        for volume in running_layout(observed, name).written() {
            if is_in_files {
                changes.writers.entry(volume).or_default().insert(name.clone());
            } else {
                orphans.entry(volume).or_default().push(name);
            }
        }
    }
    for service in &desired.content.services {
        let name = service.name();
        let layout = changes.layout(name);
        let written = layout.written();
        for volume in &written {
            changes.writers.entry(volume.clone()).or_default().insert(name.to_owned());
        }
        if !changes.changes(Resource::Service, name) {
            continue;
        }
        let written_now: BTreeSet<String> = running_layout(observed, name).written();
        for volume in written.difference(&written_now) {
            let mut rivals = orphans.get(volume).into_iter().flatten();
            if let Some(orphan) =
                rivals.find(|orphan| !is_declared(desired, observed, (service, &layout), orphan))
            {
                return Err(second_writer(name, volume, orphan));
            }
        }
        changes.notes.extend(observed.storage.check(name, &layout.mounts())?);
    }
    Ok(())
}

fn running_layout(observed: &Observed, service: &str) -> Layout {
    let definition =
        observed.storage.definitions.get(service).filter(|_| observed.services.contains_key(service));
    definition.map(Layout::of).unwrap_or_default()
}

/// Several manifests may have one name, and their services may declare that they share a volume.
fn is_declared(
    desired: &Desired,
    observed: &Observed,
    (service, layout): (&ProjectService, &Layout),
    orphan: &str,
) -> bool {
    let theirs = running_layout(observed, orphan);
    let containers = layout.containers.iter().chain(theirs.containers.iter());
    let mut labels = containers.filter_map(|container| container.docker_labels.get(WRITERS_LABEL));
    let lists_both = |label: &String| {
        [service.name(), orphan].iter().all(|name| label.split([',', ' ']).any(|listed| listed == *name))
    };
    let mut fellows = service.request().fellow_writers.iter().flat_map(|list| &list.items);
    desired.compose_project().is_none() && (fellows.any(|fellow| fellow == orphan) || labels.any(lists_both))
}

fn second_writer(service: &str, volume: &str, orphan: &str) -> Failure {
    Failure::rejected(format!(
        "service {service} would write to volume {volume} beside service {orphan}, which is no longer in the file"
    ))
    .hint(format!(
        "`berth compose up --remove-orphans` or `berth apply --prune` deletes {orphan} first, and keeps the data"
    ))
}
