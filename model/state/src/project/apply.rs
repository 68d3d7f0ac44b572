//! Records releases. The edits are made on a copy, so a rejected command changes nothing.

use std::sync::Arc;

use berth_proto::convention;
use berth_types::core::error::ApiError;
use berth_types::core::id::{HookId, ServiceKey};
use berth_types::ecs::service::rollout::{HookRun, HookStatus, Stage};
use berth_types::project::limits::{KEPT_RELEASES, LINES, OPEN_RELEASES};
use berth_types::project::{Command, Deployed, Edit, Key, Project, Release, Status};

use super::view::images;
use crate::apply::{APPLIED, Context, gone};
use crate::command::{Rejection, Reply};
use crate::state::State;

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    let (Command::Begin { project: key, .. }
    | Command::Edit { project: key, .. }
    | Command::Delete { project: key, .. }) = command;
    let mut project = context.state.projects.get(key).map(|it| Project::clone(it)).unwrap_or_default();
    match command {
        Command::Begin { sealed_key, release, .. } => {
            require_newest(&project, release.number.saturating_sub(1))?;
            if project.open().count() >= OPEN_RELEASES {
                return Err(ApiError::invalid(format!(
                    "Project {} has {OPEN_RELEASES} releases that have not ended.",
                    key.name
                ))
                .into());
            }
            if project.releases.is_empty() {
                project.sealed_key.clone_from(sealed_key);
            }
            project.releases.push(Arc::new(Release { generation: 1, ..Release::clone(release) }));
        }
        Command::Edit { release: number, edits, .. } => {
            let open = project.releases.iter_mut().find(|it| it.number == *number && it.ending.is_none());
            let release = Arc::make_mut(open.ok_or_else(|| gone("release", number))?);
            for one in edits {
                edit(release, one, key, context.state)?;
            }
            release.generation += 1;
            for one in edits.iter().filter(|_| release.rollback.is_some()) {
                if let Edit::Deployed { service, hook } = one {
                    skip_release_command(context, &key.service(service), *hook);
                }
            }
            trim(&mut project);
        }
        Command::Delete { newest, .. } => {
            require_newest(&project, *newest)?;
            context.state.projects.remove(key);
            return APPLIED;
        }
    }
    context.state.projects.insert(key.clone(), Arc::new(project));
    APPLIED
}

fn require_newest(project: &Project, seen: i32) -> Result<(), Rejection> {
    match project.newest_number() {
        current if current == seen => Ok(()),
        current => {
            Err(Rejection::Stale { seen: seen.unsigned_abs().into(), current: current.unsigned_abs().into() })
        }
    }
}

fn edit(release: &mut Release, edit: &Edit, key: &Key, state: &State) -> Result<(), Rejection> {
    match edit {
        Edit::Plan(planned) => _ = release.plan.get_or_insert_with(|| planned.clone()),
        Edit::Definitions(definitions) => release.definitions.extend(definitions.clone()),
        Edit::Deployed { service: name, .. } => {
            // A deposed leader may still send its change, which must not start a second deployment.
            let service = state.service(&key.service(name)).filter(|_| !release.deployed.contains_key(name));
            if let Some(primary) = service.ok_or_else(|| gone("pending service", name))?.primary() {
                let task_definition = primary.task_definition.clone();
                release.definitions.insert(name.clone(), task_definition.clone());
                release.deployed.insert(
                    name.clone(),
                    Deployed { id: primary.id, created_at: primary.created_at, task_definition },
                );
            }
        }
        Edit::Notes(notes) => {
            release.notes.extend(notes.iter().take(LINES.saturating_sub(release.notes.len())).cloned())
        }
        Edit::Waiting(text) => release.waiting.clone_from(text),
        Edit::Applied => release.is_applied = true,
        Edit::End(ending) => {
            (release.actor, release.request, release.waiting) = Default::default();
            release.ending = Some(ending.clone());
            for (name, definition) in &release.definitions {
                let service =
                    state.service(&key.service(name)).filter(|it| it.task_definition == *definition);
                release
                    .images
                    .extend(service.and_then(|it| images(it)).map(|digests| (name.clone(), digests.clone())));
            }
        }
    }
    Ok(())
}

/// Records the release command of a rollback as skipped. A rollback never touches data, and the migrations of an
/// earlier version may not even know the present schema.
fn skip_release_command(context: &mut Context<'_>, key: &ServiceKey, id: HookId) -> Option<()> {
    let (now, service) = (context.now, Arc::make_mut(context.state.services.get_mut(key)?));
    let at = convention::hooks(&service.spec).iter().position(|it| convention::Release::of(it).is_some())?;
    let hook = service.settings.hooks.get(at)?;
    let record =
        service.records.current_mut().filter(|it| it.stage == Stage::PreScaleUp && it.hooks.is_empty())?;
    record.hooks.push(HookRun {
        id,
        hook: at.try_into().ok()?,
        stage: Stage::PreScaleUp,
        share: record.shift.share,
        status: HookStatus::Succeeded,
        reason: "It was skipped, because the project is rolling back.".to_owned(),
        task: None,
        began_at: now,
        expires_at: now,
        on_timeout: hook.on_timeout,
        target_arn: hook.target_arn.clone(),
    });
    Some(())
}

fn trim(project: &mut Project) {
    let ended = || project.releases.iter().rev().filter(|it| it.ending.is_some());
    let last_good = ended().find(|it| it.has(Status::Succeeded)).map(|it| it.number);
    let oldest_kept = ended().nth(KEPT_RELEASES - 1).map_or(0, |it| it.number);
    project
        .releases
        .retain(|it| it.ending.is_none() || it.number >= oldest_kept || Some(it.number) == last_good);
}
