//! Makes a cluster match a Compose project or a manifest, as `berth apply` and `berth compose up` do.

use berth_proto::ecs::v1::{CapacityProviderStrategyItem, RunTaskRequest, SchedulingStrategy};

use crate::context::{Context, Session};
use crate::credentials::OwnCredentials;
use crate::failure::Failure;
use crate::image::Mode;
use crate::wait::WaitArgs;

// The hidden modules are public only for the other commands of `berth compose`.
mod archive;
#[doc(hidden)]
pub mod build;
#[doc(hidden)]
pub mod change;
#[doc(hidden)]
pub mod compose;
#[doc(hidden)]
pub mod condition;
#[doc(hidden)]
pub mod deployed;
mod domain;
mod dry_run;
#[doc(hidden)]
pub mod execute;
mod expose;
mod fingerprint;
mod forecast;
mod host_name;
#[doc(hidden)]
pub mod manifest;
mod namespace;
mod network;
mod notes;
#[doc(hidden)]
pub mod one_off;
mod placement;
#[doc(hidden)]
pub mod ports;
#[doc(hidden)]
pub mod pull;
mod scaling;
mod secret;
mod seed;
#[doc(hidden)]
pub mod selection;
#[doc(hidden)]
pub mod service;
#[doc(hidden)]
pub mod stopped;
#[doc(hidden)]
pub mod storage;
mod tarball;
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
use manifest::Manifest;
use storage::Storage;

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
        project.warnings.iter().for_each(|warning| context.reporter.note(warning));
        let former_name = manifest::plain_name(&project.given_name);
        Box::pin(self.project(context, project, former_name, review)).await.map(drop)
    }

    /// Deploys a manifest with `taskDefinitions` and `services`. Errors name it as `file`.
    pub async fn manifest(
        &self,
        context: &Context,
        document: &serde_json::Value,
        name: &str,
        file: &str,
        review: Review<'_>,
    ) -> Result<(), Failure> {
        context.credentials().check(file, &document.to_string())?;
        let mut wanted = manifest::read(document, name, file)?;
        self.set_capacity(&mut wanted);
        let session = context.connect()?;
        check_support(&session, &wanted).await?;
        let mut storage = Box::pin(deployed::storage_of(&session, &wanted)).await?;
        storage.replaced.extend(self.volumes.replace_volume.iter().cloned());
        self.apply(context, &session, &wanted, Vec::new(), &storage, review).await.map(drop)
    }

    /// Deploys a Compose project. Returns the request that starts the one-off task, if there is one.
    ///
    /// `former_name` is the name under which earlier releases may have deployed the project.
    #[doc(hidden)]
    pub async fn project(
        &self,
        context: &Context,
        project: load::Project,
        former_name: String,
        review: Review<'_>,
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
        review: Review<'_>,
    ) -> Result<Option<RunTaskRequest>, Failure> {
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
        check_support(&session, &checked).await?;
        let target = deployed::target(&session, &project, &former_name).await?;
        let mut target = compose::Target { may_build: !self.no_build, ..target };
        target.storage.replaced.extend(self.volumes.replace_volume.iter().cloned());
        let mut wanted = compose::read(&project, &target).map_err(|errors| invalid(&errors))?;
        self.set_capacity(&mut wanted);
        self.selection.narrow(&mut wanted);
        Box::pin(pull::force_outdated(context, &session, &project, &mut wanted)).await?;
        let mode = if self.dry_run { Mode::DryRun } else { Mode::Push };
        let images = Box::pin(build::run(context, &session, &mut wanted, mode)).await?;
        let declared = Box::pin(volume::of_images(&session, &wanted, &target.storage)).await;
        compose::image_volumes::add(&project, &target, &declared, &mut wanted);
        if let Some(one_off) = &self.one_off {
            one_off.convert(&mut wanted);
        }
        archive::pack(&session, &mut wanted)?;
        if self.one_off.is_none() {
            seed::check(&session, &mut wanted)?;
        }
        host_name::add(&mut wanted, &target.storage);
        Box::pin(expose::add(&session, &mut wanted, &target.storage)).await?;
        Box::pin(host_name::add_to_changed(&session, &mut wanted, &target.storage)).await?;
        self.apply(context, &session, &wanted, images, &target.storage, review).await
    }

    fn set_capacity(&self, manifest: &mut Manifest) {
        for request in manifest.services.iter_mut().map(|wanted| &mut wanted.request) {
            let is_set = request.launch_type.is_some() || !request.capacity_provider_strategy.is_empty();
            if !is_set && request.scheduling_strategy() != SchedulingStrategy::Daemon {
                request.capacity_provider_strategy.clone_from(&self.capacity_provider);
            }
        }
    }

    async fn apply(
        &self,
        context: &Context,
        session: &Session,
        wanted: &Manifest,
        images: Vec<Step>,
        storage: &Storage,
        review: Review<'_>,
    ) -> Result<Option<RunTaskRequest>, Failure> {
        let mut plan = Box::pin(change::plan(session, wanted, self.prune)).await?;
        Box::pin(namespace::confirm(session, wanted, &plan)).await?;
        plan.steps.splice(..0, images);
        let notes = Box::pin(volume::check(session, wanted, &plan, storage)).await?;
        if self.one_off.is_none() {
            review(Preview {
                steps: &plan.steps,
                notes: &notes::merge(&[&wanted.notes[..], &notes].concat()),
                unsent: &wanted.unsent,
            })?;
        } else {
            // Standard output belongs to the task.
            for one in wanted.services.iter().filter(|one| !one.is_one_off) {
                if plan.changes(change::Resource::Service, one.request.service_name()) {
                    context.reporter.note(&format!("Deploying {} first.", one.request.service_name()));
                }
            }
        }
        Box::pin(self.try_plan(context, session, wanted, &plan)).await?;
        if self.dry_run {
            return Ok(None);
        }
        Box::pin(execute::run(context, session, wanted, plan, &self.wait, &self.volumes)).await
    }
}

async fn check_support(session: &Session, wanted: &Manifest) -> Result<(), Failure> {
    if wanted.services.iter().any(|one| one.request.priority.is_some()) {
        crate::placement::require_support(session, "a priority").await?;
    }
    Ok(())
}

/// Fails if a project would get the caller's own credentials.
fn check_credentials(project: &load::Project, credentials: &OwnCredentials) -> Result<(), Failure> {
    // Other extensions are not deployed, and the anchors in them have been expanded where they are used.
    for (key, part) in
        load::entries(&project.model).filter(|(key, _)| *key == "x-berth" || !key.starts_with("x-"))
    {
        credentials.check_document(key, part)?;
    }
    for kind in ["configs", "secrets"] {
        for (name, file) in load::entries(&project.model[kind]) {
            if let Some(value) = file["environment"].as_str().and_then(|it| project.variables.get(it)) {
                credentials.check(&format!("{kind}.{name}"), value)?;
            }
        }
    }
    Ok(())
}
