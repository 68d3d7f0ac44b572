//! `berth history`, `rollback`, `cancel`, `restart`, `scale` and `down`. They resolve a name, and leave the work to the
//! code of `berth compose` and `berth service`.

use berth_client::deploy::deployed::{OWNER, tag};
use berth_client::deploy::{stopped, submit};
use berth_proto::admin::v1::CancelReleaseRequest;
use berth_proto::ecs::v1::Service;
use clap::Args;

use crate::cmd::deployment::apply::project;
use crate::cmd::deployment::apply::project::{Files, WaitLimit, lifecycle, releases};
use crate::cmd::deployment::service;
use crate::cmd::deployment::service::deployments;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::subject::{Access, Kind, Subject, owner, released_as};
use crate::wait::WaitArgs;

mod scale;

pub(crate) use scale::Scale;

/// List the releases of a project, or the deployments of a service
#[derive(Debug, Args)]
#[command(after_help = "\
See docs/deploy/releases.md.

Examples:
  berth history             the project of this folder
  berth history shop
  berth history shop 3      one release in full")]
pub(crate) struct History {
    #[command(flatten)]
    version: Version,
}

/// Return a project or a service to an earlier version; data stays as it is
#[derive(Debug, Args)]
#[command(after_help = "\
Without a number, returns to the last good version. A service of a larger project is rolled back alone. See docs/deploy/releases.md.

Examples:
  berth rollback            the project of this folder
  berth rollback web
  berth rollback shop 3 --dry-run")]
pub(crate) struct Rollback {
    #[command(flatten)]
    version: Version,
    #[command(flatten)]
    options: releases::RollbackOptions,
    /// Wait until the services are stable, which is the default
    #[arg(long = "wait", conflicts_with = "detach")]
    _wait: bool,
}

/// End the release in progress; what it has changed stays
#[derive(Debug, Args)]
pub(crate) struct Cancel {
    #[command(flatten)]
    version: Version,
}

/// Replace the tasks of projects or services
#[derive(Debug, Args)]
#[command(after_help = "\
A Compose service stops and then starts, as with Docker Compose. Any other service gets a rolling deployment, which
looks up the tag of its image again.

Examples:
  berth restart             the project of this folder
  berth restart web worker")]
pub(crate) struct Restart {
    /// Projects or services [default: the project of this folder]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    options: StopOptions,
}

/// Delete projects or services, with their load balancers; volumes stay
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  berth down                the project of this folder
  berth down shop --volumes")]
pub(crate) struct Down {
    /// Projects or services [default: the project of this folder]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Also delete the volumes of a Compose project with their data; external volumes and bind mounts stay
    #[arg(short, long)]
    volumes: bool,
    /// Also delete services that are no longer in the Compose file, which is the default with a name
    #[arg(long)]
    remove_orphans: bool,
    #[command(flatten)]
    options: StopOptions,
}

#[derive(Debug, Args)]
struct Version {
    /// A project or a service [default: the project of this folder]
    name: Option<String>,
    /// A number from `berth history`
    #[arg(value_name = "RELEASE")]
    number: Option<String>,
}

#[derive(Clone, Copy, Debug, Args)]
struct StopOptions {
    /// Stop Compose services that have data in a volume of their image that is not persistent
    #[arg(long)]
    discard_image_volumes: bool,
    #[command(flatten)]
    limit: WaitLimit,
}

/// Where the versions of a subject are recorded.
enum Record {
    Releases { project: String, release: Option<i32> },
    Deployments { service: Box<Service>, revision: Option<String> },
}

// === impl History ===

impl History {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        match Box::pin(self.version.record(&session, Access::Read)).await? {
            Record::Releases { project, release } => {
                Box::pin(releases::History { release }.run(context, &Files::of(project))).await?;
            }
            Record::Deployments { service, revision: Some(_) } => {
                let name = service.service_name();
                return Err(Failure::usage(format!(
                    "service {name} has deployments instead of numbered releases"
                ))
                .hint(format!("`berth service deployments {name} --details` shows them in full")));
            }
            Record::Deployments { service, revision: None } => {
                Box::pin(deployments::Deployments::of(service.service_name()).run(context, &session)).await?;
                if let Some((_, project)) = owner(&service).filter(|(kind, _)| *kind != Kind::Stack) {
                    context
                        .output
                        .note(&format!("`berth history {project}` shows the releases of its project."));
                }
            }
        }
        Ok(Exit::Success)
    }
}

