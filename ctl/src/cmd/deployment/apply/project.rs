//! `berth compose`: Docker Compose's commands for a project on a cluster. `up` and `run` deploy through [`Apply`].

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};

use super::compose::load;
use super::selection::Selection;
use super::{Apply, invalid, repository};
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::input;
use crate::time::parse_duration;

mod command;
pub(crate) mod down;
mod history;
mod inspect;
pub(crate) mod lifecycle;
mod logs;
mod members;
mod ps;
pub(crate) mod releases;
mod up;
mod wait;

const COUNTERPARTS: &str = "for top, use `exec SERVICE ps`; for stats, `berth top`; for events, `berth events`; for images, \
    `config --images`; for push, `build`; for scale, `berth scale` or `up --scale`";

/// Run Docker Compose's commands on a project
#[derive(Debug, Args)]
#[command(after_help = "\
Services have the names that the file gives them. With -p, only up, create, run, pull, build and config need the file. See docs/deploy/compose.md.

Examples:
  berth compose up -d
  berth compose logs -f web
  berth compose exec db psql -U postgres
  berth compose run --rm web ./manage.py migrate
  berth compose -p shop rollback
  berth compose -p shop down")]
pub(crate) struct Compose {
    #[command(flatten)]
    files: Files,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Default, Args)]
pub(crate) struct Files {
    /// A Compose file, or - for standard input; later files override earlier ones [default: compose.yaml]
    #[arg(short, long, value_name = "FILE")]
    file: Vec<String>,
    /// The project [default: COMPOSE_PROJECT_NAME, the file's `name`, or the name of its folder]
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// Enable the services of a Compose profile; --profile selects Berth's connection [default: COMPOSE_PROFILES]
    #[arg(long, value_name = "NAME")]
    compose_profile: Vec<String>,
    /// Read variables from this file instead of .env
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// The folder of .env and of relative paths [default: that of the first file]
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
    /// Whether the command changes nothing, and so may look at the project of another repository.
    #[arg(skip)]
    is_read_only: bool,
    /// Whether to ignore the files of the current folder, which may be those of another project.
    #[arg(skip)]
    is_name_only: bool,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Build and deploy the services
    Up(up::Up),
    /// Build and deploy the services that do not exist yet, without starting them
    Create(up::Create),
    /// Wait until the tasks of services have exited, and exit with their code
    Wait(wait::Wait),
    /// Delete the services, their load balancers and their networks; volumes stay
    Down(down::Down),
    /// List the releases, or show what one has changed
    History(releases::History),
    /// Bring all services back to an earlier release; data stays as it is
    Rollback(releases::Rollback),
    /// End the release in progress; what it has changed stays
    Cancel(releases::Cancel),
    /// List the tasks
    Ps(ps::Ps),
    /// Show the logs
    Logs(logs::Logs),
    /// Run a command in a running task of a service
    Exec(command::Exec),
    /// Run a command in a new task with the settings of a service
    Run(command::Run),
    /// Replace the tasks of services, without applying changes to the file
    Restart(lifecycle::Stop),
    /// Stop the tasks of services until `start` or `up`
    #[command(visible_alias = "kill")]
    Stop(lifecycle::Stop),
    /// Start stopped services
    Start(lifecycle::Start),
    /// Look for newer images, which the next `up` deploys
    Pull(up::Pull),
    /// Build the images and push them, without deploying
    Build(up::Build),
    /// Print the merged files; with -q, only check them
    Config(inspect::Config),
    /// Copy files to or from a task of a service
    Cp(command::Cp),
    /// List the projects of the cluster
    Ls(inspect::Ls),
    /// Print the address at which a port is published
    Port(inspect::Port),
    /// With --stop, stop the services; hosts remove stopped containers by themselves
    Rm {
        /// Stop the services
        #[arg(short, long)]
        stop: bool,
        /// Ask nothing, which is the default
        #[arg(short = 'f', long = "force")]
        _force: bool,
        #[command(flatten)]
        selected: lifecycle::Stop,
    },
    /// Print Berth's version
    Version(inspect::Version),
    #[command(hide = true, aliases = ["stats", "events", "images", "push", "scale"])]
    Top {
        #[arg(allow_hyphen_values = true)]
        _words: Vec<String>,
    },
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct WaitLimit {
    /// Maximum time to wait for services; exits with 4 on timeout
    #[arg(long, value_parser = parse_duration, default_value = "10m", value_name = "TIME")]
    pub(crate) wait_timeout: Duration,
}

/// Returns the value of `--profile` if no profile has that name.
fn unknown_profile(context: &Context) -> Option<&str> {
    let name = context.overrides.profile.as_deref()?;
    let known = crate::profile::Profiles::load(&context.home).ok()?.profiles;
    (!known.contains_key(name)).then_some(name)
}

// === impl Compose ===

impl Compose {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        Box::pin(self.run_verb(context)).await.map_err(|failure| match unknown_profile(context) {
            // Scripts for Docker Compose mean something else by `--profile`.
            Some(name) if failure.exit == Exit::Usage => failure.hint(format!(
                "for a Compose profile, use `--compose-profile {name}`. `--profile` selects Berth's connection"
            )),
            _ => failure,
        })
    }

