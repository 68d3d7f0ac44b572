//! `berth up`: deploys a web service from a Dockerfile or an image, with a load balancer and autoscaling.

use std::path::PathBuf;
use std::time::Duration;

use berth_client::deploy::submit::{self, Until};
use berth_client::domain::check_login;
use berth_client::express::{current, find};
use berth_proto::admin::v1::{
    ConfigurationChanges, DeployProjectRequest, ProjectContent, ProjectExpressService,
};
use berth_proto::ecs::v1::{
    DescribeExpressGatewayServiceResponse, EcsExpressGatewayService, ExpressCpuArchitecture,
    ExpressGatewayContainer, ExpressGatewayScalingTarget, KeyValuePair, UpdateExpressGatewayServiceRequest,
};
use clap::Args;

use super::application_login;
use super::config::SetFlags;
use crate::cmd::networking::domain::routing::until_targets_deployed;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::image::{self, Architecture, Build, Dockerfile, Mode};
use crate::syntax;
use crate::time::parse_duration;

/// Stands for the image in the check that precedes its build.
const UNBUILT_IMAGE: &str = "unbuilt";

/// Deploy a web service from a Dockerfile or an image, and print its URL
#[derive(Debug, Args)]
#[command(after_help = "\
Creates a load-balanced, autoscaled service that rolls back a version that fails to start. Run it again to
update the given settings without downtime. With a folder, it builds the image with the local Docker and
pushes it to the cluster's registry. See docs/deploy/images.md and docs/deploy/configuration.md.

Examples:
  berth up web . --domain shop.example.com
  berth up wiki . --domain wiki.example.com --login=staff
  berth up web --image shop/web:1 --port 5000
  berth up web --image shop/web:2
  berth up web --set DEBUG=1 --min 2 --max 10
  berth up web . --env-file .env --secret DATABASE_URL --release './manage.py migrate'
  berth rollback web
  berth down web")]
