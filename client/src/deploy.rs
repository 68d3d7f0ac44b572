//! Makes a cluster match a Compose project or a manifest file, as `berth apply` and `berth compose up` do. It reads the
//! files, builds and uploads, and submits one desired state. The controllers plan the release and carry it out.

use std::path::Path;

use berth_proto::admin::v1::{
    DeployProjectRequest, DeployProjectResponse, ProjectRepository, Release, ReleaseOptions, ServiceGoal,
};
use berth_proto::ecs::v1::{CapacityProviderStrategyItem, RunTaskRequest, SchedulingStrategy};
use tokio::time::Instant;

use crate::context::{Context, Session};
use crate::credentials::OwnCredentials;
use crate::failure::Failure;
use crate::image::Mode;
use crate::wait::WaitArgs;

// The hidden modules are public only for the CLI and the controllers.
#[doc(hidden)]
pub mod archive;
#[doc(hidden)]
pub mod build;
#[doc(hidden)]
pub mod change;
#[doc(hidden)]
pub mod compose;
#[doc(hidden)]
pub mod condition;
mod cpu_limit;
#[doc(hidden)]
pub mod deployed;
mod expose;
mod fingerprint;
mod host_name;
#[doc(hidden)]
pub mod manifest;
#[doc(hidden)]
pub mod namespace;
mod notes;
#[doc(hidden)]
pub mod one_off;
#[doc(hidden)]
pub mod ports;
#[doc(hidden)]
pub mod pull;
#[doc(hidden)]
pub mod repository;
#[doc(hidden)]
pub mod scaling;
mod seed;
#[doc(hidden)]
pub mod selection;
#[doc(hidden)]
pub mod stopped;
#[doc(hidden)]
pub mod storage;
#[doc(hidden)]
pub mod submit;
mod tarball;
#[doc(hidden)]
pub mod target;
#[doc(hidden)]
pub mod volume;

#[doc(inline)]
pub use self::{
    change::{Kind, Resource, Step},
    compose::load::Options as Files,
    selection::Selection,
    volume::VolumeArgs,
};

use compose::load;
use manifest::{DesiredService, Manifest};
use notes::Note;
use repository::Naming;
use submit::Until;

/// How to deploy. The futures of its methods are not `Send`.
#[derive(Debug, Default)]
pub struct Deployment {
    /// The capacity of the replica services for which the file sets none.
    pub capacity_provider: Vec<CapacityProviderStrategyItem>,
    /// Deletes services of the project that are no longer in the file.
    pub prune: bool,
    /// Deploys the `image` of services that also have `build`.
    pub no_build: bool,
    /// Checks the changes with the controllers, and makes none.
    pub dry_run: bool,
    /// Undoes the release's changes if it fails, or takes longer than the timeout of `wait`.
    pub rollback_on_failure: bool,
    /// How long each new version is watched after it has become stable. The default is one minute.
    pub bake_time: Option<std::time::Duration>,
    pub selection: Selection,
    pub volumes: VolumeArgs,
    pub wait: WaitArgs,
    #[doc(hidden)]
    pub one_off: Option<one_off::OneOff>,
}

/// What a deployment is about to do. Its images have been pushed already.
#[derive(Clone, Copy)]
pub struct Preview<'a> {
    pub steps: &'a [Step],
    pub notes: &'a [String],
    /// Notes about local changes that will not reach the cluster.
    pub unsent: &'a [String],
}

