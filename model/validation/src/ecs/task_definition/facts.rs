//! Computes the derived data of a task definition: the requirements and settings that planners read (`Facts`), the
//! instance attributes that it requires, and its compatible launch types.
//!
//! The attributes match those that ECS computes for the same definition. `tests/fixtures/task-definitions` holds ECS's
//! responses for a dozen definitions.

use std::collections::BTreeSet;

use berth_proto::AwsName;
use berth_proto::ecs::v1 as pb;
use berth_types::ecs::host_port;
use berth_types::ecs::placement::Constraint;
use berth_types::ecs::resource::PortSet;
use berth_types::ecs::task_definition::{
    CPU_LIMITS, ContainerFacts, DOCKER_OPTIONS, Facts, SECRET_FILES, cpu_limit, is_secret_file,
};

use super::fargate;

const AGENT: &str = "com.amazonaws.ecs.capability.";
const CAPABILITY: &str = "ecs.capability.";
const MIB_PER_GIB: u32 = 1_024;

/// Derives the requirements and settings that planners read from a task definition. The definition must have been
/// validated, with its defaults filled in.
pub(super) fn compute(
    definition: &pb::TaskDefinition,
    cpu_units: Option<u32>,
    memory_mib: Option<u32>,
) -> Facts {
    let mode = definition.network_mode();
    let expression = |constraint: &pb::TaskDefinitionPlacementConstraint| constraint.expression().to_owned();
    Facts {
        service_group: None,
        task_cpu_units: cpu_units,
        task_memory_mib: memory_mib,
        containers: definition.container_definitions.iter().map(|one| container_facts(mode, one)).collect(),
        required_attributes: required_attributes(definition),
        constraints: definition
            .placement_constraints
            .iter()
            .map(expression)
            .map(Constraint::MemberOf)
            .collect(),
        cpu_architecture: cpu_architecture(definition),
        disk_mib: disk_mib(definition),
        volumes: Vec::new(),
    }
}

fn disk_mib(definition: &pb::TaskDefinition) -> u32 {
    let gib = definition.ephemeral_storage.map_or(0, |storage| storage.size_in_gib());
    u32::try_from(gib).unwrap_or(0).saturating_mul(MIB_PER_GIB)
}

/// Returns the required CPU architecture, spelled as in instance attributes. `None` means that the task can run on any
/// architecture.
fn cpu_architecture(definition: &pb::TaskDefinition) -> Option<String> {
    match definition.runtime_platform?.cpu_architecture() {
        pb::CpuArchitecture::X8664 => Some("x86_64".to_owned()),
        pb::CpuArchitecture::Arm64 => Some("arm64".to_owned()),
        pb::CpuArchitecture::Unspecified => None,
    }
}

/// Returns the number of GPUs that a container requires. Other kinds of resource requirement are ignored here and
/// rejected at launch.
fn gpus(container: &pb::ContainerDefinition) -> u32 {
    let of_gpus = |one: &&pb::ResourceRequirement| one.r#type() == pb::ResourceType::Gpu;
    let requirements = container.resource_requirements.iter().filter(of_gpus);
    requirements.filter_map(|requirement| requirement.value().parse::<u32>().ok()).sum()
}

fn container_facts(mode: pb::NetworkMode, container: &pb::ContainerDefinition) -> ContainerFacts {
    let memory = container.memory_reservation.or(container.memory).unwrap_or(0);
    ContainerFacts {
        name: container.name().to_owned(),
        essential: container.essential(),
        cpu_units: u32::try_from(container.cpu()).unwrap_or(0),
        memory_mib: u32::try_from(memory).unwrap_or(0),
        tcp_ports: static_ports(mode, container, pb::TransportProtocol::Tcp),
        udp_ports: static_ports(mode, container, pb::TransportProtocol::Udp),
        health_check: container.health_check.is_some(),
        gpus: gpus(container),
    }
}

/// Returns the fixed host ports that a container requires. In the network modes `awsvpc` and `none`, its port
/// mappings use none.
fn static_ports(
    mode: pb::NetworkMode,
    container: &pb::ContainerDefinition,
    protocol: pb::TransportProtocol,
) -> PortSet {
    let on_host = !matches!(mode, pb::NetworkMode::Awsvpc | pb::NetworkMode::None);
    container
        .port_mappings
        .iter()
        .filter(|mapping| on_host && mapping.protocol() == protocol)
        .filter_map(|mapping| u16::try_from(mapping.host_port()).ok())
        .filter(|port| *port != 0)
        .chain(host_port::of(container).filter(|port| port.protocol == protocol).map(|port| port.host))
        .collect()
}