    async fn run_verb(mut self, context: &Context) -> Result<Exit, Failure> {
        self.files.is_read_only = matches!(
            self.verb,
            Verb::History(_) | Verb::Ps(_) | Verb::Logs(_) | Verb::Wait(_) | Verb::Port(_)
        );
        let files = &self.files;
        match self.verb {
            Verb::Exec(exec) => return Box::pin(exec.run(context, files)).await,
            Verb::Run(run) => return Box::pin(run.run(context, files)).await,
            Verb::Up(up) => return Box::pin(up.run(context, files)).await,
            Verb::Wait(wait) => return Box::pin(wait.run(context, files)).await,
            Verb::Create(create) => Box::pin(create.run(context, files)).await,
            Verb::Down(down) => Box::pin(down.run(context, files)).await,
            Verb::History(history) => Box::pin(history.run(context, files)).await,
            Verb::Rollback(rollback) => Box::pin(rollback.run(context, files)).await,
            Verb::Cancel(cancel) => Box::pin(cancel.run(context, files)).await,
            Verb::Ps(ps) => Box::pin(ps.run(context, files)).await,
            Verb::Logs(logs) => Box::pin(logs.run(context, files)).await,
            Verb::Restart(stop) => Box::pin(stop.restart(context, files)).await,
            Verb::Stop(stop) => Box::pin(stop.run(context, files)).await,
            Verb::Start(start) => Box::pin(start.run(context, files)).await,
            Verb::Pull(pull) => Box::pin(pull.run(context, files)).await,
            Verb::Build(build) => Box::pin(build.run(context, files)).await,
            Verb::Config(config) => config.run(context, files),
            Verb::Cp(cp) => return Box::pin(cp.run(context, files)).await,
            Verb::Ls(ls) => Box::pin(ls.run(context)).await,
            Verb::Port(port) => Box::pin(port.run(context, files)).await,
            Verb::Rm { stop: true, selected, .. } => Box::pin(selected.run(context, files)).await,
            Verb::Rm { .. } => {
                context
                    .output
                    .note("Hosts remove stopped containers by themselves. `down` deletes services.");
                Ok(())
            }
            Verb::Version(version) => version.run(context),
            Verb::Top { .. } => {
                Err(Failure::usage("`berth compose` does not have this command").hint(COUNTERPARTS))
            }
        }?;
        Ok(Exit::Success)
    }
}

// === impl Files ===

impl Files {
    /// Selects a deployed project by its name.
    pub(crate) fn of(project: String) -> Self {
        Self { project_name: Some(project), is_name_only: true, ..Self::default() }
    }

    fn apply(&self, services: &[String]) -> Apply {
        Apply {
            file: self.file.clone(),
            name: self.project_name.clone(),
            compose_profile: self.compose_profile.clone(),
            env_file: self.env_file.clone(),
            selection: Selection { services: services.to_vec(), ..Selection::default() },
            ..Apply::default()
        }
    }

    /// Fails if the command would change the project `deployed_as` only because another repository has a folder of the
    /// same name. A deployment makes this check by itself.
    async fn check_repository(
        &self,
        session: &Session,
        project: &load::Project,
        deployed_as: &str,
    ) -> Result<(), Failure> {
        if self.is_read_only || !project.name_is_from_folder {
            return Ok(());
        }
        Box::pin(repository::check_folder(session, deployed_as, &project.dir)).await
    }

    /// Reads the project, with the profiles of `services` active.
    fn load(&self, services: &[String]) -> Result<load::Project, Failure> {
        let stdin = self.file.iter().any(|file| file == "-").then(|| input::read_text("-")).transpose()?;
        let piped = match self.file.as_slice() {
            [file] if file != "-" && !Path::new(file).is_file() => Some(input::read_text(file)?),
            _ => None,
        };
        load::load(&load::Options {
            dir: self.project_directory.clone(),
            ..self.apply(services).options(piped, stdin)
        })
        .map_err(|errors| invalid(&errors))
    }
}
