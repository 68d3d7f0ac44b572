//! Records releases. The edits are made on a copy, so a rejected command changes nothing.

use std::sync::Arc;

use berth_proto::convention;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, HookId, ServiceKey};
use berth_types::ecs::service::rollout::{HookRun, HookStatus, Stage};
use berth_types::ecs::service::task_set::Controller;
use berth_types::ecs::service::trial::{BakePolicy, Outcome};
use berth_types::project::limits::{KEPT_RELEASES, LINES, OPEN_RELEASES};
use berth_types::project::{Command, Deployed, Edit, Ending, Key, Project, Release, Status};

use super::view::{failed_service, images};
use crate::apply::{APPLIED, Context, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};
use crate::elbv2::apply::note_served_ports;

mod record;
mod revision;

pub(crate) use record::note_return;

/// The exit code of the CLI for a deployment that has failed.
const FAILED_EXIT_CODE: u8 = 5;

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    let (Command::Begin { project: key, .. }
    | Command::Edit { project: key, .. }
    | Command::Delete { project: key, .. }
    | Command::ForgetCaller { project: key }) = command;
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
            let undone = release.rollback.as_ref().and_then(|rollback| rollback.after_failure_of);
            forget_caller(&mut project, undone.map(|_| release.number));
            project.releases.push(Arc::new(Release { generation: 1, ..Release::clone(release) }));
        }
        Command::Edit { release: number, edits, .. } => {
            let open = project.releases.iter_mut().find(|it| it.number == *number && it.ending.is_none());
            let release = Arc::make_mut(open.ok_or_else(|| gone("release", number))?);
            for one in edits {
                edit(release, one, key, context)?;
            }
            release.generation += 1;
            for one in edits.iter().filter(|_| release.rollback.is_some()) {
                if let Edit::Deployed { service, hook } = one {
                    skip_release_command(context, &key.service(service), *hook);
                }
            }
            for one in edits {
                if let Edit::Judge { service, policy } = one {
                    judge(context, key, release, service, *policy);
                }
            }
            if release.has(Status::Succeeded)
                && release.rollback.as_ref().is_none_or(|it| it.after_failure_of.is_none())
            {
                release.members().for_each(|service| forget_rollback(context, key.service(service)));
            }
            trim(&mut project);
        }
        Command::Delete { newest, .. } => {
            require_newest(&project, *newest)?;
            context.state.projects.remove(key);
            return APPLIED;
        }
        Command::ForgetCaller { .. } if project.releases.is_empty() => return Err(gone("project", key)),
        Command::ForgetCaller { .. } => forget_caller(&mut project, None),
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

/// Drops the caller that the newest release has kept. `undone_by` is the release that now undoes it.
fn forget_caller(project: &mut Project, undone_by: Option<i32>) {
    let Some(newest) = project.releases.last_mut().filter(|release| release.keeps_caller) else { return };
    let newest = Arc::make_mut(newest);
    newest.keeps_caller = false;
    newest.actor.clear();
    if let Some(ending) = &mut newest.ending {
        ending.successor = ending.successor.or(undone_by);
    }
}

fn edit(release: &mut Release, edit: &Edit, key: &Key, context: &mut Context<'_>) -> Result<(), Rejection> {
    let state = &*context.state;
    match edit {
        Edit::Start(start) => record::start(release, start, key, state, context.now),
        Edit::Pin { service, images } => revision::pin(context, &key.service(service), images),
        Edit::Resume { service } => revision::resume(context, &key.service(service)),
        // Only the newest release can be undone.
        Edit::KeepCaller => {
            release.keeps_caller =
                state.projects.get(key).is_some_and(|project| project.newest_number() == release.number);
        }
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
        Edit::Judge { .. } => {}
        Edit::Bake { deadline } => {
            release.is_baking = true;
            release.deadline = release.deadline.max(*deadline);
        }
        // The verdict came after the leader's last look, so it has to look again.
        Edit::End(ending)
            if ending.status == Status::Succeeded && failed_service(state, key, release).is_some() =>
        {
            return Err(Rejection::Stale { seen: release.generation, current: release.generation + 1 });
        }
        Edit::End(ending) => {
            if !release.keeps_caller {
                release.actor.clear();
            }
            release.request.clear();
            release.waiting.clear();
            release.ending = Some(ending.clone());
            record::end(release, key, state);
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

fn judge(context: &mut Context<'_>, project: &Key, release: &Release, name: &str, policy: BakePolicy) {
    let (now, key) = (context.now, project.service(name));
    let Ok(service) = context.service_mut(&key) else { return };
    if service.controller != Controller::Ecs || service.uses_codedeploy() {
        return;
    }
    if release.rollback.is_some() {
        // A failed trial would bring back the version that the rollback takes away.
        service.records.trial.take_if(|trial| trial.verdict.is_none());
        return;
    }
    service.records.bake_policy = Some(policy);
    if let Some(target) =
        service.records.current().filter(|record| record.is_forward()).map(|record| record.target)
    {
        if service.records.trial.as_ref().is_none_or(|trial| trial.deployment != target) {
            service.begin_trial(now);
        }
        if let Some(trial) = service.records.trial.as_mut().filter(|trial| trial.verdict.is_none()) {
            trial.release = Some((project.name.clone(), release.number));
        }
        note_served_ports(context, &key);
    }
    context.changed(Change::Service(key));
}

/// Ends the notice that a service has been rolled back, because the user has since chosen the version that it runs.
fn forget_rollback(context: &mut Context<'_>, key: ServiceKey) {
    let verdict = context.state.service(&key).and_then(|service| service.verdict());
    if verdict.is_some_and(|verdict| matches!(verdict.outcome, Outcome::RolledBack(_)))
        && let Ok(service) = context.service_mut(&key)
    {
        service.records.trial = None;
        context.changed(Change::Service(key));
    }
}

/// Fails a release that has succeeded or been superseded, because one of its versions has failed in its bake time.
pub(crate) fn fail_after_success(
    context: &mut Context<'_>,
    cluster: &ClusterName,
    (name, number): (String, i32),
    (reason, hint): (&str, &str),
) {
    let Some(project) = context.state.projects.get_mut(&Key { cluster: cluster.clone(), name }) else {
        return;
    };
    let mut releases = Arc::make_mut(project).releases.iter_mut();
    let is_revisable = |release: &Release| {
        release.has(Status::Succeeded)
            || (release.has(Status::Superseded) && release.is_applied && release.record.is_some())
    };
    let Some(release) = releases.find(|release| release.number == number && is_revisable(release)) else {
        return;
    };
    let release = Arc::make_mut(release);
    release.generation += 1;
    release.ending = Some(Ending {
        status: Status::Failed,
        at: context.now,
        reason: reason.to_owned(),
        hint: hint.to_owned(),
        exit_code: FAILED_EXIT_CODE,
        successor: None,
    });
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
