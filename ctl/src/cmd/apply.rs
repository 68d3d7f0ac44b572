//! `berth apply`: makes a cluster match a Compose project, a Copilot workspace or a manifest.

use std::path::{Path, PathBuf};

use berth_proto::ecs::v1::{CapacityProviderStrategyItem, RunTaskRequest, SchedulingStrategy};
use clap::Args;

use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::image::Mode;
use crate::input;
use crate::output::TextStyle;
use crate::syntax;
use crate::terminal;
use crate::wait::WaitArgs;

mod archive;
mod build;
mod change;
mod compose;
mod condition;
mod copilot;
mod deployed;
mod domain;
mod dry_run;
mod execute;
mod expose;
mod fingerprint;
mod host_name;
pub(super) mod imported;
mod manifest;
mod namespace;
mod network;
mod notes;
mod one_off;
mod ports;
pub(crate) mod project;
mod pull;
mod scaling;
mod secret;
mod seed;
mod selection;
mod service;
mod stack;
mod stopped;
mod storage;
mod tarball;
mod volume;

pub(super) use compose::load::{env_file, items, text};
pub(super) use manifest::{checksum, plain_name};

use change::{Kind, Step};
use compose::load;
use manifest::Manifest;
use storage::Storage;

/// Deploy a Compose project, a Copilot workspace or a manifest
#[derive(Debug, Default, Args)]
#[command(after_help = "\
Reads Compose files, a Copilot workspace, or one manifest with `taskDefinitions` and `services` in the format of the ECS API.
It compares them with what is running and changes only what differs. See docs/compose.md and docs/copilot.md.

Examples:
  berth apply                            compose.yaml and compose.override.yaml
  berth apply -f compose.yaml -f production.yaml --wait
  berth apply -f shop.yaml --dry-run
  berth apply -f shop.yaml --prune       deletes the services that the file no longer has
  berth apply --env test                 the Copilot workspace in ./copilot
  berth apply --env test --delete        deletes that Copilot environment
  berth apply -f shop/                   the folder that `berth import` wrote")]
