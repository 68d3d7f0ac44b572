//! `berth up`: deploys a web service from a Dockerfile or an image, with a load balancer and autoscaling.

use std::path::PathBuf;
use std::time::Duration;

use berth_client::domain::check_login;
use berth_client::placement::require_support;
use berth_proto::admin::v1::{ConfigurationChanges, ConfigureServiceRequest, ConfigureServiceResponse};
use berth_proto::ecs::v1::{
    CreateExpressGatewayServiceRequest, Deployment, DescribeExpressGatewayServiceRequest,
    DescribeExpressGatewayServiceResponse, EcsExpressGatewayService, ExpressCpuArchitecture,
    ExpressGatewayContainer, ExpressGatewayScalingTarget, ExpressGatewayServiceConfiguration, KeyValuePair,
    PlacementStrategyList, UpdateExpressGatewayServiceRequest,
};
use clap::Args;

use super::application_login;
use super::config::SetFlags;
use crate::api;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::image::{self, Architecture, Build, Dockerfile, Mode};
use crate::syntax;
use crate::time::parse_duration;
use crate::wait::release::until_released;
use crate::wait::service::until_deployed;

/// The infrastructure role that AWS would use to create load balancers. Berth only displays this role.
const ROLE: &str = "arn:aws:iam::000000000000:role/ecsInfrastructureRole";
const ACTIVE: &str = "ACTIVE";

/// Deploy a web service from a Dockerfile or an image, and print its URL
#[derive(Debug, Args)]
#[command(after_help = "\
Creates a load-balanced, autoscaled service that rolls back a version that fails to start. Run it again to
update the given settings without downtime. With a folder, it builds the image with the local Docker and
pushes it to the cluster's registry. See docs/images.md and docs/configuration.md.