// === impl Rollback ===

impl Rollback {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        let options = self.options;
        match Box::pin(self.version.record(&session, Access::Change)).await? {
            Record::Releases { project, release } => {
                Box::pin(releases::Rollback { release, options }.run(context, &Files::of(project))).await?;
            }
            Record::Deployments { service, revision } => {
                let name = service.service_name().to_owned();
                if options.dry_run || !options.replace_volume.is_empty() {
                    return Err(Failure::usage(
                        "--dry-run and --replace-volume are for the releases of a project",
                    )
                    .hint(format!("`berth service diff {name}` shows the last change of this service")));
                }
                let wait = WaitArgs { wait: !options.detach, timeout: options.limit.wait_timeout };
                Box::pin(deployments::Rollback { name, revision, wait }.run(context, &session)).await?;
            }
        }
        Ok(Exit::Success)
    }
}

// === impl Cancel ===

impl Cancel {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        match Box::pin(self.version.record(&context.connect()?, Access::Change)).await? {
            Record::Releases { project, release } => {
                Box::pin(releases::Cancel { release }.run(context, &Files::of(project))).await?;
                Ok(Exit::Success)
            }
            Record::Deployments { service, .. } => {
                let name = service.service_name();
                Err(Failure::usage(format!("service {name} has no releases of its own")).hint(format!(
                    "name its project, or take its deployment back with `berth rollback {name}`"
                )))
            }
        }
    }
}

// === impl Restart ===

impl Restart {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        for subject in Box::pin(find_all(&session, &self.names)).await? {
            if let Some((files, keys)) = in_compose(&subject) {
                Box::pin(self.options.stop(keys).restart(context, &files)).await?;
                continue;
            }
            for one in services(&subject)? {
                Box::pin(service::redeploy(context, &session, one.service_name(), &self.options.wait()))
                    .await?;
            }
        }
        Ok(Exit::Success)
    }
}

// === impl Down ===

impl Down {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        let subjects = Box::pin(find_all(&session, &self.names)).await?;
        for subject in subjects.iter().filter(|subject| in_compose(subject).is_none()) {
            services(subject)?.iter().try_for_each(|service| self.check(service))?;
        }
        for subject in &subjects {
            let Some((files, keys)) = in_compose(subject) else {
                Box::pin(self.delete(context, &session, subject)).await?;
                continue;
            };
            let remove_orphans = self.remove_orphans || !self.names.is_empty();
            let down =
                project::down::Down { volumes: self.volumes, remove_orphans, stop: self.options.stop(keys) };
            Box::pin(down.run(context, &files)).await?;
        }
        Ok(Exit::Success)
    }

    /// Checks a service that Compose has not deployed.
    fn check(&self, service: &Service) -> Result<(), Failure> {
        let name = service.service_name();
        match owner(service) {
            Some((Kind::Copilot, application)) => Err(Failure::usage(format!(
                "service {name} belongs to the Copilot application {application}"
            ))
            .hint("`berth apply --delete` in its workspace deletes an environment")),
            Some((Kind::Stack, stack)) => Err(Failure::usage(format!(
                "service {name} belongs to the stack {stack}, which would still list it"
            ))
            .hint(format!(
                "change the stack, or run `aws cloudformation delete-stack --stack-name {stack}`"
            ))),
            _ if self.volumes => {
                Err(Failure::usage(format!("--volumes is for Compose projects, and {name} is in none"))
                    .hint("nothing was deleted. Leave it out, and then use `berth volume delete`"))
            }
            _ => Ok(()),
        }
    }

    async fn delete(&self, context: &Context, session: &Session, subject: &Subject) -> Result<(), Failure> {
        let released = releases_of(session, subject).await?;
        if let Some(project) = &released {
            // A release in progress would create the services again.
            let request = CancelReleaseRequest {
                cluster: session.cluster.clone(),
                project: project.clone(),
                release: 0,
            };
            submit::send(session, request).await?;
        }
        let mut names = Vec::new();
        for service in services(subject)? {
            let name = service.service_name();
            if owner(service).is_some() {
                Box::pin(stopped::remove(context, session, name)).await?;
            } else {
                // Its load balancers are the user's own, or go with it.
                Box::pin(service::delete::force(session, name)).await?;
            }
            names.push(name.to_owned());
        }
        let timeout = self.options.limit.wait_timeout;
        Box::pin(service::delete::until_deleted(context, &session.for_waits(), &names, timeout)).await
    }
}