pub(crate) struct Apply {
    /// A file, or - for standard input; later Compose files override earlier ones [default: compose.yaml]
    #[arg(short, long, value_name = "FILE")]
    file: Vec<String>,
    /// The project, or the Copilot application [default: COMPOSE_PROJECT_NAME, the file's `name`, or the name of its folder]
    #[arg(short = 'p', long, visible_alias = "project-name", value_name = "NAME")]
    name: Option<String>,
    /// The Copilot environment [default: the only one]
    #[arg(long, value_name = "NAME")]
    env: Option<String>,
    /// Enable the services of a Compose profile [default: COMPOSE_PROFILES]
    #[arg(long, value_name = "NAME")]
    compose_profile: Vec<String>,
    /// Read variables from this file instead of .env
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Capacity provider of the replica services for which the file sets no capacity; repeat it for a strategy
    #[arg(long, value_parser = syntax::capacity_provider, value_name = "NAME[:WEIGHT[:BASE]]")]
    capacity_provider: Vec<CapacityProviderStrategyItem>,
    /// Delete services of the project that are no longer in the file
    #[arg(long)]
    prune: bool,
    /// Delete the Copilot environment, or what was deployed from an imported folder
    #[arg(long, conflicts_with_all = ["prune", "print_config"])]
    delete: bool,
    /// Allow the deletion of objects, secrets and other data in the addons of a Copilot workspace
    #[arg(long)]
    delete_data: bool,
    /// Create the buckets of Copilot addons without versioning, which Berth does not offer
    #[arg(long)]
    unversioned_buckets: bool,
    /// Deploy the `image` of services that also have `build`
    #[arg(long)]
    no_build: bool,
    /// Show what would change, and change nothing. Images are built, but not pushed
    #[arg(long)]
    dry_run: bool,
    /// Print the merged configuration as JSON, without contacting a cluster
    #[arg(long)]
    print_config: bool,
    #[command(flatten)]
    selection: selection::Selection,
    #[arg(skip)]
    one_off: Option<one_off::OneOff>,
    #[command(flatten)]
    volumes: volume::VolumeArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

// === impl Apply ===

impl Apply {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        if let Some(workspace) = copilot::Workspace::find(&self.file, self.env.is_some())? {
            self.selection.check_unused()?;
            return Box::pin(copilot::run(&self, context, &workspace)).await;
        }
        if let Some(dir) = imported::find(&self.file) {
            self.selection.check_unused()?;
            return Box::pin(imported::run(&self, context, &dir)).await;
        }
        if self.delete || self.delete_data || self.unversioned_buckets {
            let flags = "--delete, --delete-data and --unversioned-buckets";
            return Err(Failure::usage(format!("{flags} do not apply to Compose files or manifests"))
                .hint("`berth compose down` deletes a Compose project"));
        }
        let stdin = self.file.iter().any(|file| file == "-").then(|| input::read_text("-")).transpose()?;
        let text = match self.file.as_slice() {
            [file] if file != "-" => Some(input::read_text(file)?),
            [_] => stdin.clone(),
            _ => None,
        };
        let parsed = text.as_deref().map(input::parse_document);
        let former_name = self.plain_name(parsed.as_ref().and_then(|parsed| parsed.as_ref().ok()));
        if let Some((file, parsed)) = self.file.first().zip(parsed)
            && !text.as_deref().is_some_and(load::is_compose)
        {
            self.selection.check_unused()?;
            let document = parsed.map_err(|problem| Failure::usage(format!("{file}: {problem}")))?;
            if self.print_config {
                return print(context, &document);
            }
            let mut wanted = manifest::read(&document, &former_name, file)?;
            self.set_capacity(&mut wanted);
            let session = context.connect()?;
            let mut storage = Box::pin(deployed::storage_of(&session, &wanted)).await?;
            storage.replaced.extend(self.volumes.replace_volume.iter().cloned());
            self.apply(context, &session, &wanted, Vec::new(), &storage).await?;
            return Ok(Exit::Success);
        }
        let project = load::load(&self.options(text, stdin)).map_err(|errors| invalid(&errors))?;
        for warning in &project.warnings {
            context.output.note(warning);
        }
        if self.print_config {
            return print(context, &project.printable());
        }
        Box::pin(self.deploy(context, project, former_name)).await?;
        Ok(Exit::Success)
    }

    /// Deploys a Compose project. Returns the request that starts the one-off task, if there is one.
    async fn deploy(
        &self,
        context: &Context,
        mut project: load::Project,
        former_name: String,
    ) -> Result<Option<RunTaskRequest>, Failure> {
        self.selection.prepare(&mut project)?;
        // Convert the project to ECS requests offline first, so that errors in the files are reported even when no
        // cluster is reachable.
        let offline =
            compose::Target { may_build: !self.no_build, ..compose::Target::new(&project.given_name) };
        let mut checked = compose::read(&project, &offline).map_err(|errors| invalid(&errors))?;
        self.selection.narrow(&mut checked);
        build::check(&checked)?;
        let session = context.connect()?;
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
        self.apply(context, &session, &wanted, images, &target.storage).await
    }

    /// Rejects the options that do not apply to `input`, which is deployed as stacks.
    fn check_for_stacks(&self, input: &str) -> Result<(), Failure> {
        let given = [
            (!self.compose_profile.is_empty(), "--compose-profile"),
            (!self.env_file.is_empty(), "--env-file"),
            (!self.capacity_provider.is_empty(), "--capacity-provider"),
            (self.no_build, "--no-build"),
        ];
        match given.iter().find(|(is_given, _)| *is_given) {
            Some((_, flag)) => Err(Failure::usage(format!("{flag} is not supported for {input}"))),
            None => Ok(()),
        }
    }

    fn set_capacity(&self, manifest: &mut Manifest) {
        for request in manifest.services.iter_mut().map(|wanted| &mut wanted.request) {
            let is_set = request.launch_type.is_some() || !request.capacity_provider_strategy.is_empty();
            if !is_set && request.scheduling_strategy() != SchedulingStrategy::Daemon {
                request.capacity_provider_strategy.clone_from(&self.capacity_provider);
            }
        }
    }