Examples:
  berth up web . --domain shop.example.com
  berth up wiki . --domain wiki.example.com --login=staff
  berth up web --image shop/web:1 --port 5000
  berth up web --image shop/web:2
  berth up web --set DEBUG=1 --min 2 --max 10
  berth up web . --env-file .env --secret DATABASE_URL --release './manage.py migrate'
  berth service delete web --force")]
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
    domains: super::domain::DomainArgs,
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
        let changes = self.settings.read(&self.set, &self.unset)?;
        // The client would refuse these too, but only after the build.
        let credentials = context.credentials();
        changes.environment.iter().try_for_each(|it| credentials.check(it.name(), it.value()))?;
        changes.secret_values.iter().try_for_each(|it| credentials.check(&it.name, &it.value))?;
        let session = context.connect()?;
        if self.placement.strategies()?.is_some() {
            require_support(&session, "`--placement-strategy`").await?;
        } else if self.placement.priority.is_some() {
            require_support(&session, "a priority").await?;
        }
        let mut known = find(&session, &self.name).await?;
        Box::pin(check_login(&session, self.login.setting().as_ref())).await?;
        self.domains.prepare(&session, &self.name).await?;
        if let Some(build) = build {
            let built = Box::pin(image::build(context, &session, &self.name, &build, Mode::Push)).await?;
            // Read the service again: another user may have changed it during the build.
            known = find(&session, &self.name).await?;
            let container = known.as_ref().and_then(current).and_then(|own| own.primary_container.as_ref());
            if self.port.is_none() {
                let (port, note) = port(container.and_then(|own| own.container_port), &built.ports);
                note.iter().for_each(|note| context.output.note(note));
                self.port = port;
            }
            (self.image, self.platform) = (Some(built.pushed.image_uri), built.architecture);
        }
        let response = Box::pin(self.deploy(context, &session, changes, known)).await?;
        let (target, deployed) =
            (response.target_configuration.map(deployment), response.service.unwrap_or_default());
        let service = describe(&session, deployed.service_arn()).await?;
        let memory = current(&service).map_or("", |own| own.memory());
        if target.is_none() && self.memory.is_none() && memory.parse().is_ok_and(|mib: u32| mib < 512) {
            context.output.note(&format!(
                "The hosts are small, so each task gets {memory} MiB. Use `--memory` to change that."
            ));
        }
        self.domains.add(&session, &self.name).await?;
        if !self.detach {
            let awaited = target.as_ref().or_else(|| deployed.deployments.first());
            let left = until_released(context, &session, &deployed, awaited, self.timeout).await?;
            until_deployed(context, &session, &self.name, target.as_ref(), left).await?;
        }
        let timeout = (!self.detach).then_some(self.timeout);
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
        mut changes: ConfigurationChanges,
        known: Option<EcsExpressGatewayService>,
    ) -> Result<ConfigureServiceResponse, Failure> {
        if known.is_none() && self.image.is_none() {
            let text = format!("service {} does not exist, and creating it requires an image", self.name);
            return Err(
                Failure::usage(text).hint("add `--image IMAGE`, or a folder with a Dockerfile, such as `.`")
            );
        }
        // `--env` overrides files, as in Docker.
        let is_free = |name: &str| self.environment.iter().all(|it| it.name() != name);
        changes.environment.retain(|it| is_free(it.name()));
        changes.secret_values.retain(|it| is_free(&it.name));
        changes.secrets.retain(|it| is_free(it.name()));
        changes.unset.retain(|name| is_free(name));
        let before =
            known.as_ref().and_then(current).and_then(|it| it.primary_container.clone()).unwrap_or_default();
        let container = self.container(before.clone());
        let strategies = self.placement.strategies()?;
        let request = ConfigureServiceRequest {
            cluster: session.cluster.clone(),
            service: self.name.clone(),
            container: String::new(),
            changes: Some(changes),
            create_express: known
                .is_none()
                .then(|| self.create(session, container.clone(), strategies.clone())),
            update_express: known.map(|known| self.update(&known, container, strategies)),
        };
        let response = match Box::pin(session.client.call(request.clone())).await {
            Err(failure)
                if failure.is("UnknownOperationException") && request.changes == Some(Default::default()) =>
            {
                Box::pin(deploy_directly(session, request, &before)).await?
            }
            result => result?,
        };
        response.notes.iter().for_each(|note| context.output.note(note));
        let is_gone = |old: &&KeyValuePair| {
            response
                .container
                .as_ref()
                .map_or(&self.environment, |it| &it.environment)
                .iter()
                .all(|new| new.name != old.name)
        };
        let gone: Vec<&str> = before.environment.iter().filter(is_gone).map(KeyValuePair::name).collect();
        if !self.environment.is_empty() && !gone.is_empty() {
            context.output.note(&format!("`--env` removes the variables {gone:?}. `--set` would keep them."));
        }
        Ok(response)
    }

    fn create(
        &self,
        session: &Session,
        container: ExpressGatewayContainer,
        placement_strategy: Option<PlacementStrategyList>,
    ) -> CreateExpressGatewayServiceRequest {
        CreateExpressGatewayServiceRequest {
            cluster: session.cluster(),
            service_name: Some(self.name.clone()),
            infrastructure_role_arn: Some(ROLE.to_owned()),
            health_check_path: self.health_check.clone().or_else(|| Some("/".to_owned())),
            primary_container: Some(container),
            health_check_grace_period_seconds: self.health_check_grace_period,
            cpu: self.cpu.map(|units| units.to_string()),
            memory: self.memory.map(|mib| mib.to_string()),
            cpu_architecture: self.architecture(),
            scaling_target: Some(self.scaling()),
            login: self.login.setting(),
            idle_seconds: self.sleep.idle_seconds(),
            expires_in_seconds: self.sleep.expires_in_seconds(),
            priority: self.placement.priority,
            placement_strategy,
            ..CreateExpressGatewayServiceRequest::default()
        }
    }

    fn update(
        &self,
        known: &EcsExpressGatewayService,
        container: ExpressGatewayContainer,
        placement_strategy: Option<PlacementStrategyList>,
    ) -> UpdateExpressGatewayServiceRequest {
        UpdateExpressGatewayServiceRequest {
            health_check_path: self.health_check.clone(),
            primary_container: Some(container),
            health_check_grace_period_seconds: self.health_check_grace_period,
            cpu: self.cpu.map(|units| units.to_string()),
            memory: self.memory.map(|mib| mib.to_string()),
            cpu_architecture: self
                .architecture()
                .filter(|new| current(known).and_then(|own| own.cpu_architecture) != Some(*new)),
            scaling_target: (self.least.is_some() || self.most.is_some()).then(|| self.scaling()),
            service_arn: known.service_arn.clone(),
            login: self.login.setting(),
            idle_seconds: self.sleep.idle_seconds(),
            expires_in_seconds: self.sleep.expires_in_seconds(),
            priority: self.placement.priority,
            placement_strategy,
            ..UpdateExpressGatewayServiceRequest::default()
        }
    }

    fn container(&self, mut container: ExpressGatewayContainer) -> ExpressGatewayContainer {
        container.image = self.image.clone().or(container.image);
        container.container_port = self.port.map(i32::from).or(container.container_port);
        if !self.environment.is_empty() {
            container.environment.clone_from(&self.environment);
        }
        if !self.command.is_empty() {
            container.command.clone_from(&self.command);
        }
        container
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

/// Deploys an image with controllers before 0.5.0, which lack `ConfigureService`.
async fn deploy_directly(
    session: &Session,
    request: ConfigureServiceRequest,
    before: &ExpressGatewayContainer,
) -> Result<ConfigureServiceResponse, Failure> {
    let mut response = ConfigureServiceResponse::default();
    if let Some(create) = request.create_express {
        session.client.call(create).await?;
    } else if let Some(mut update) = request.update_express {
        update.primary_container.take_if(|it| it == before);
        response.target_configuration =
            session.client.call(update).await?.service.and_then(|it| it.target_configuration);
    }
    response.service = api::services(session, &[request.service]).await?.services.pop();
    Ok(response)
}

/// Returns the active Express service of this name, or `None`. Fails if the name belongs to an ordinary service.
async fn find(session: &Session, name: &str) -> Result<Option<EcsExpressGatewayService>, Failure> {
    let found = api::services(session, &[name.to_owned()]).await?.services;
    let Some(service) = found.into_iter().find(|service| service.status() == ACTIVE) else { return Ok(None) };
    let described = describe(session, service.service_arn()).await;
    described.map(Some).map_err(|failure| {
        failure
            .hint("use `berth config` or `berth service update` for services that `berth up` did not create")
    })
}

async fn describe(session: &Session, arn: &str) -> Result<EcsExpressGatewayService, Failure> {
    let request = DescribeExpressGatewayServiceRequest {
        service_arn: Some(arn.to_owned()),
        ..DescribeExpressGatewayServiceRequest::default()
    };
    Ok(session.client.call(request).await?.service.unwrap_or_default())
}

/// Returns the deployment of an Express service configuration. The deployment's ID contains the number of the service
/// revision.
fn deployment(target: ExpressGatewayServiceConfiguration) -> Deployment {
    Deployment {
        id: target.service_revision_arn().rsplit('/').next().map(|number| format!("ecs-svc/{number}")),
        task_definition: target.task_definition_arn,
        created_at: target.created_at,
        ..Deployment::default()
    }
}

fn current(service: &EcsExpressGatewayService) -> Option<&ExpressGatewayServiceConfiguration> {
    service.active_configurations.first()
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