// === impl Version ===

impl Version {
    async fn record(mut self, session: &Session, access: Access) -> Result<Record, Failure> {
        // In `berth rollback 3`, the number is a release unless something has that name.
        if let Some(name) =
            self.name.as_ref().filter(|name| self.number.is_none() && name.parse::<u32>().is_ok())
            && Box::pin(Subject::candidates(session, name, access)).await?.is_empty()
        {
            self.number = self.name.take();
        }
        let subject = Box::pin(Subject::find(session, self.name.as_deref(), access)).await?;
        let Some(project) = releases_of(session, &subject).await? else {
            return Ok(Record::Deployments {
                service: Box::new(subject.only_service()?.clone()),
                revision: self.number,
            });
        };
        let parse = |text: String| {
            let number = text.parse::<i32>().ok().filter(|number| *number > 0);
            number.ok_or_else(|| Failure::usage(format!("`{text}` is not the number of a release")))
        };
        Ok(Record::Releases { project, release: self.number.map(parse).transpose()? })
    }
}

// === impl StopOptions ===

impl StopOptions {
    fn stop(self, keys: Vec<String>) -> lifecycle::Stop {
        let mut stop = lifecycle::Stop::of(keys, self.limit);
        stop.discard_image_volumes = self.discard_image_volumes;
        stop
    }

    fn wait(self) -> WaitArgs {
        WaitArgs { wait: true, timeout: self.limit.wait_timeout }
    }
}

/// Resolves every name before anything changes.
async fn find_all(session: &Session, names: &[String]) -> Result<Vec<Subject>, Failure> {
    if names.is_empty() {
        return Ok(vec![Box::pin(Subject::find(session, None, Access::Change)).await?]);
    }
    let mut subjects = Vec::new();
    for name in names {
        subjects.push(Box::pin(Subject::find(session, Some(name), Access::Change)).await?);
    }
    Ok(subjects)
}

/// Returns the project whose releases are those of the subject, and of nothing else.
async fn releases_of(session: &Session, subject: &Subject) -> Result<Option<String>, Failure> {
    match subject {
        Subject::Project(project) => Ok(match project.kind {
            Kind::Compose | Kind::Manifest => Some(project.name.clone()),
            Kind::Copilot => Some(format!("copilot/{}", project.name)),
            Kind::Stack => None,
        }),
        // The releases of `berth up` outlast their service, whose name a project may have taken since.
        Subject::Service(service) if owner(service).is_some() => Ok(None),
        Subject::Service(service) => {
            released_as(session, &format!("service/{}", service.service_name())).await
        }
    }
}

fn services(subject: &Subject) -> Result<&[Service], Failure> {
    match subject {
        Subject::Project(project) => project.require_deployed(),
        Subject::Service(service) => Ok(std::slice::from_ref(service)),
    }
}

/// Returns how `berth compose` would be told about the subject, if Compose has deployed it.
fn in_compose(subject: &Subject) -> Option<(Files, Vec<String>)> {
    match subject {
        Subject::Project(project) if project.is_here => Some((Files::default(), Vec::new())),
        Subject::Project(project) => {
            (project.kind == Kind::Compose).then(|| (Files::of(project.name.clone()), Vec::new()))
        }
        Subject::Service(service) => {
            let (Kind::Compose, project) = owner(service)? else { return None };
            let key = service.service_name().strip_prefix(tag(&service.tags, OWNER)?)?.strip_prefix('-')?;
            Some((Files::of(project.to_owned()), vec![key.to_owned()]))
        }
    }
}
