//! Derives the desired state of a rollback from an earlier release.

use std::collections::{BTreeMap, BTreeSet};

use berth_release::Desired;
use berth_release::content::{self, Past};
use berth_state::project::view::{active, moved_images, touched_volumes, writes_to, written_volumes};
use berth_types::core::error::ApiError;
use berth_types::project::{Deployed, Release, Rollback};

use super::record::Opened;

/// Returns the desired state that brings back `target`, except for the writers of `held_volumes`.
pub(super) fn desired(
    opened: &Opened<'_>,
    target: &Release,
    held_volumes: &BTreeSet<String>,
) -> Result<Desired, ApiError> {
    let (view, mut past) = (opened.view, BTreeMap::new());
    for (name, definition) in &target.definitions {
        let service = active(view, &opened.key, name);
        let trouble = service.and_then(|it| it.primary()).map(|it| &it.trouble);
        past.insert(
            name.clone(),
            Past {
                task_definition: Some(view.scope().task_definition(definition)),
                moved_images: service.and_then(|it| moved_images(view, target, it)).unwrap_or_default(),
                has_completed: trouble.is_some_and(|it| it.completed_count > Some(0)),
            },
        );
    }
    Ok(content::for_rollback(&opened.key.name, opened.content(target)?, &past, held_volumes))
}

/// Returns the release that takes back `failed`, or why there is none.
pub(super) fn automatic(opened: &Opened<'_>, failed: &Release) -> Result<Release, String> {
    let (view, project) = (opened.view, &opened.project);
    if project.newest_number() != failed.number {
        return Err(format!("release {} follows it", project.newest_number()));
    }
    let target = *project.good().first().ok_or("the project has no earlier good release")?;
    let names =
        BTreeSet::from_iter(project.releases.iter().flat_map(|it| it.members().chain(it.definitions.keys())));
    let services = || names.iter().filter_map(|name| view.service(&opened.key.service(name)));
    let touched: BTreeSet<String> = services().flat_map(|it| touched_volumes(view, target, it)).collect();
    let writers =
        services().filter(|it| !written_volumes(view, it, &it.task_definition).is_disjoint(&touched));
    let held: BTreeSet<String> = writers.map(|it| it.key.name.to_string()).collect();
    let mut desired = desired(opened, target, &touched).map_err(|error| error.to_string())?;
    if desired.content.express.is_some() {
        if !held.is_empty() {
            return Err(held_reason(&held));
        }
        let own = opened.content(failed).map_err(|error| error.to_string())?;
        let previous = own.express.as_ref().and_then(|it| it.previous.as_ref()?.task_definition_arn.clone());
        let is_changed_since = |(name, deployed): (&String, &Deployed)| {
            active(view, &opened.key, name).map(|it| &it.task_definition).is_some_and(|now| {
                *now != deployed.task_definition && Some(view.scope().task_definition(now)) != previous
            })
        };
        if failed.deployed.iter().any(is_changed_since) {
            return Err("the service has been changed since, and a rollback would undo that".to_owned());
        }
        desired.content = content::undo(own).unwrap_or(desired.content);
    }
    // What no release has changed since keeps what other calls have made of it.
    let later =
        || project.releases.iter().filter(|it| it.number > target.number).filter_map(|it| it.plan.as_ref());
    let unchanged = names
        .iter()
        .filter(|name| later().all(|plan| !plan.due.contains(**name)))
        .map(|name| (*name).clone());
    // A writer that was renamed, and whose record is gone, must not return beside its successor.
    let former = target
        .definitions
        .iter()
        .filter(|(_, it)| writes_to(view, it, &touched))
        .map(|(name, _)| name.clone());
    content::leave_alone(&mut desired, &unchanged.chain(former).chain(held.clone()).collect());
    Ok(Release {
        actor: failed.actor.clone(),
        created_by: failed.created_by.clone(),
        rollback: Some(Rollback { to: target.number, after_failure_of: Some(failed.number), held }),
        ..opened.draft(&desired, &[], Some(target)).map_err(|error| error.to_string())?
    })
}

pub(super) fn held_reason(services: &BTreeSet<String>) -> String {
    let names = Vec::from_iter(services.iter().cloned()).join(", ");
    format!("the new version has started on a volume of {names}, and may have migrated its data")
}