/// Returns the launch types that can run the task definition, in the order in which ECS lists them.
pub(super) fn compatibilities(
    definition: &pb::TaskDefinition,
    sizes: super::Sizes,
    view: &berth_state::state::State,
) -> Vec<i32> {
    let mode = definition.network_mode();
    let own_network = mode == pb::NetworkMode::Awsvpc;
    let uses_efs = definition.volumes.iter().any(|volume| volume.efs_volume_configuration.is_some());
    let rows = [
        (pb::Compatibility::External, !own_network && !uses_efs),
        (pb::Compatibility::Ec2, true),
        (pb::Compatibility::Fargate, fargate::check(definition, sizes, view).is_ok()),
        (pb::Compatibility::ManagedInstances, own_network || mode == pb::NetworkMode::Host),
    ];
    rows.into_iter().filter(|(_, holds)| *holds).map(|(name, _)| name.into()).collect()
}

/// Returns whether an image is in a private ECR repository, which requires a token to pull from.
pub(super) fn is_ecr_image(image: &str) -> bool {
    let registry = image.split('/').next().unwrap_or_default();
    registry.contains(".dkr.ecr") && registry.contains(".amazonaws.com")
}

/// Returns the sorted names of the attributes that an instance must have to run the task definition.
fn required_attributes(definition: &pb::TaskDefinition) -> Vec<String> {
    let mut required = RequiredAttributes::default();
    required.add_task(definition);
    for container in &definition.container_definitions {
        required.add_container(container, !definition.execution_role_arn().is_empty());
    }
    definition.volumes.iter().for_each(|volume| required.add_volume(volume));
    required.0.into_iter().collect()
}

#[derive(Default)]
struct RequiredAttributes(BTreeSet<String>);

// === impl RequiredAttributes ===

impl RequiredAttributes {
    fn capability(&mut self, name: &str) {
        self.0.insert(format!("{CAPABILITY}{name}"));
    }

    fn agent(&mut self, name: &str) {
        self.0.insert(format!("{AGENT}{name}"));
    }

    /// Requires Docker API version `1.<minor>`, the version that introduced a feature which the definition uses.
    fn docker_api(&mut self, minor: u8) {
        self.agent(&format!("docker-remote-api.1.{minor}"));
    }

    fn add_task(&mut self, definition: &pb::TaskDefinition) {
        if !definition.task_role_arn().is_empty() {
            self.agent("task-iam-role");
            if definition.network_mode() == pb::NetworkMode::Host {
                self.agent("task-iam-role-network-host");
            }
        }
        if definition.network_mode() == pb::NetworkMode::Awsvpc {
            self.docker_api(18);
            self.capability("task-eni");
            self.0.extend(host_port::is_used(definition).then(|| host_port::CAPABILITY.to_owned()));
        }
        if definition.pid_mode.is_some() || definition.ipc_mode.is_some() {
            self.capability("pid-ipc-namespace-sharing");
        }
        if definition.proxy_configuration.is_some() {
            self.capability("aws-appmesh");
        }
        if definition.enable_fault_injection() {
            self.capability("fault-injection");
        }
    }

