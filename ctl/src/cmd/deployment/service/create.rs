//! `berth service create`: creates a service from flags or a file.

use berth_client::placement::require_support;
use berth_proto::admin::v1::ExposeServiceRequest;
use berth_proto::ecs::v1::{
    CreateServiceRequest, CreateServiceResponse, LaunchType, SchedulingStrategy, ServiceConnectConfiguration,
    ServiceConnectService, Tag,
};
use clap::Args;

use super::expose::Expose;
use super::settings::Settings;
use crate::api;
use crate::cmd::deployment::task::{client_token, launch_type};
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::input;
use crate::syntax;
use crate::wait::WaitArgs;

/// Create a service
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  berth service create web --task-definition web --desired-count 3 --wait
  berth service create web -t web:7 -n 6 --placement-strategy spread=zone
  berth service create web -t web --port 8080 --expose 80
  berth service create web -t web --port 8080 --expose 80 --strategy canary=5%/10m
  berth service create api -t api --connect http
  berth service create agent -t agent --daemon
  berth service create -f service.yaml --wait")]
pub(crate) struct Create {
    /// Service name: letters, digits, - and _ [default: the file's serviceName]
    name: Option<String>,
    #[command(flatten)]
    settings: Settings,
    /// Run one task on every instance
    #[arg(long, conflicts_with = "desired_count")]
    daemon: bool,
    /// The launch type
    #[arg(long, value_parser = launch_type, value_name = "TYPE", conflicts_with = "capacity_provider")]
    launch_type: Option<LaunchType>,
    /// A tag, as KEY=VALUE
    #[arg(long = "tag", value_parser = syntax::tag, value_name = "KEY=VALUE")]
    tags: Vec<Tag>,
    /// Publish this named port mapping through Service Connect, under the service's name
    #[arg(long, value_name = "PORT-NAME")]
    connect: Option<String>,
    #[command(flatten)]
    expose: Expose,
    #[command(flatten)]
    wait: WaitArgs,
}

// === impl Create ===

impl Create {
    pub(super) async fn run(mut self, context: &Context, session: &Session) -> Result<(), Failure> {
        let (is_connected, moves_traffic) = (self.connect.is_some(), self.settings.moves_traffic());
        self.settings.sleep.warn(context);
        let request = self.request(session)?;
        let Self { wait, expose, .. } = self;
        // The request file may name a cluster other than the session's.
        let session = session.in_cluster(request.cluster());
        if request.priority.is_some() {
            require_support(&session, "a priority").await?;
        }
        let ports = Vec::from_iter(expose.port(request.service_name()));
        let (response, urls) = if ports.is_empty() && (!moves_traffic || request.load_balancers.is_empty()) {
            (session.client.call(request).await?, Vec::new())
        } else {
            let request = ExposeServiceRequest {
                cluster: session.cluster.clone(),
                service: request.service_name().to_owned(),
                ports,
                shifts_traffic: Some(moves_traffic),
                create: Some(request),
                ..Default::default()
            };
            let exposed = Box::pin(session.client.call(request)).await?;
            exposed.notes.iter().for_each(|note| context.output.prompt(note));
            (CreateServiceResponse { service: exposed.service }, exposed.opened)
        };
        super::show_changed(context, &session, &response, response.service.as_ref(), &wait).await?;
        if is_connected {
            for name in api::discovery_names(&session, response.service.iter()).await {
                let reported = name.name.unwrap_or_default().name;
                context.output.note(&format!("Tasks reach it at {reported}:{}", name.port));
            }
        }
        for url in urls {
            context.output.note(&format!("It is available at {}", url.replace(":80/", "/")));
        }
        Ok(())
    }

    fn request(&mut self, session: &Session) -> Result<CreateServiceRequest, Failure> {
        let mut request: CreateServiceRequest = match self.settings.file.take() {
            Some(file) => input::message_of(&input::read_document(&file)?, &file)?,
            None => CreateServiceRequest::default(),
        };
        let settings = &self.settings;
        request.deployment_configuration = settings.deployment(request.deployment_configuration.take());
        request.cluster = request.cluster.or_else(|| session.cluster());
        request.service_name = self.name.take().or(request.service_name);
        request.task_definition = settings.task_definition.clone().or(request.task_definition);
        request.desired_count = settings.desired_count.or(request.desired_count);
        request.idle_seconds = settings.sleep.idle_seconds().or(request.idle_seconds);
        request.expires_in_seconds = settings.sleep.expires_in_seconds().or(request.expires_in_seconds);
        request.launch_type = self.launch_type.map(i32::from).or(request.launch_type);
        request.enable_ecs_managed_tags =
            settings.enable_ecs_managed_tags.or(request.enable_ecs_managed_tags);
        request.propagate_tags = settings.propagate_tags.map(i32::from).or(request.propagate_tags);
        request.health_check_grace_period_seconds =
            settings.health_check_grace_period.or(request.health_check_grace_period_seconds);
        request.enable_execute_command = settings.enable_execute_command.or(request.enable_execute_command);
        request.availability_zone_rebalancing =
            settings.availability_zone_rebalancing.map(i32::from).or(request.availability_zone_rebalancing);
        if self.daemon {
            request.scheduling_strategy = Some(SchedulingStrategy::Daemon.into());
        } else if request.desired_count.is_none()
            && request.scheduling_strategy() != SchedulingStrategy::Daemon
        {
            request.desired_count = Some(1);
        }
        if !settings.capacity_provider.is_empty() {
            request.capacity_provider_strategy.clone_from(&settings.capacity_provider);
            request.launch_type = None;
        }
        request.priority = settings.placement.priority.or(request.priority);
        if let Some(list) = settings.placement.strategies()? {
            request.placement_strategy = list.items;
        }
        if !settings.placement_constraint.is_empty() {
            request.placement_constraints.clone_from(&settings.placement_constraint);
        }
        request.network_configuration = settings.network.apply_to(request.network_configuration.take());
        if let Some(port_name) = self.connect.take() {
            request.service_connect_configuration = Some(connect(port_name, request.service_name.clone()));
        }
        request.tags.append(&mut self.tags);
        request.client_token.get_or_insert_with(client_token);
        complete(request)
    }
}

/// Returns a Service Connect configuration that publishes one port in the cluster's default namespace.
fn connect(port_name: String, discovery_name: Option<String>) -> ServiceConnectConfiguration {
    let port = ServiceConnectService { port_name: Some(port_name), discovery_name, ..Default::default() };
    ServiceConnectConfiguration { enabled: Some(true), services: vec![port], ..Default::default() }
}

fn complete(request: CreateServiceRequest) -> Result<CreateServiceRequest, Failure> {
    if request.service_name().is_empty() {
        return Err(Failure::usage("the service has no name").hint("`berth service create NAME ...`"));
    }
    if request.task_definition().is_empty() {
        return Err(Failure::usage(format!("service {} has no task definition", request.service_name()))
            .hint(
                "add `--task-definition FAMILY`; `berth task-definition families` shows what is registered",
            ));
    }
    Ok(request)
}
