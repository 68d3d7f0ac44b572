//! From a desired state to a stored release: plan it, rehearse it, and record it.

use std::borrow::Cow;
use std::sync::Arc;

use berth_client::deploy::Step;
use berth_client::failure::to_status;
use berth_proto::admin::v1 as pb;
use berth_release::{Desired, Plan, Run, rehearsal};
use berth_state::project::view::running::have_moved;
use berth_types::project::limits::{LONGEST_BAKE_TIME, LONGEST_TIME};
use berth_types::project::{self, Ending, Key, Project, Release, Repository, Status as ReleaseStatus};
use tonic::Status;

use super::access::{Access, invalid};
use super::journal::Recorder;
use super::record::{Opened, bounded};
use super::rollback::Proposal;
use super::{origin, render, repository, rollback};
use crate::api::client::Caller;
use crate::api::error::Error;

/// Source: ECS API, `clientToken`.
const TOKEN_LENGTH: usize = 64;

pub(super) struct Submission {
    access: Access,
    desired: Desired,
    token: String,
    /// The release that a rollback returns to.
    restored: Option<Arc<Release>>,
    notes: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Plan,
    DryRun,
    Deploy,
}

impl Mode {
    pub(super) fn of(plan_only: bool, dry_run: bool) -> Self {
        match (plan_only, dry_run) {
            (true, _) => Self::Plan,
            (false, true) => Self::DryRun,
            (false, false) => Self::Deploy,
        }
    }
}

// === impl Submission ===

impl Submission {
    pub(super) fn new(access: Access, desired: Desired, token: String) -> Self {
        Self { access, desired, token, restored: None, notes: Vec::new() }
    }

    pub(super) async fn of_rollback(
        access: Access,
        request: &pb::RollBackProjectRequest,
    ) -> Result<Self, Status> {
        let view = access.view().await?;
        let token = request.client_token().to_owned();
        let (key, project, named) = access.release(&view, &request.project, request.release)?;
        if request.release != 0 && !named.is_applied {
            return Err(invalid(format!(
                "Release {} has not made all its changes, so it cannot be restored.",
                named.number
            )));
        }
        let opened = Opened::new(key, &view, &access.calls.shared).map_err(Error::from)?;
        let is_chosen = request.release != 0 || repeated(project, &token).is_some();
        for target in if is_chosen { vec![named] } else { rollback::candidates(&opened) } {
            access.release(&view, &key.name, target.number)?;
            let Proposal { mut desired, notes } = rollback::to(&opened, target).map_err(Error::from)?;
            desired.options.timeout_seconds = request.timeout_seconds;
            desired.options.replace_volumes.clone_from(&request.replace_volumes);
            // After a success, the user wants another version, and not a release that has only restarted this one.
            let must_differ = !is_chosen && named.has(ReleaseStatus::Succeeded);
            if !must_differ || Box::pin(would_change(&access, &opened, &desired, (target, named))).await? {
                return Ok(Self { restored: Some(Arc::clone(target)), access, desired, token, notes });
            }
        }
        Err(invalid(format!(
            "Project {} has no earlier good release. `berth service rollback` rolls back one service.",
            key.name
        )))
    }

