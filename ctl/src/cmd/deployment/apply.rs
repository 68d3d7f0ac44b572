//! `berth apply`: makes a cluster match a Compose project, a Copilot workspace or a manifest.

use std::path::{Path, PathBuf};

use berth_client::deploy::{
    Deployment, Preview, build, change, compose, condition, deployed, invalid, manifest, one_off, ports,
    pull, repository, selection, stopped, storage, submit, target, volume,
};
use berth_proto::admin::v1::DeployProjectResponse;
use berth_proto::ecs::v1::{CapacityProviderStrategyItem, RunTaskRequest};
use clap::Args;

use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::input;
use crate::syntax;
use crate::terminal;
use crate::wait::WaitArgs;

mod copilot;
pub(crate) mod imported;
mod plan;
pub(crate) mod project;

pub(crate) use compose::load::{env_file, items, text};
pub(crate) use manifest::{checksum, plain_name};

use compose::load;
use plan::{Detail, show, show_release};
use repository::Naming;

/// Deploy a Compose project, a Copilot workspace or a manifest
#[derive(Debug, Default, Args)]
#[command(after_help = "\
Reads Compose files, a Copilot workspace, or one manifest with `taskDefinitions` and `services` in the format of the ECS API.
It compares them with what is running and changes only what differs. See docs/deploy/compose.md and docs/aws/import.md.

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
    /// Wait, and undo the release's changes if it fails or exceeds --timeout
    #[arg(long)]
    rollback_on_failure: bool,
    /// How long to watch each new version after it has become stable, and roll it back if it fails [default: 1m]
    #[arg(long, value_parser = crate::time::parse_duration, value_name = "TIME")]
    bake_time: Option<std::time::Duration>,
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
            let is_named = self.name.is_some() || document["name"].is_string();
            let naming = if is_named { Naming::Explicit } else { Naming::Folder };
            let deployment = self.deployment();
            let review = shown(context, Detail::of(self.dry_run));
            Box::pin(deployment.named_manifest(context, &document, &former_name, naming, file, &review))
                .await?;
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
        project: load::Project,
        former_name: String,
    ) -> Result<Option<RunTaskRequest>, Failure> {
        let review = shown(context, Detail::of(self.dry_run));
        self.deployment().project(context, project, former_name, &review).await
    }

    fn deployment(&self) -> Deployment {
        Deployment {
            capacity_provider: self.capacity_provider.clone(),
            prune: self.prune,
            no_build: self.no_build,
            dry_run: self.dry_run,
            rollback_on_failure: self.rollback_on_failure,
            bake_time: self.bake_time,
            selection: self.selection.clone(),
            volumes: self.volumes.clone(),
            wait: self.wait.clone(),
            one_off: self.one_off.clone(),
        }
    }

    /// Rejects the options that do not apply to `input`, which is deployed as stacks.
    fn check_for_stacks(&self, input: &str) -> Result<(), Failure> {
        let given = [
            (!self.compose_profile.is_empty(), "--compose-profile"),
            (!self.env_file.is_empty(), "--env-file"),
            (!self.capacity_provider.is_empty(), "--capacity-provider"),
            (self.no_build, "--no-build"),
            (self.rollback_on_failure, "--rollback-on-failure"),
            (self.bake_time.is_some(), "--bake-time"),
        ];
        match given.iter().find(|(is_given, _)| *is_given) {
            Some((_, flag)) => Err(Failure::usage(format!("{flag} is not supported for {input}"))),
            None => Ok(()),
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
}

fn shown(
    context: &Context,
    detail: Detail,
) -> impl Fn(Preview<'_>, &DeployProjectResponse) -> Result<(), Failure> {
    move |preview, response| show_release(context, preview, response, detail)
}

fn print(context: &Context, document: &serde_json::Value) -> Result<Exit, Failure> {
    context.output.document(document, Vec::new, || terminal::escape_json(&format!("{document:#}\n")))?;
    Ok(Exit::Success)
}
