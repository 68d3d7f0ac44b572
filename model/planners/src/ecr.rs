//! Garbage collection of the registry. It removes images expired by a lifecycle policy, deleted images that are not in
//! use, and layers without references. The blob store then deletes the blobs that the state does not refer to.

use std::time::Duration;

use berth_state::ecr::view::{Usage, expiring};
use berth_state::state::State;
use berth_types::core::digest::Digest;
use berth_types::core::time::Timestamp;
use berth_types::ecr::lifecycle::Policy;
use berth_types::ecr::limits::REMOVALS;
use berth_types::ecr::{Command, Repository};

/// Returns the commands that remove a repository's garbage. `grace` is the longest time that a push may take.
pub fn collect(repository: &Repository, region: &State, now: Timestamp, grace: Duration) -> Vec<Command> {
    let (name, settled) = (|| repository.name.clone(), now.minus(grace));
    let mut commands = Vec::new();
    let images = images(repository, region, settled, now);
    if !images.is_empty() {
        commands.push(Command::ExpireImages { repository: name(), images });
    }
    let unused =
        repository.layers.iter().filter(|(_, layer)| layer.references == 0 && layer.used_at <= settled);
    let digests: Vec<Digest> = unused.map(|(digest, _)| digest.clone()).take(REMOVALS).collect();
    if !digests.is_empty() {
        commands.push(Command::RemoveLayers { repository: name(), digests, unused_since: Some(settled) });
    }
    commands
}

/// Returns the command that removes the layers of deleted images before their grace period ends, for a full blob store.
/// The layers of a push in progress stay.
pub fn reclaim(repository: &Repository) -> Option<Command> {
    let released = || repository.layers.iter().filter(|(_, layer)| layer.is_released).take(REMOVALS);
    // A push that asks for one of these layers before the command is applied gives it a later time.
    let unused_since = Some(released().map(|(_, layer)| layer.used_at).max()?);
    let digests = released().map(|(digest, _)| digest.clone()).collect();
    Some(Command::RemoveLayers { repository: repository.name.clone(), digests, unused_since })
}

fn images(
    repository: &Repository,
    region: &State,
    settled: Timestamp,
    now: Timestamp,
) -> Vec<(Digest, Vec<String>)> {
    let policy = repository.lifecycle.as_deref().and_then(|text| Policy::parse(text).ok());
    let expired = policy.map(|policy| expiring(repository, &policy, settled, now)).unwrap_or_default();
    let mut candidates = repository
        .images
        .iter()
        .filter(|(digest, image)| image.is_deleted || expired.contains_key(digest))
        .peekable();
    if candidates.peek().is_none() {
        return Vec::new();
    }
    let (usage, indexed) = (Usage::of(repository, region), repository.indexed());
    let mut entries = 0;
    let unused = candidates.filter(|(digest, _)| !usage.needs(digest) && !indexed.contains(digest));
    let batch = unused.take_while(|(_, image)| {
        let has_room = entries < REMOVALS;
        entries += 1 + image.tags.len();
        has_room
    });
    batch.map(|(digest, image)| (digest.clone(), image.tags.clone())).collect()
}
