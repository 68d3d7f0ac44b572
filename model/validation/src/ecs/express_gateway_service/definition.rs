//! Converts between the task settings of an Express service and a task definition.

use std::collections::BTreeSet;

use berth_proto::AwsName as _;
use berth_proto::convention::IMAGE_HEALTH_LABEL;
use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::enums;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ServiceKey, TaskDefinitionKey};
use berth_types::ecs::task_definition::{NO_EXECUTION_ROLE, TaskDefinition};

use crate::Admission;
use crate::draft::Draft;
use crate::ecs::task_definition;

/// The name of the container that receives requests. `PORT_NAME` names its port. Source: ECS API,
/// `CreateExpressGatewayService.taskDefinitionArn`.
const CONTAINER: &str = "Main";
const PORT_NAME: &str = "main";
const PORT: i32 = 80;
/// The names of the further ports, to which paths of domains go, begin with this.
const PATH_PORT_PREFIX: &str = "path-";
/// The default CPU units of a task.
pub const CPU: &str = "256";
/// The default memory of a task.
pub const MEMORY_MIB: &str = "512";

/// The task settings in a request that creates or updates an Express service.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TaskSettings {
    pub(super) container: Option<pb::ExpressGatewayContainer>,
    pub(super) execution_role_arn: Option<String>,
    pub(super) task_role_arn: Option<String>,
    pub(super) cpu: Option<String>,
    pub(super) memory: Option<String>,
    pub(super) architecture: Option<i32>,
    pub(super) storage: Option<pb::ExpressGatewayStorage>,
    /// An existing task definition to use. It cannot be combined with the other fields.
    pub(super) definition: Option<String>,
    /// The further ports to which paths of domains go.
    pub(super) path_ports: BTreeSet<i32>,
}

