//! Persistent volumes of which a task mounts only a part.

use berth_proto::ecs::v1 as pb;
use berth_state::volume::view;
use berth_types::volume::{Claim, Source};

/// Adds a claim for each labelled host path that no container mounts, but that contains a path which one does. The task
/// then runs on that volume's host, and its operations stop the task.
pub(crate) fn claim_enclosing(definition: &pb::TaskDefinition, claims: &mut Vec<Claim>) {
    for volume in &definition.volumes {
        let key = format!("berth.volume.{}", volume.name());
        let name = definition.container_definitions.iter().find_map(|one| one.docker_labels.get(&key));
        let Some((name, source)) = name.zip(Source::of(volume)) else { continue };
        if claims.iter().any(|claim| claim.name == *name || claim.source == source) {
            continue;
        }
        let parts =
            definition.volumes.iter().filter_map(Source::of).filter(|part| view::encloses(&source, part));
        let part =
            parts.filter_map(|part| Claim::of(definition, name, &part)).max_by_key(|it| it.is_writable);
        claims.extend(part.map(|part| Claim { source, ..part }));
    }
}