    pub(super) async fn run(mut self, mode: Mode) -> Result<pb::DeployProjectResponse, Status> {
        let view = self.access.view().await?;
        self.check()?;
        let key = Key { cluster: self.access.calls.cluster.clone(), name: self.desired.name.clone() };
        let project = view.projects.get(&key);
        if let Some(first) =
            project.and_then(|project| repeated(project, &self.token)).filter(|_| mode == Mode::Deploy)
        {
            self.access.release(&view, &key.name, first.number)?;
            let release = Some(render::release(&key, first, &view));
            return Ok(pb::DeployProjectResponse { release, ..Default::default() });
        }
        self.admit_repository(project.map(AsRef::as_ref))?;
        if mode != Mode::Plan {
            let (_, session) = self.access.calls.connect();
            berth_release::complete(&session, &mut self.desired).await.map_err(to_status)?;
        }
        let opened = Opened::new(&key, &view, &self.access.calls.shared).map_err(Error::from)?;
        let planned = match &self.restored {
            Some(target) => Cow::Owned(pinned(&opened, &self.desired, target)?),
            None => Cow::Borrowed(&self.desired),
        };
        let has_begun = opened.project.open().next().is_some();
        let plan = self.access.calls.plan(&planned, has_begun, None).await.map_err(to_status)?;
        let mut response = pb::DeployProjectResponse {
            steps: plan.changes.resources.iter().map(Step::to_message).collect(),
            notes: [&self.notes[..], &plan.changes.notes].concat(),
            plan: plan.to_messages(),
            differences: bounded(&plan.changes.differences),
            ..Default::default()
        };
        if mode == Mode::Plan {
            return Ok(response);
        }
        let draft = opened
            .draft(&self.desired, Some(&plan.changes), self.restored.as_deref())
            .map_err(Error::from)?;
        response.differences.clone_from(&draft.differences);
        let mut permission = self.access.require_change(&draft);
        // A stack's own operation checks its template, and rolls back.
        if !plan.changes.is_empty() && self.desired.content.stacks.is_none() {
            match Box::pin(self.rehearse(&key, (&planned, &plan), mode, &mut response)).await {
                // The policy may allow only the creation of services, or depend on their settings.
                Ok(true) => permission = Ok(()),
                Ok(false) => {}
                Err(denial)
                    if mode == Mode::DryRun
                        && permission.is_err()
                        && denial.code() == tonic::Code::PermissionDenied =>
                {
                    let warning = format!("the controllers did not check all changes: {}", denial.message());
                    response.warnings.push(warning);
                }
                Err(status) => return Err(status),
            }
        }
        if mode == Mode::Deploy {
            let one_off = &self.desired.options.one_off_service;
            let changes_nothing = plan.changes.progress().due.iter().all(|name| name == one_off);
            let release =
                if changes_nothing && (permission.is_err() || self.is_known(&opened.project, &draft)) {
                    Box::pin(self.run_at_once(&opened, (&planned, plan), draft)).await?
                } else {
                    permission?;
                    Box::pin(self.store(&key, &plan)).await?
                };
            response.release = Some(release);
        }
        Ok(response)
    }

    /// Returns the repository that the release records, unless the project belongs to another one.
    fn admit_repository(&self, project: Option<&Project>) -> Result<Option<Repository>, Status> {
        let known = project.and_then(Project::repository);
        let given = self.desired.options.repository.as_ref();
        Ok(repository::admit(&self.desired.name, known, given).map_err(Error::from)?)
    }

    fn check(&self) -> Result<(), Status> {
        let options = &self.desired.options;
        let problem = if self.access.calls.shared.parts.consensus.view().level() < project::LEVEL {
            "Projects need every controller to be newer than 0.5.0. Finish the upgrade with `berth upgrade`, or deploy with the older CLI.".to_owned()
        } else if !u64::try_from(options.timeout_seconds).is_ok_and(|it| it <= LONGEST_TIME.as_secs()) {
            format!("timeoutSeconds must be between 0 and {}.", LONGEST_TIME.as_secs())
        } else if !u64::try_from(options.bake_seconds()).is_ok_and(|it| it <= LONGEST_BAKE_TIME.as_secs()) {
            format!("The bake time must be between 0 and {} seconds.", LONGEST_BAKE_TIME.as_secs())
        } else if self.token.len() > TOKEN_LENGTH {
            format!("clientToken may have up to {TOKEN_LENGTH} characters.")
        } else if options.rollback_on_failure && self.desired.content.stacks.is_some() {
            "rollbackOnFailure is not supported for stacks, each of which rolls back by itself.".to_owned()
        } else {
            return Ok(());
        };
        Err(invalid(problem))
    }

    /// Returns whether the caller has changed a service of the copy.
    async fn rehearse(
        &self,
        key: &Key,
        (desired, plan): (&Desired, &Plan),
        mode: Mode,
        response: &mut pb::DeployProjectResponse,
    ) -> Result<bool, Status> {
        let calls = self.access.calls.on_new_copy().await?;
        let (context, session) = calls.connect();
        let journal = Recorder::new(calls.clone(), key, None);
        journal.prepare_for(desired);
        let run = Run { context: &context, session: &session, journal: &journal };
        response.quota_excess =
            rehearsal::run(&run, desired, plan).await.map_err(to_status)?.unwrap_or_default();
        if mode == Mode::DryRun {
            response.warnings.extend(calls.take_warnings());
            response.warnings.extend(rehearsal::warnings(&session, desired, plan).await);
        }
        Ok(journal.unstored.lock().has_changed_service)
    }

    /// Returns whether a submission that changes no service would add nothing to the history.
    fn is_known(&self, project: &Project, draft: &Release) -> bool {
        let is_current = |newest: &Arc<Release>| {
            (newest.ending.is_none() || newest.has(ReleaseStatus::Succeeded))
                && newest.version == draft.version
        };
        let is_moved = project.repository().is_some_and(|known| {
            self.admit_repository(Some(project)).is_ok_and(|next| next.as_ref() != Some(known))
        });
        let is_aside = draft.members().next().is_none() || !self.desired.options.one_off_service.is_empty();
        (is_aside && self.restored.is_none())
            || (!is_moved && project.releases.last().is_some_and(is_current))
    }