pub(crate) struct Up {
    /// Service name: letters, digits, - and _
    name: String,
    /// Build the image from this folder, which has a Dockerfile
    #[arg(conflicts_with = "image")]
    folder: Option<PathBuf>,
    /// The Dockerfile [default: FOLDER/Dockerfile]
    #[arg(short, long, requires = "folder", conflicts_with = "image")]
    file: Option<PathBuf>,
    /// Build argument as NAME=VALUE, or NAME to use the local value
    #[arg(long, requires = "folder", conflicts_with = "image", value_parser = syntax::environment, value_name = "NAME=VALUE")]
    build_arg: Vec<KeyValuePair>,
    /// The stage of the Dockerfile to build [default: the last]
    #[arg(long, requires = "folder", conflicts_with = "image", value_name = "STAGE")]
    target: Option<String>,
    /// Build for linux/amd64 or linux/arm64, and run on such hosts [default: that of the cluster's hosts]
    #[arg(long, requires = "folder", conflicts_with = "image", value_parser = Architecture::parse)]
    platform: Option<Architecture>,
    #[command(flatten)]
    domains: crate::cmd::networking::domain::DomainArgs,
    #[command(flatten)]
    login: application_login::LoginArgs,
    /// Container image [default: the current value]
    #[arg(long)]
    image: Option<String>,
    /// Container port [default: the current value, the EXPOSE of a built image, or 80]
    #[arg(long)]
    port: Option<u16>,
    /// Environment variable as NAME=VALUE, or NAME to use the local value. Replaces all current variables, unlike --set
    #[arg(short, long = "env", value_parser = syntax::environment, value_name = "NAME=VALUE")]
    environment: Vec<KeyValuePair>,
    /// Set one variable, and keep the others
    #[arg(long, value_parser = syntax::environment, value_name = "NAME=VALUE")]
    set: Vec<KeyValuePair>,
    /// Remove one variable or secret
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
    #[command(flatten)]
    settings: SetFlags,
    /// Health check path, which must return 200 [default: the current value, or /]
    #[arg(long, value_name = "PATH")]
    health_check: Option<String>,
    /// Whether a new version must pass the HEALTHCHECK of its image, if an earlier one has [default: the current value, or true]
    #[arg(long, value_name = "BOOL")]
    image_health_check: Option<bool>,
    /// How long the application may take to start: failed health checks are ignored until then [default: the current value, or 120]
    #[arg(long, visible_alias = "grace-period", value_name = "SECONDS", value_parser = clap::value_parser!(i32).range(0..))]
    health_check_grace_period: Option<i32>,
    /// CPU units per task, 1024 per core [default: the current value, or 256]
    #[arg(long, value_name = "UNITS")]
    cpu: Option<u32>,
    /// Memory per task [default: the current value, or 512; less if no host has room for two such tasks]
    #[arg(long, value_name = "MIB")]
    memory: Option<u32>,
    /// Minimum task count [default: 1]
    #[arg(long = "min", value_name = "COUNT", alias = "least")]
    least: Option<i32>,
    /// Maximum task count [default: 20, or the minimum with a volume]
    #[arg(long = "max", value_name = "COUNT", alias = "most")]
    most: Option<i32>,
    #[command(flatten)]
    sleep: super::sleep::SleepArgs,
    #[command(flatten)]
    placement: super::placement::PlacementArgs,
    /// Do not wait for the deployment
    #[arg(short, long)]
    detach: bool,
    /// If the deployment fails or times out, return to the version before it
    #[arg(long)]
    rollback_on_failure: bool,
    /// How long to watch each new version after it has become stable, and roll it back if it fails [default: 1m]
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    bake_time: Option<Duration>,
    /// Maximum time to wait; exits with 4 on timeout
    #[arg(long, value_parser = parse_duration, default_value = "10m", value_name = "TIME")]
    timeout: Duration,
    /// Container command
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

// === impl Up ===

impl Up {
    pub(crate) async fn run(mut self, context: &Context) -> Result<Exit, Failure> {
        let build = self.build()?;
        self.sleep.warn(context);
        let changes = self.settings.read(&self.set, &self.unset)?;
        // The client would refuse these too, but only after the build.
        let credentials = context.credentials();
        changes.environment.iter().try_for_each(|it| credentials.check(it.name(), it.value()))?;
        changes.secret_values.iter().try_for_each(|it| credentials.check(&it.name, &it.value))?;
        let session = context.connect()?;
        // An invalid name is reported as that of a service, and not of a project.
        find(&session, &self.name).await?;
        Box::pin(check_login(&session, self.login.setting().as_ref())).await?;
        if let Some(build) = build {
            let check = self.request(&session, changes.clone(), Some(UNBUILT_IMAGE.to_owned()))?;
            submit::send(&session, DeployProjectRequest { dry_run: true, ..check }).await?;
            let built = Box::pin(image::build(context, &session, &self.name, &build, Mode::Push)).await?;
            let known = find(&session, &self.name).await?;
            let container = known.as_ref().and_then(current).and_then(|own| own.primary_container.as_ref());
            if self.port.is_none() {
                let (port, note) = port(container.and_then(|own| own.container_port), &built.ports);
                note.iter().for_each(|note| context.output.note(note));
                self.port = port;
            }
            (self.image, self.platform) = (Some(built.pushed.image_uri), built.architecture);
        }
        let timeout = (!self.detach).then_some(self.timeout);
        let service = Box::pin(self.deploy(context, &session, changes, timeout)).await?;
        let urls = self.domains.finish(context, &session, &self.name, timeout).await?;
        let addresses = if urls.is_empty() { addresses(&service) } else { urls };
        self.login.advise(context, &addresses);
        let response = DescribeExpressGatewayServiceResponse { service: Some(service) };
        context.output.result(&response, || addresses.clone(), || addresses.join("\n") + "\n")?;
        Ok(Exit::Success)
    }

    fn build(&self) -> Result<Option<Build>, Failure> {
        let Some(dir) = &self.folder else { return Ok(None) };
        if !dir.is_dir() {
            let failure = Failure::usage(format!("{} is not a folder", dir.display()));
            return Err(
                failure.hint(format!("to deploy an image, run `berth up {} --image IMAGE`", self.name))
            );
        }
        let arguments =
            self.build_arg.iter().map(|pair| format!("--build-arg={}={}", pair.name(), pair.value()));
        let build = Build {
            context: dir.clone(),
            dockerfile: Dockerfile::Path(self.file.clone().unwrap_or_else(|| dir.join("Dockerfile"))),
            architectures: self.platform.into_iter().collect(),
            flags: arguments.chain(self.target.iter().map(|stage| format!("--target={stage}"))).collect(),
            variables: Vec::new(),
        };
        build.check().map_err(Failure::usage)?;
        Ok(Some(build))
    }

    fn architecture(&self) -> Option<i32> {
        self.platform.map(|platform| match platform {
            Architecture::Amd64 => ExpressCpuArchitecture::X8664.into(),
            Architecture::Arm64 => ExpressCpuArchitecture::Arm64.into(),
        })
    }

