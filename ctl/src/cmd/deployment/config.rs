//! `berth config`: shows and changes the variables, secrets, volumes and release command of any service.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_proto::admin::v1::{ConfigurationChanges, ConfigureServiceRequest};
use berth_proto::convention;
use berth_proto::ecs::v1 as ecs;
use clap::{Args, Subcommand};

use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::subject::{Access, complete_names};
use crate::time::parse_duration;
use crate::view::service::primary;
use crate::wait::release::until_released;
use crate::wait::service::until_deployed;
use crate::{api, syntax};

mod flags;
pub(crate) mod redeploy;
mod show;

pub(crate) use flags::SetFlags;

/// Change a service's variables, secrets, volumes and release command
#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Show the configuration of a service, without the values of secrets
    #[command(visible_aliases = ["list", "ls"])]
    Show(Target),
    /// Add or change settings and deploy them; the others stay
    #[command(after_help = "\
See docs/deploy/configuration.md.

Examples:
  berth config set web LOG_LEVEL=debug WORKERS=4
  berth config set web --env-file .env --secret DATABASE_URL
  berth config set web --volume uploads:/app/uploads
  berth config set web --release './manage.py migrate'")]
    Set {
        #[command(flatten)]
        target: Target,
        /// Variables as NAME=VALUE, or NAME to use the local value
        #[arg(value_parser = syntax::environment, value_name = "NAME=VALUE")]
        variables: Vec<ecs::KeyValuePair>,
        #[command(flatten)]
        flags: Box<SetFlags>,
        #[command(flatten)]
        rollout: Rollout,
    },
    /// Remove settings and deploy; stored secrets and the data of volumes are kept
    #[command(
        after_help = "Examples:\n  berth config unset web LOG_LEVEL\n  berth config unset web --volume uploads --release"
    )]
    Unset {
        #[command(flatten)]
        target: Target,
        /// Variables or secrets
        names: Vec<String>,
        /// Detach a volume, by its name or its path in the container
        #[arg(short, long, value_name = "NAME")]
        volume: Vec<String>,
        /// Remove the release command
        #[arg(long)]
        release: bool,
        #[command(flatten)]
        rollout: Rollout,
    },
}

/// The container to configure
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The service
    service: String,
    /// The container [default: the only essential one]
    #[arg(long, value_name = "NAME")]
    container: Option<String>,
}

/// Options for waiting for a deployment
#[derive(Debug, Args)]
pub(crate) struct Rollout {
    /// Do not wait for the deployment
    #[arg(short, long)]
    detach: bool,
    /// Maximum time to wait; exits with 4 on timeout
    #[arg(long, value_parser = parse_duration, default_value = "10m", value_name = "TIME")]
    timeout: Duration,
}

// === impl Config ===

impl Config {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let has_files = matches!(&self, Self::Set { flags, .. } if flags.has_env_files());
        let (mut target, changes, rollout) = match self {
            Self::Show(mut target) => {
                let session = target.connect(context, Access::Read).await?;
                let (service, definition, at) = target.load(&session).await?;
                return show::print(context, &service, &definition.container_definitions[at])
                    .map(|()| Exit::Success);
            }
            Self::Set { target, variables, flags, rollout } => {
                (target, flags.read(&variables, &[])?, rollout)
            }
            Self::Unset { target, names, volume, release, rollout } => (
                target,
                ConfigurationChanges {
                    unset: Vec::from_iter(BTreeSet::from_iter(names)),
                    detach: volume,
                    remove_release_command: release,
                    ..Default::default()
                },
                rollout,
            ),
        };
        if changes == ConfigurationChanges::default() && !has_files {
            return Err(Failure::usage("no setting was given").hint("`--help` shows examples"));
        }
        let session = target.connect(context, Access::Change).await?;
        Box::pin(target.change(context, &session, changes, &rollout)).await?;
        Ok(Exit::Success)
    }
}

// === impl Target ===

impl Target {
    /// Also completes the name of a service of the folder's project.
    async fn connect(&mut self, context: &Context, access: Access) -> Result<Session, Failure> {
        let session = context.connect()?;
        Box::pin(complete_names(context, &session, std::slice::from_mut(&mut self.service), access)).await?;
        Ok(session)
    }

    /// Returns the service, a copy of its task definition, and the index of the container.
    async fn load(
        &self,
        session: &Session,
    ) -> Result<(ecs::Service, ecs::RegisterTaskDefinitionRequest, usize), Failure> {
        let name = &self.service;
        let found = api::services(session, std::slice::from_ref(name)).await?.services.pop();
        let service = found.filter(|it| it.status() == "ACTIVE").ok_or_else(|| {
            Failure::rejected(format!("there is no service `{name}`"))
                .hint("`berth service list` shows the services of the cluster")
        })?;
        if service.task_definition().is_empty() {
            return Err(Failure::rejected(format!("service {name} is configured through its task sets")));
        }
        let definition = api::definition_copy(session, service.task_definition()).await?;
        let at = convention::container(&definition, self.container.as_deref()).map_err(Failure::usage)?;
        Ok((service, definition, at))
    }

    async fn change(
        &self,
        context: &Context,
        session: &Session,
        changes: ConfigurationChanges,
        rollout: &Rollout,
    ) -> Result<(), Failure> {
        let request = ConfigureServiceRequest {
            cluster: session.cluster.clone(),
            service: api::service_name(&self.service),
            container: self.container.clone().unwrap_or_default(),
            changes: Some(changes),
            ..Default::default()
        };
        let response = Box::pin(session.client.call(request)).await?;
        response.notes.iter().for_each(|note| context.output.note(note));
        let updated = response.service.unwrap_or_default();
        rollout.wait(context, session, &updated).await?;
        if context.output.is_human_readable() {
            return Ok(());
        }
        show::print(context, &updated, &response.container.unwrap_or_default())
    }
}

// === impl Rollout ===

impl Rollout {
    pub(crate) async fn wait(
        &self,
        context: &Context,
        session: &Session,
        service: &ecs::Service,
    ) -> Result<(), Failure> {
        if !self.detach {
            let left = until_released(context, session, service, primary(service), self.timeout).await?;
            until_deployed(context, session, service.service_name(), primary(service), left).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