    fn options(&self, only_text: Option<String>, stdin: Option<String>) -> load::Options {
        // `--name` accepts names that Compose would reject, so normalise those.
        let name = self.name.as_ref().map(|name| {
            let plain = manifest::plain_name(name);
            if name.replace('_', "-") == plain { name.clone() } else { plain }
        });
        // A pipe cannot be read twice, so pass on the text that was already read.
        let piped = only_text.filter(|_| self.file.iter().all(|file| !Path::new(file).is_file()));
        load::Options {
            files: if piped.is_some() {
                vec!["-".into()]
            } else {
                self.file.iter().map(PathBuf::from).collect()
            },
            name,
            profiles: self.compose_profile.clone(),
            services: self.selection.services.clone(),
            env_files: self.env_file.clone(),
            stdin: piped.or(stdin),
            dir: None,
        }
    }

    /// Returns a manifest's normalised name, from `--name`, the document or its directory. Earlier releases named
    /// Compose projects this way too.
    fn plain_name(&self, document: Option<&serde_json::Value>) -> String {
        let dir = || {
            let file =
                Some(self.file.first().map_or("compose.yaml", String::as_str)).filter(|file| *file != "-")?;
            Some(std::path::absolute(file).ok()?.parent()?.file_name()?.to_string_lossy().into_owned())
        };
        let name = self.name.clone().or_else(|| Some(document?.get("name")?.as_str()?.to_owned()));
        manifest::plain_name(&name.or_else(dir).unwrap_or_default())
    }

    async fn apply(
        &self,
        context: &Context,
        session: &Session,
        wanted: &Manifest,
        images: Vec<Step>,
        storage: &Storage,
    ) -> Result<Option<RunTaskRequest>, Failure> {
        let mut plan = Box::pin(change::plan(session, wanted, self.prune)).await?;
        plan.steps.splice(..0, images);
        let notes = Box::pin(volume::check(session, wanted, &plan, storage)).await?;
        if self.one_off.is_none() {
            show(context, &plan.steps, &notes::merge(&[&wanted.notes[..], &notes].concat()), &wanted.unsent)?;
        } else {
            // Standard output belongs to the task.
            for one in wanted.services.iter().filter(|one| !one.is_one_off) {
                if plan.changes(change::Resource::Service, one.request.service_name()) {
                    context.output.note(&format!("Deploying {} first.", one.request.service_name()));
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

fn show(context: &Context, steps: &[Step], notes: &[String], unsent: &[String]) -> Result<(), Failure> {
    let document: Vec<_> = steps.iter().map(Step::document).collect();
    let changed = || steps.iter().filter(|step| step.kind != Kind::Unchanged);
    context.output.document(
        &document,
        || changed().map(|step| step.name.clone()).collect(),
        || {
            let line = |step: &Step| {
                let (sign, ink) = match step.kind {
                    Kind::New => ("+", TextStyle::Green),
                    Kind::Changed => ("~", TextStyle::Bold),
                    Kind::Removed => ("-", TextStyle::Red),
                    Kind::Unchanged => ("=", TextStyle::Dim),
                };
                context.output.styled(ink, &format!("{sign} {}", terminal::one_line(&step.text()))) + "\n"
            };
            steps.iter().map(line).collect()
        },
    )?;
    for note in notes.iter().chain(unsent) {
        context.output.note(note);
    }
    if changed().next().is_none() && unsent.is_empty() {
        context.output.note("No changes.");
    }
    Ok(())
}

fn print(context: &Context, document: &serde_json::Value) -> Result<Exit, Failure> {
    context.output.document(document, Vec::new, || terminal::escape_json(&format!("{document:#}\n")))?;
    Ok(Exit::Success)
}

fn invalid(errors: &[String]) -> Failure {
    match errors {
        [only] => Failure::usage(only),
        all => {
            Failure::usage(format!("the Compose project has {} errors:\n  {}", all.len(), all.join("\n  ")))
        }
    }
}