    fn add_container(&mut self, container: &pb::ContainerDefinition, execution_role: bool) {
        if is_ecr_image(container.image()) {
            self.agent("ecr-auth");
            if execution_role {
                self.capability("execution-role-ecr-pull");
            }
        }
        if container.repository_credentials.is_some() {
            self.capability("private-registry-authentication.secretsmanager");
        }
        if container.memory_reservation.is_some() {
            self.docker_api(21);
        }
        if container.working_directory.as_deref().is_some_and(|path| !path.is_empty()) {
            self.docker_api(17);
        }
        if container.privileged() {
            self.agent("privileged-container");
        }
        if !container.ulimits.is_empty() || !container.docker_labels.is_empty() {
            self.docker_api(18);
        }
        if container.health_check.is_some() {
            self.docker_api(29);
            self.capability("container-health-check");
        }
        if !container.depends_on.is_empty() {
            self.capability("container-ordering");
        }
        if container.restart_policy.as_ref().is_some_and(pb::ContainerRestartPolicy::enabled) {
            self.capability("container-restart-policy");
        }
        if container.port_mappings.iter().any(|mapping| mapping.container_port_range.is_some()) {
            self.capability("network.container-port-range");
        }
        if !container.environment_files.is_empty() {
            self.capability("env-files.s3");
        }
        for secret in &container.secrets {
            self.capability(&format!("secrets.{}.environment-variables", secret_store(secret)));
            if is_secret_file(secret.name()) {
                self.0.insert(SECRET_FILES.to_owned());
            }
        }
        if let Some(options) = &container.docker_options {
            self.0.insert(DOCKER_OPTIONS.to_owned());
            self.0.extend(cpu_limit(container).map(|_| CPU_LIMITS.to_owned()));
            self.0.extend((!options.files.is_empty()).then(|| SECRET_FILES.to_owned()));
            self.0
                .extend((!options.archives.is_empty()).then(|| berth_types::archive::CAPABILITY.to_owned()));
        }
        self.add_linux(container);
        self.add_log(container, execution_role);
    }

    fn add_linux(&mut self, container: &pb::ContainerDefinition) {
        if let Some(parameters) = &container.linux_parameters {
            if parameters.init_process_enabled() {
                self.docker_api(25);
            }
            if parameters.shared_memory_size.is_some() || !parameters.tmpfs.is_empty() {
                self.docker_api(22);
            }
        }
        for option in &container.docker_security_options {
            match option.split([':', '=']).next() {
                Some("apparmor") => self.agent("apparmor"),
                Some("label") => self.agent("selinux"),
                Some("credentialspec") => self.capability("gmsa"),
                _ => {}
            }
        }
        if !container.credential_specs.is_empty() {
            self.capability("gmsa");
        }
    }

    fn add_log(&mut self, container: &pb::ContainerDefinition, execution_role: bool) {
        if let Some(router) = &container.firelens_configuration {
            self.capability(&format!("firelens.{}", router.r#type().aws_name()));
            if let Some(kind) = router.options.get("config-file-type") {
                self.capability(&format!("firelens.options.config.{kind}"));
            }
        }
        let Some(log) = &container.log_configuration else { return };
        let driver = log.log_driver();
        self.agent(&format!("logging-driver.{}", driver.aws_name()));
        self.docker_api(if driver == pb::LogDriver::Awslogs { 19 } else { 18 });
        if driver == pb::LogDriver::Awslogs && execution_role {
            self.capability("execution-role-awslogs");
        }
        if log.options.contains_key("awslogs-create-group") {
            self.docker_api(29);
        }
        if log.options.contains_key("mode") || log.options.contains_key("max-buffer-size") {
            self.docker_api(28);
        }
        for secret in &log.secret_options {
            self.capability(&format!("secrets.{}.bootstrap.log-driver", secret_store(secret)));
        }
    }

    fn add_volume(&mut self, volume: &pb::Volume) {
        if let Some(docker) = &volume.docker_volume_configuration {
            let driver = docker.driver.as_deref().filter(|driver| !driver.is_empty()).unwrap_or("local");
            self.docker_api(25);
            self.capability(&format!("docker-plugin.{driver}"));
        }
        if let Some(efs) = &volume.efs_volume_configuration {
            self.docker_api(25);
            self.capability("efs");
            if efs.authorization_config.is_some() {
                self.capability("efsAuth");
            }
        }
        if volume.s3files_volume_configuration.is_some() {
            self.capability("storage.s3-files");
        }
        if volume.fsx_windows_file_server_volume_configuration.is_some() {
            self.capability("fsxWindowsFileServer");
        }
        if volume.configured_at_launch() {
            self.capability("storage.ebs-task-volume-attach");
        }
    }
}

/// Returns the name that capability attributes use for a secret's store: `asm` for a Secrets Manager ARN, otherwise
/// `ssm` for a Systems Manager parameter.
fn secret_store(secret: &pb::Secret) -> &'static str {
    if secret.value_from().split(':').nth(2) == Some("secretsmanager") { "asm" } else { "ssm" }
}