    async fn deploy(
        &self,
        context: &Context,
        session: &Session,
        changes: ConfigurationChanges,
        timeout: Option<Duration>,
    ) -> Result<EcsExpressGatewayService, Failure> {
        let (routing, mut targets) = (&self.domains.routing, Vec::new());
        if routing.changes().is_some() {
            targets = routing.targets(session, &self.name).await?;
            targets.retain(|it| it.service_name() != self.name);
        }
        let started = submit::send(session, self.request(session, changes, self.image.clone())?).await?;
        let until = if self.detach { Until::Changed } else { Until::Stable };
        submit::follow(context, session, started.release.unwrap_or_default(), until, self.timeout).await?;
        until_targets_deployed(context, session, &targets, timeout).await?;
        find(session, &self.name)
            .await?
            .ok_or_else(|| Failure::wait_failed(format!("service {} has been deleted", self.name)))
    }

    /// The request has only what the flags name, so it cannot undo another user's change.
    fn request(
        &self,
        session: &Session,
        mut changes: ConfigurationChanges,
        image: Option<String>,
    ) -> Result<DeployProjectRequest, Failure> {
        // `--env` overrides files, as in Docker.
        let is_free = |name: &str| self.environment.iter().all(|it| it.name() != name);
        changes.environment.retain(|it| is_free(it.name()));
        changes.secret_values.retain(|it| is_free(&it.name));
        changes.secrets.retain(|it| is_free(it.name()));
        changes.unset.retain(|name| is_free(name));
        let settings = UpdateExpressGatewayServiceRequest {
            health_check_path: self.health_check.clone(),
            primary_container: Some(ExpressGatewayContainer {
                image,
                container_port: self.port.map(i32::from),
                environment: self.environment.clone(),
                command: self.command.clone(),
                image_health_check: self.image_health_check,
                ..Default::default()
            }),
            health_check_grace_period_seconds: self.health_check_grace_period,
            cpu: self.cpu.map(|units| units.to_string()),
            memory: self.memory.map(|mib| mib.to_string()),
            cpu_architecture: self.architecture(),
            scaling_target: (self.least.is_some() || self.most.is_some()).then(|| self.scaling()),
            login: self.login.setting(),
            idle_seconds: self.sleep.idle_seconds(),
            expires_in_seconds: self.sleep.expires_in_seconds(),
            priority: self.placement.priority,
            placement_strategy: self.placement.strategies()?,
            ..Default::default()
        };
        let express = ProjectExpressService {
            name: self.name.clone(),
            settings: Some(settings),
            changes: Some(changes),
            domains: self.domains.requests(session, &self.name),
            routing: self.domains.routing.changes(),
            previous: None,
        };
        Ok(DeployProjectRequest {
            cluster: session.cluster.clone(),
            project: format!("service/{}", self.name),
            content: Some(ProjectContent { express: Some(express), ..Default::default() }),
            options: Some(berth_proto::admin::v1::ReleaseOptions {
                bake_seconds: self.bake_time.map(submit::seconds),
                ..submit::options(self.folder.as_deref(), self.timeout, self.rollback_on_failure)
            }),
            ..Default::default()
        })
    }

    fn scaling(&self) -> ExpressGatewayScalingTarget {
        ExpressGatewayScalingTarget {
            min_task_count: self.least,
            max_task_count: self.most,
            ..ExpressGatewayScalingTarget::default()
        }
    }
}

/// Returns the container port to set for a built image, and a note for the user if the port is a guess. An existing
/// service keeps its port, because the user may have chosen it with `--port`.
fn port(current: Option<i32>, exposed: &[u16]) -> (Option<u16>, Option<String>) {
    let list = exposed.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
    let note = |text: String| Some(format!("{text}. Use `--port` to change that."));
    match (current, exposed) {
        (Some(port), _) if exposed.is_empty() || exposed.iter().any(|one| i32::from(*one) == port) => {
            (None, None)
        }
        (Some(port), _) => {
            (None, note(format!("The image exposes {list}, and the service keeps port {port}")))
        }
        (None, []) => (None, note("The image has no EXPOSE, so requests go to port 80".to_owned())),
        (None, [only]) => (Some(*only), None),
        (None, [lowest, ..]) => {
            (Some(*lowest), note(format!("The image exposes {list}, and requests go to port {lowest}")))
        }
    }
}

fn addresses(service: &EcsExpressGatewayService) -> Vec<String> {
    let paths = current(service).into_iter().flat_map(|own| &own.ingress_paths);
    paths.map(|path| path.endpoint().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_service_takes_its_port_from_the_image() {
        for (current, exposed, expected) in [
            (None, &[8080][..], (Some(8080), false)),
            (None, &[80, 443], (Some(80), true)),
            (None, &[], (None, true)),
            (Some(443), &[80, 443], (None, false)),
            (Some(5000), &[80], (None, true)),
        ] {
            let (chosen, note) = port(current, exposed);
            assert_eq!((chosen, note.is_some()), expected, "{current:?} {exposed:?}");
        }
    }
}
