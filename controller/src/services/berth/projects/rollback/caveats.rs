//! What a rollback tells the user, because it may not be what they expect.

use berth_state::project::view::active;
use berth_types::project::{Deployed, Release, Running, Status};

use super::super::record::Opened;

pub(super) fn of_release(opened: &Opened<'_>, target: &Release) -> Vec<String> {
    let number = target.number;
    let mut notes = Vec::new();
    if target.record.is_none() && target.stacks.is_empty() {
        notes.push(format!(
            "Release {number} has no record of what ran. Its own task definitions return, and changes by hand from that time are unknown."
        ));
    }
    let next = opened.project.release(number + 1).and_then(|next| next.rollback.as_ref());
    if next.is_some_and(|rollback| rollback.to < number) {
        notes.push(format!(
            "Release {number} was itself rolled back by release {}. To go further back, name a release from the history.",
            number + 1
        ));
    }
    notes
}

pub(super) fn of_service(opened: &Opened<'_>, target: &Release, name: &str, then: &Running) -> Vec<String> {
    let mut notes = Vec::new();
    let next = opened.project.release(target.number + 1).filter(|_| target.record.is_some());
    let found = next.and_then(|next| next.record.as_ref()?.found.get(name));
    let is_of_release = |found: &&Running| {
        let mut deployed = opened.project.releases.iter().filter_map(|release| release.deployed.get(name));
        deployed.any(|deployed| deployed.task_definition == found.task_definition)
    };
    if let Some(found) =
        found.filter(|found| found.task_definition != then.task_definition && !is_of_release(found))
    {
        notes.push(format!(
            "Service {name} was changed by hand after release {}, and the rollback leaves that out. `berth service update {name} -t {}` returns to it.",
            target.number, found.task_definition
        ));
    }
    if let Some(own) = replaced_by_hand(target, name, then) {
        notes.push(format!(
            "Service {name} was changed by hand during release {}, and the rollback includes that. `berth service update {name} -t {}` deploys the release's own version.",
            target.number, own.task_definition
        ));
    }
    notes.extend(unknown_image(opened, name, then).map(|image| {
        format!("The digest of {image} is unknown, because it came from no registry. If that tag has moved, {name} keeps the newer image.")
    }));
    notes
}

/// Returns the version that a release gave a service, if somebody replaced it before the release ended.
fn replaced_by_hand<'a>(target: &'a Release, name: &str, then: &Running) -> Option<&'a Deployed> {
    let own = target.deployed.get(name).filter(|own| own.task_definition != then.task_definition)?;
    let found = target.record.as_ref()?.found.get(name);
    // A version that fails gives way to its predecessor without anybody's help.
    let has_returned = found.is_some_and(|found| found.task_definition == then.task_definition);
    let may_have_failed = target.has(Status::Failed) || (has_returned && !target.has(Status::Succeeded));
    (!may_have_failed).then_some(own)
}

/// Returns an image that a service has been deployed with again since, under a tag whose digest no host has reported.
fn unknown_image<'a>(opened: &'a Opened<'_>, name: &str, then: &Running) -> Option<&'a str> {
    let service = active(opened.view, &opened.key, name)?;
    service.primary().filter(|primary| primary.id != then.deployment)?;
    let containers =
        |key| opened.view.task_definition(key).map(|stored| &stored.definition.container_definitions);
    let current = containers(&service.task_definition)?;
    let unknown = containers(&then.task_definition)?.iter().find(|container| {
        !container.image().contains('@')
            && !then.images.contains_key(container.name())
            && current.iter().any(|now| now.image == container.image)
    });
    Some(unknown?.image())
}