/// Is called before the first change. An error cancels the deployment.
pub type Review<'a> = &'a dyn Fn(Preview<'_>) -> Result<(), Failure>;

/// Like [`Review`], with the controllers' plan. Programs construct and destructure a [`Preview`], so it cannot gain fields.
#[doc(hidden)]
pub type PlanReview<'a> = &'a dyn Fn(Preview<'_>, &DeployProjectResponse) -> Result<(), Failure>;

#[doc(hidden)]
pub fn invalid(errors: &[String]) -> Failure {
    match errors {
        [only] => Failure::usage(only),
        all => {
            Failure::usage(format!("the Compose project has {} errors:\n  {}", all.len(), all.join("\n  ")))
        }
    }
}

// === impl Deployment ===

impl Deployment {
    /// Reads a Compose project, builds its images, and changes what differs.
    pub async fn compose(&self, context: &Context, files: &Files, review: Review<'_>) -> Result<(), Failure> {
        let project = load::load(files).map_err(|errors| invalid(&errors))?;
        for warning in &project.warnings {
            context.reporter.note(warning);
        }
        let former_name = manifest::plain_name(&project.given_name);
        let review = |preview: Preview<'_>, _: &DeployProjectResponse| review(preview);
        Box::pin(self.project(context, project, former_name, &review)).await.map(drop)
    }

    /// Deploys a manifest file with `taskDefinitions` and `services`. Errors name it as `file`.
    pub async fn manifest(
        &self,
        context: &Context,
        document: &serde_json::Value,
        name: &str,
        file: &str,
        review: Review<'_>,
    ) -> Result<(), Failure> {
        let review = |preview: Preview<'_>, _: &DeployProjectResponse| review(preview);
        Box::pin(self.named_manifest(context, document, name, Naming::Explicit, file, &review)).await
    }

    /// Like [`Self::manifest`], for a name that may come from the file's folder.
    #[doc(hidden)]
    pub async fn named_manifest(
        &self,
        context: &Context,
        document: &serde_json::Value,
        name: &str,
        naming: Naming,
        file: &str,
        review: PlanReview<'_>,
    ) -> Result<(), Failure> {
        context.credentials().check(file, &document.to_string())?;
        let mut desired = manifest::read(document, name, file)?;
        self.set_capacity(&mut desired);

        let session = context.connect()?;
        // `file` may be only a name for errors, as for standard input.
        let path = Path::new(file);
        let dir = if path.is_file() { path.parent() } else { None };
        let repository = match dir {
            Some(dir) => Box::pin(repository::find(dir, naming)).await,
            None => None,
        };
        let request = self.request(&session, &desired, dir, repository);
        Box::pin(self.apply(context, &session, &desired, Vec::new(), request, review)).await.map(drop)
    }

    /// Deploys a Compose project. Returns the request that starts the one-off task, if there is one.
    ///
    /// `former_name` is the name under which earlier versions of Berth may have deployed the project.
    #[doc(hidden)]
    pub async fn project(
        &self,
        context: &Context,
        project: load::Project,
        former_name: String,
        review: PlanReview<'_>,
    ) -> Result<Option<RunTaskRequest>, Failure> {
        match Box::pin(self.attempt(context, project.clone(), former_name.clone(), review)).await {
            // Another cluster has deployed a project of this name meanwhile, so this one needs another namespace.
            Err(failure) if failure.is(namespace::TAKEN) => {
                Box::pin(self.attempt(context, project, former_name, review)).await
            }
            result => result,
        }
    }

    async fn attempt(
        &self,
        context: &Context,
        mut project: load::Project,
        former_name: String,
        review: PlanReview<'_>,
    ) -> Result<Option<RunTaskRequest>, Failure> {
        self.selection.check_size(&project)?;
        self.selection.prepare(&mut project)?;
        check_credentials(&project, &context.credentials())?;

        // Convert the project to ECS requests offline first, so that errors in the files are reported even when no
        // cluster is reachable.
        let offline =
            compose::Target { may_build: !self.no_build, ..compose::Target::new(&project.given_name) };
        let mut checked = compose::read(&project, &offline).map_err(|errors| invalid(&errors))?;
        self.selection.narrow(&mut checked);
        build::check(&checked)?;

        let session = context.connect()?;
        if !checked.builds.is_empty() {
            submit::require_support(&session).await?;
        }
        let target = target::read(&session, &project, &former_name).await?;
        let naming = if project.name_is_from_folder { Naming::Folder } else { Naming::Explicit };
        let repository = Box::pin(repository::find(&project.dir, naming)).await;
        // The plan would be refused too, but only after images have been pulled, built and pushed.
        repository::check(&session, &target.prefix, repository.as_ref()).await?;

        // Convert it again, now with what the cluster already has.
        let mut target = compose::Target { may_build: !self.no_build, ..target };
        target.storage.replaced.extend(self.volumes.replace_volume.iter().cloned());
        let mut desired = compose::read(&project, &target).map_err(|errors| invalid(&errors))?;
        self.set_capacity(&mut desired);
        self.selection.narrow(&mut desired);
        Box::pin(pull::force_outdated(context, &session, &project, &mut desired)).await?;

        let mode = if self.dry_run { Mode::DryRun } else { Mode::Push };
        let images = Box::pin(build::run(context, &session, &mut desired, mode)).await?;
        let declared = Box::pin(volume::of_images(&session, &desired, &target.storage)).await;
        compose::image_volumes::add(&project, &target, &declared, &mut desired);

        // The order matters from here on: `expose` and `cpu_limit` compare finished task definitions with the deployed ones.
        if let Some(one_off) = &self.one_off {
            one_off.convert(&mut desired);
        }
        archive::pack(&session, &mut desired)?;
        if self.one_off.is_none() {
            seed::check(&session, &mut desired)?;
        }
        host_name::keep(&mut desired, &target.storage);
        Box::pin(expose::add(&session, &mut desired, &target.storage)).await?;
        Box::pin(cpu_limit::keep(&session, &mut desired, &target)).await?;
        if self.selection.is_stopped {
            for service in &mut desired.services {
                stopped::from_the_start(service)?;
            }
        }

        let request = self.request(&session, &desired, Some(&project.dir), repository);
        Box::pin(self.apply(context, &session, &desired, images, request, review)).await
    }

    fn set_capacity(&self, desired: &mut Manifest) {
        for service in &mut desired.services {
            let request = &mut service.request;
            let is_set = request.launch_type.is_some() || !request.capacity_provider_strategy.is_empty();
            if !is_set && request.scheduling_strategy() != SchedulingStrategy::Daemon {
                request.capacity_provider_strategy.clone_from(&self.capacity_provider);
            }
        }
    }

    /// Has the controllers plan the release, shows the plan, and then starts the release and follows it.
    async fn apply(
        &self,
        context: &Context,
        session: &Session,
        desired: &Manifest,
        mut steps: Vec<Step>,
        request: DeployProjectRequest,
        review: PlanReview<'_>,
    ) -> Result<Option<RunTaskRequest>, Failure> {
        let plan = submit::send(session, DeployProjectRequest { plan_only: true, ..request.clone() }).await?;
        steps.extend(submit::steps(&plan));
        let changed = |resource| {
            steps.iter().filter(move |step| step.resource == resource && step.kind != Kind::Unchanged)
        };
        let is_changed = |name: &str| changed(Resource::Service).any(|step| step.name == name);

        let mut notes = desired.notes.clone();
        notes.extend(plan.notes.iter().cloned().map(Note::general));
        for unkept in &desired.unkept {
            notes.push(Note::general(unkept.check(is_changed(&unkept.service))?));
        }
        if self.one_off.is_none() {
            review(Preview { steps: &steps, notes: &notes::merge(&notes), unsent: &desired.unsent }, &plan)?;
        } else {
            // Standard output belongs to the task, so the plan is not shown.
            for service in &desired.services {
                let name = service.request.service_name();
                if !service.is_one_off && is_changed(name) {
                    context.reporter.note(&format!("Deploying {name} first."));
                }
            }
        }

        // Files are uploaded only after a dry run, so that a release which would be rejected stores none.
        let has_new_files = changed(Resource::Files).next().is_some();
        if self.dry_run || has_new_files {
            let checked =
                submit::send(session, DeployProjectRequest { dry_run: true, ..request.clone() }).await?;
            if self.dry_run {
                warn_of_quota(context, &checked.quota_excess);
                for warning in &checked.warnings {
                    context.reporter.warn(warning);
                }
                return Ok(None);
            }
            Box::pin(archive::put(session, desired)).await?;
        }

        let started = submit::send(session, request).await?;
        warn_of_quota(context, &started.quota_excess);
        // Only the responses to a plan and to a dry run have no release.
        let release = started.release.unwrap_or_default();
        Box::pin(self.follow(context, session, desired, release)).await
    }

    fn request(
        &self,
        session: &Session,
        desired: &Manifest,
        dir: Option<&Path>,
        repository: Option<ProjectRepository>,
    ) -> DeployProjectRequest {
        let name = |service: &DesiredService| service.request.service_name().to_owned();
        let one_off_service = desired.services.iter().find(|service| service.is_one_off);
        let options = ReleaseOptions {
            prune: self.prune,
            replace_volumes: self.volumes.replace_volume.clone(),
            volume_hosts: self.volumes.volume_host.iter().cloned().collect(),
            forced_services: desired.services.iter().filter(|service| service.is_forced).map(name).collect(),
            one_off_service: one_off_service.map_or_else(String::new, name),
            bake_seconds: self.bake_time.map(submit::seconds),
            repository,
            ..submit::options(dir, self.wait.timeout, self.rollback_on_failure)
        };
        DeployProjectRequest {
            cluster: session.cluster.clone(),
            project: desired.name.clone(),
            content: Some(desired.content()),
            options: Some(options),
            ..Default::default()
        }
    }

    /// Waits as far as the options ask. Returns the request that starts the one-off task, if there is one.
    async fn follow(
        &self,
        context: &Context,
        session: &Session,
        desired: &Manifest,
        release: Release,
    ) -> Result<Option<RunTaskRequest>, Failure> {
        let deadline = Instant::now() + self.wait.timeout;
        let remaining = || deadline.saturating_duration_since(Instant::now());
        let until = match &self.one_off {
            Some(_) => Until::Applied,
            None if self.wait.wait || self.rollback_on_failure => Until::Stable,
            None if self.selection.is_awaited => Until::Started,
            None => Until::Completed,
        };
        let release = submit::follow(context, session, release, until, self.wait.timeout).await?;

        if let Some(task) = desired.services.iter().find(|service| service.is_one_off) {
            let waiter = condition::Waiter::new(context, session, remaining()).among(&release.services);
            for needed in &task.depends_on {
                match waiter.until(&needed.service, needed.condition).await {
                    Err(failure) if !needed.is_required => {
                        context.reporter.note(&format!("Optional dependency: {failure}"))
                    }
                    outcome => outcome?,
                }
            }

            let registered =
                release.services.iter().find(|service| service.name == task.request.service_name());
            let definition_arn = registered.map_or("", |service| &service.task_definition);
            let (definition, _) = deployed::definition(session, definition_arn).await?;
            return Ok(Some(one_off::request(session, desired, task, definition)));
        }

        for service in desired.services.iter().filter(|service| !service.domains.is_empty()) {
            let name = service.request.service_name();
            let timeout = self.wait.wait.then(remaining);
            let settled = crate::domain::settle(context, session, name, &service.domains, timeout).await?;
            for domain in settled.domains {
                context.reporter.note(&match domain.redirect_to.as_str() {
                    "" => format!("{name} is published at {}", domain.url),
                    other => format!("{} redirects to {other}", domain.url),
                });
            }
        }

        if self.wait.wait {
            let awaited =
                release.services.iter().filter(|service| service.goal() != ServiceGoal::Unspecified);
            let names: Vec<&str> = awaited.map(|service| service.name.as_str()).collect();
            Box::pin(crate::wait::old_tasks_stopped(context, session, &names, remaining())).await;
        }
        Ok(None)
    }
}

fn warn_of_quota(context: &Context, excess: &str) {
    if !excess.is_empty() {
        context.reporter.warn(&format!("{excess}, so some tasks will wait"));
    }
}

/// Fails if a project would get the caller's own credentials.
fn check_credentials(project: &load::Project, credentials: &OwnCredentials) -> Result<(), Failure> {
    // Other extensions are not deployed, and the anchors in them have been expanded where they are used.
    for (key, part) in load::entries(&project.model) {
        if key == "x-berth" || !key.starts_with("x-") {
            credentials.check_document(key, part)?;
        }
    }

    for kind in ["configs", "secrets"] {
        for (name, file) in load::entries(&project.model[kind]) {
            if let Some(variable) = file["environment"].as_str()
                && let Some(value) = project.variables.get(variable)
            {
                credentials.check(&format!("{kind}.{name}"), value)?;
            }
        }
    }
    Ok(())
}