/// Registers the generated task definition of an Express service with exactly these further ports.
pub(crate) fn with_path_ports(
    service: &ServiceKey,
    path_ports: BTreeSet<i32>,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<TaskDefinitionKey, ApiError> {
    let known = current(service, draft.view())
        .cloned()
        .ok_or_else(|| ApiError::client("TaskDefinition not found."))?;
    let settings = TaskSettings::of(&known);
    // Generating a user's own task definition again would lose the settings that Express services do not have.
    let is_generated =
        settings.clone().register(service, &mut Draft::new(draft.view(), admission), admission)? == known.key;
    if !is_generated {
        return Ok(known.key);
    }
    TaskSettings { path_ports, ..settings }.register(service, draft, admission)
}

// === impl TaskSettings ===

impl TaskSettings {
    /// Extracts the task settings from a task definition, whether generated or supplied by the user.
    pub(super) fn of(definition: &TaskDefinition) -> Self {
        let own = &definition.definition;
        let main = own.container_definitions.iter().find(|container| container.name() == CONTAINER);
        let platform = own.runtime_platform.map(|platform| platform.cpu_architecture());
        Self {
            container: main.map(described),
            path_ports: main
                .iter()
                .flat_map(|main| main.port_mappings.iter().skip(1))
                .filter_map(|it| it.container_port)
                .collect(),
            storage: main.map(|main| storage(own, main)),
            execution_role_arn: own.execution_role_arn.clone(),
            task_role_arn: own.task_role_arn.clone(),
            cpu: own.cpu.clone(),
            memory: own.memory.clone(),
            architecture: platform.and_then(|platform| match platform {
                pb::CpuArchitecture::X8664 => Some(pb::ExpressCpuArchitecture::X8664.into()),
                pb::CpuArchitecture::Arm64 => Some(pb::ExpressCpuArchitecture::Arm64.into()),
                pb::CpuArchitecture::Unspecified => None,
            }),
            definition: None,
        }
    }

    /// Returns whether no field is set.
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Fills in the unset fields from `before`.
    pub(super) fn merged_onto(self, before: Self) -> Self {
        Self {
            container: self.container.or(before.container),
            path_ports: before.path_ports,
            execution_role_arn: self.execution_role_arn.or(before.execution_role_arn),
            task_role_arn: self.task_role_arn.or(before.task_role_arn),
            cpu: self.cpu.or(before.cpu),
            storage: self.storage.or(before.storage),
            memory: self.memory.or(before.memory),
            architecture: self.architecture.or(before.architecture),
            definition: None,
        }
    }

    /// Returns the task definition for these settings: the one named by `definition`, or the service's current one if
    /// nothing changed. Otherwise adds a command to `draft` that registers a new revision.
    pub(super) fn register(
        self,
        service: &ServiceKey,
        draft: &mut Draft,
        admission: &mut Admission,
    ) -> Result<TaskDefinitionKey, ApiError> {
        let Some(reference) = &self.definition else {
            let memory = self.memory.clone().or_else(|| small_default(draft.view(), service));
            let request = Self { memory, ..self }.request(service, &draft.view().scope().region)?;
            let (key, command) = task_definition::register(&request, draft.view(), admission)?;
            let known = current(service, draft.view());
            if let (Command::RegisterTaskDefinition(made), Some(known)) = (&command, known)
                && made.definition == known.definition
            {
                return Ok(known.key.clone());
            }
            return draft.add(command).map(|()| key);
        };
        if !(Self { definition: None, ..self.clone() }).is_empty() {
            return Err(ApiError::invalid(
                "taskDefinitionArn cannot be combined with primaryContainer, executionRoleArn, taskRoleArn, \
                 cpu, memory or cpuArchitecture.",
            ));
        }
        let found = name::usable_task_definition(Some(reference), draft.view())?;
        port_name(found)?;
        Ok(found.key.clone())
    }

    fn request(
        self,
        service: &ServiceKey,
        region: &str,
    ) -> Result<pb::RegisterTaskDefinitionRequest, ApiError> {
        let container = self.container.unwrap_or_default();
        if container.image().is_empty() {
            return Err(ApiError::invalid("primaryContainer.image can not be blank."));
        }
        let architecture = enums::member::<pb::ExpressCpuArchitecture>("cpuArchitecture", self.architecture)?;
        let architecture = match architecture {
            Some(pb::ExpressCpuArchitecture::Arm64) => Some(pb::CpuArchitecture::Arm64),
            Some(pb::ExpressCpuArchitecture::X8664) => Some(pb::CpuArchitecture::X8664),
            Some(pb::ExpressCpuArchitecture::Unspecified) | None => None,
        };
        let mut family = format!("{}-{}", service.cluster, service.name);
        family.truncate(name::NAME_LENGTH);
        let storage = self.storage.unwrap_or_default();
        let mut main = main(container, self.execution_role_arn.is_some(), (service, region));
        let first = main.port_mappings[0].clone();
        for port in self.path_ports.into_iter().filter(|port| *port != first.container_port()) {
            let name = Some(format!("{PATH_PORT_PREFIX}{port}"));
            main.port_mappings.push(pb::PortMapping { name, container_port: Some(port), ..first.clone() });
        }
        Ok(pb::RegisterTaskDefinitionRequest {
            family: Some(family),
            container_definitions: vec![pb::ContainerDefinition {
                mount_points: storage.mount_points,
                ..main
            }],
            tags: vec![pb::Tag {
                key: Some(berth_types::retention::TAG.to_owned()),
                value: Some("true".to_owned()),
            }],
            volumes: storage.volumes,
            execution_role_arn: self.execution_role_arn,
            task_role_arn: self.task_role_arn,
            network_mode: Some(pb::NetworkMode::Awsvpc.into()),
            requires_compatibilities: vec![pb::Compatibility::Fargate.into()],
            cpu: Some(self.cpu.unwrap_or_else(|| CPU.to_owned())),
            memory: Some(self.memory.unwrap_or_else(|| MEMORY_MIB.to_owned())),
            runtime_platform: architecture.map(|architecture| pb::RuntimePlatform {
                cpu_architecture: Some(architecture.into()),
                operating_system_family: Some(pb::OsFamily::Linux.into()),
            }),
            ..pb::RegisterTaskDefinitionRequest::default()
        })
    }
}

/// Returns less than AWS's default memory if no host has room for two such tasks, which a deployment needs.
fn small_default(view: &State, service: &ServiceKey) -> Option<String> {
    let half = berth_state::ecs::view::room::largest_host_mib(view, &service.cluster)? / 2;
    (half < 512).then(|| (1_u32 << half.max(32).ilog2()).to_string())
}

/// Builds the definition of the main container. Logging to `awslogs` is enabled if the request configures it or
/// supplies an execution role, which AWS requires for logging.
fn main(
    container: pb::ExpressGatewayContainer,
    has_role: bool,
    (service, region): (&ServiceKey, &str),
) -> pb::ContainerDefinition {
    let is_kept = has_role || container.aws_logs_configuration.is_some();
    let given = container.aws_logs_configuration.unwrap_or_default();
    let text =
        |given: Option<String>, otherwise: String| given.filter(|text| !text.is_empty()).unwrap_or(otherwise);
    let group = text(given.log_group, format!("/aws/ecs/{}/{}", service.cluster, service.name));
    let options = [
        ("awslogs-group", group),
        ("awslogs-region", region.to_owned()),
        ("awslogs-stream-prefix", text(given.log_stream_prefix, "ecs".to_owned())),
        ("awslogs-create-group", "true".to_owned()),
    ];
    let credentials = container.repository_credentials.and_then(|given| given.credentials_parameter);
    let labels = [
        (!has_role && !container.secrets.is_empty()).then_some(NO_EXECUTION_ROLE),
        container.image_health_check.map(|runs| (IMAGE_HEALTH_LABEL, if runs { "true" } else { "false" })),
    ];
    pb::ContainerDefinition {
        name: Some(CONTAINER.to_owned()),
        image: container.image,
        essential: Some(true),
        port_mappings: vec![pb::PortMapping {
            name: Some(PORT_NAME.to_owned()),
            container_port: Some(container.container_port.unwrap_or(PORT)),
            protocol: Some(pb::TransportProtocol::Tcp.into()),
            ..pb::PortMapping::default()
        }],
        command: container.command,
        environment: container.environment,
        secrets: container.secrets,
        docker_labels: labels
            .into_iter()
            .flatten()
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        repository_credentials: credentials
            .map(|arn| pb::RepositoryCredentials { credentials_parameter: Some(arn) }),
        log_configuration: is_kept.then(|| pb::LogConfiguration {
            log_driver: Some(pb::LogDriver::Awslogs.into()),
            options: options.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            ..pb::LogConfiguration::default()
        }),
        ..pb::ContainerDefinition::default()
    }
}

/// Returns the persistent volumes of the main container, which an update keeps unless it names others.
fn storage(definition: &pb::TaskDefinition, main: &pb::ContainerDefinition) -> pb::ExpressGatewayStorage {
    let (mut volumes, mut mount_points) = (definition.volumes.clone(), main.mount_points.clone());
    volumes.retain(|volume| volume.docker_volume_configuration.is_some());
    mount_points.retain(|mount| volumes.iter().any(|volume| volume.name == mount.source_volume));
    pb::ExpressGatewayStorage { volumes, mount_points }
}

/// Converts a container definition back to the Express API's form.
fn described(main: &pb::ContainerDefinition) -> pb::ExpressGatewayContainer {
    let logs = main.log_configuration.as_ref().filter(|logs| logs.log_driver() == pb::LogDriver::Awslogs);
    let option = |logs: &pb::LogConfiguration, name: &str| logs.options.get(name).cloned();
    let credentials = main.repository_credentials.as_ref().and_then(|own| own.credentials_parameter.clone());
    pb::ExpressGatewayContainer {
        image: main.image.clone(),
        container_port: main.port_mappings.first().and_then(|mapping| mapping.container_port),
        aws_logs_configuration: logs.map(|logs| pb::ExpressGatewayServiceAwsLogsConfiguration {
            log_group: option(logs, "awslogs-group"),
            log_stream_prefix: option(logs, "awslogs-stream-prefix"),
        }),
        repository_credentials: credentials
            .map(|arn| pb::ExpressGatewayRepositoryCredentials { credentials_parameter: Some(arn) }),
        command: main.command.clone(),
        environment: main.environment.clone(),
        secrets: main.secrets.clone(),
        image_health_check: main.docker_labels.get(IMAGE_HEALTH_LABEL).map(|value| value == "true"),
    }
}

/// Returns the name of the port that receives requests, or an error if the definition is unsuitable for an Express
/// service.
pub(super) fn port_name(definition: &TaskDefinition) -> Result<&str, ApiError> {
    let own = &definition.definition;
    let is_main = |container: &&pb::ContainerDefinition| container.name() == CONTAINER;
    let main = own.container_definitions.iter().find(is_main);
    let port = main.and_then(|main| match main.port_mappings.as_slice() {
        [mapping, further @ ..]
            if mapping.protocol() != pb::TransportProtocol::Udp
                && further.iter().all(|it| it.name().starts_with(PATH_PORT_PREFIX)) =>
        {
            Some(mapping.name())
        }
        _ => None,
    });
    let is_fargate = own.compatibilities().any(|one| one.aws_name() == "FARGATE");
    port.filter(|name| !name.is_empty() && is_fargate).ok_or_else(|| {
        ApiError::invalid(format!(
            "The task definition {} needs the compatibility FARGATE, and a container {CONTAINER} with a single TCP port mapping that \
             has a containerPort and a name.",
            definition.key
        ))
    })
}

/// Returns the service's current task definition.
pub(super) fn current<'a>(service: &ServiceKey, view: &'a State) -> Option<&'a TaskDefinition> {
    let key = &view.service(service)?.task_definition;
    view.task_definition(key).map(AsRef::as_ref)
}