    /// Makes the changes that need no waiting, such as a later expiry, without a release.
    async fn run_at_once(
        &self,
        opened: &Opened<'_>,
        (desired, plan): (&Desired, Plan),
        draft: Release,
    ) -> Result<pb::Release, Status> {
        let calls = &self.access.calls;
        let (context, session) = calls.connect();
        let journal = Recorder::new(calls.clone(), &opened.key, None);
        let run = Run { context: &context, session: &session, journal: &journal };
        berth_release::execute(&run, desired, plan).await.map_err(to_status)?;
        let is_same = |it: &&Arc<Release>| {
            it.version == draft.version
                && self.desired.options.one_off_service.is_empty()
                && self.access.may_read(it)
        };
        let ended = Release {
            is_applied: true,
            ending: Some(Ending { at: draft.created_at, ..Ending::default() }),
            ..Release::default()
        };
        let mut shown = match opened.project.releases.last().filter(is_same) {
            Some(newest) if newest.ending.is_none() || newest.has(ReleaseStatus::Succeeded) => {
                Release::clone(newest)
            }
            _ => ended,
        };
        if shown.is_applied {
            let definitions = std::mem::take(&mut journal.unstored.lock().definitions);
            shown = Release {
                services: draft.services,
                definitions,
                deployed: draft.deployed,
                notes: calls.take_notes(),
                ..shown
            };
        }
        Ok(render::release(&opened.key, &shown, opened.view))
    }

    async fn store(&self, key: &Key, plan: &Plan) -> Result<pb::Release, Status> {
        let calls = &self.access.calls;
        // Each lost attempt means that another release was stored, and their number is limited.
        loop {
            let view = self.access.view().await?;
            let opened = Opened::new(key, &view, &calls.shared).map_err(Error::from)?;
            if let Some(first) = repeated(&opened.project, &self.token) {
                return Ok(render::release(key, first, &view));
            }
            let earlier =
                opened.project.open().find(|release| !release.is_applied || release.rolls_back_on_failure);
            let restored = self.restored.as_deref();
            let draft = opened.draft(&self.desired, Some(&plan.changes), restored).map_err(Error::from)?;
            let installation = calls.shared.parts.consensus.view();
            let subject =
                restored.map_or(Some(self.desired.options.commit_subject.as_str()), Release::commit_subject);
            let repository = self.admit_repository(Some(&opened.project))?;
            let origin = origin::of(&calls.principal, &installation, subject.unwrap_or_default(), repository);
            let release = Release {
                generation: 1,
                client_token: self.token.clone(),
                created_by: self.access.arn(&view),
                origin: (installation.level() >= project::RECORD_LEVEL).then(|| Box::new(origin)),
                actor: Caller::new(calls.principal.clone(), None).stored(calls.shared.now()),
                waiting: earlier
                    .map(|release| format!("waiting for release {}", release.number))
                    .unwrap_or_default(),
                notes: Vec::from_iter(origin::expiry_warning(
                    &calls.principal,
                    &installation,
                    draft.deadline,
                )),
                ..draft
            };
            if calls.commit(opened.begin(release.clone())).await?.is_some() {
                return Ok(render::release(key, &release, &view));
            }
        }
    }
}

fn pinned(opened: &Opened<'_>, desired: &Desired, target: &Release) -> Result<Desired, Status> {
    let rollback = project::Rollback { to: target.number, ..Default::default() };
    Ok(rollback::pinned(opened, desired, &rollback).map_err(Error::from)?)
}

/// Returns whether a rollback from `newest` to `target` would change anything.
async fn would_change(
    access: &Access,
    opened: &Opened<'_>,
    desired: &Desired,
    (target, newest): (&Release, &Release),
) -> Result<bool, Status> {
    // The plan of `berth up` always updates its service.
    if desired.content.express.is_some() {
        let has_other_image = target
            .images
            .iter()
            .any(|(name, images)| newest.images.get(name).is_some_and(|now| have_moved(images, now)));
        return Ok(target.definitions != newest.definitions || has_other_image);
    }
    let plan = access.calls.plan(&pinned(opened, desired, target)?, true, None).await.map_err(to_status)?;
    Ok(!plan.changes.is_empty())
}

fn repeated<'a>(project: &'a Project, token: &str) -> Option<&'a Arc<Release>> {
    project.releases.iter().find(|it| !token.is_empty() && it.client_token == token)
}
