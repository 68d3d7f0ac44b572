//! Support for deploying the test application: task definitions, services and one-off tasks.

use anyhow::{Context as _, Result};
use berth_proto::ecs::v1 as ecs;

use super::Fleet;

/// The name of the test application's container.
pub(super) const CONTAINER: &str = "app";
pub(super) const CONTAINER_PORT: i32 = 8080;

/// The target of a lifecycle hook that gates a deployment.
#[derive(Clone, Copy, Debug)]
pub enum HookTarget<'a> {
    /// A task definition whose task must succeed, or a URL that must approve the deployment.
    Arn(&'a str),
    /// A pause, which lasts until a user continues the deployment.
    Pause,
}

/// The settings of a service for a test to create.
#[derive(Clone, Debug)]
pub struct ServiceSpec {
    name: String,
    task_definition: String,
    count: i32,
    minimum_healthy_percent: i32,
    maximum_percent: i32,
    spread_zones: bool,
    roll_back: bool,
    hooks: Vec<ecs::DeploymentLifecycleHook>,
}

// === impl ServiceSpec ===

impl ServiceSpec {
    /// Describes a service of `count` tasks, named after its task definition family.
    #[must_use]
    pub fn new(family: &str, count: i32) -> Self {
        Self {
            name: family.to_owned(),
            task_definition: family.to_owned(),
            count,
            minimum_healthy_percent: 100,
            maximum_percent: 200,
            spread_zones: true,
            roll_back: false,
            hooks: Vec::new(),
        }
    }

    /// Sets the minimum healthy and maximum percentages of a rolling deployment. The defaults are 100 and 200.
    #[must_use]
    pub fn percent(mut self, minimum_healthy: i32, maximum: i32) -> Self {
        (self.minimum_healthy_percent, self.maximum_percent) = (minimum_healthy, maximum);
        self
    }

    /// Enables the deployment circuit breaker, with rollback to the last working revision.
    #[must_use]
    pub fn roll_back(mut self) -> Self {
        self.roll_back = true;
        self
    }

    /// Adds a lifecycle hook that gates every deployment before it starts any task.
    #[must_use]
    pub fn gate_with(mut self, target: HookTarget<'_>) -> Self {
        let (target_type, target) = match target {
            HookTarget::Arn(arn) => (None, Some(arn.to_owned())),
            HookTarget::Pause => (Some(ecs::DeploymentLifecycleHookTargetType::Pause.into()), None),
        };
        self.hooks.push(ecs::DeploymentLifecycleHook {
            target_type,
            hook_target_arn: target,
            lifecycle_stages: vec![ecs::DeploymentLifecycleHookStage::PreScaleUp.into()],
            ..Default::default()
        });
        self
    }

    fn request(&self) -> ecs::CreateServiceRequest {
        let spread = ecs::PlacementStrategy {
            r#type: Some(ecs::PlacementStrategyType::Spread.into()),
            field: Some("attribute:ecs.availability-zone".to_owned()),
        };
        ecs::CreateServiceRequest {
            service_name: Some(self.name.clone()),
            task_definition: Some(self.task_definition.clone()),
            desired_count: Some(self.count),
            deployment_configuration: Some(ecs::DeploymentConfiguration {
                minimum_healthy_percent: Some(self.minimum_healthy_percent),
                maximum_percent: Some(self.maximum_percent),
                deployment_circuit_breaker: self.roll_back.then_some(ecs::DeploymentCircuitBreaker {
                    enable: Some(true),
                    rollback: Some(true),
                    ..Default::default()
                }),
                lifecycle_hooks: self.hooks.clone(),
                ..Default::default()
            }),
            placement_strategy: if self.spread_zones { vec![spread] } else { Vec::new() },
            ..Default::default()
        }
    }
}

// === impl Fleet ===

impl Fleet {
    /// Registers a revision of `family` that runs `berth-app:<image_tag>` with this environment.
    pub async fn register(&self, family: &str, image_tag: &str, environment: &[(&str, &str)]) -> Result<()> {
        self.register_container(family, container(image_tag, environment)).await
    }

    /// Like [`Self::register`], with a container health check. A task counts as healthy only once the check passes.
    pub async fn register_with_health_check(
        &self,
        family: &str,
        image_tag: &str,
        environment: &[(&str, &str)],
    ) -> Result<()> {
        let check = ecs::HealthCheck {
            command: ["CMD", "/berth-app", "--check"].map(str::to_owned).to_vec(),
            interval: Some(5),
            timeout: Some(2),
            retries: Some(3),
            start_period: Some(10),
        };
        let container =
            ecs::ContainerDefinition { health_check: Some(check), ..container(image_tag, environment) };
        self.register_container(family, container).await
    }

    /// Registers a revision of `family` that runs the test application with this task role.
    pub async fn register_with_role(&self, family: &str, role: &str) -> Result<()> {
        let request = ecs::RegisterTaskDefinitionRequest {
            family: Some(family.to_owned()),
            task_role_arn: Some(role.to_owned()),
            container_definitions: vec![container("1", &[])],
            ..Default::default()
        };
        let reply = self.api().task_definitions.register_task_definition(request).await;
        reply.context("RegisterTaskDefinition").map(drop)
    }

    /// Registers a revision of `family` that runs the test application with `cpu_units` CPU units. Each test instance
    /// has 4096.
    pub async fn register_sized(&self, family: &str, cpu_units: i32) -> Result<()> {
        let container = ecs::ContainerDefinition { cpu: Some(cpu_units), ..container("1", &[]) };
        self.register_container(family, container).await
    }

    /// Registers a revision of `family` that runs an arbitrary image, with no environment variables.
    pub async fn register_image(&self, family: &str, image: &str) -> Result<()> {
        let image = Some(image.to_owned());
        self.register_container(family, ecs::ContainerDefinition { image, ..container("", &[]) }).await
    }

    /// Registers a revision of `family` that runs the test application with this log driver and these log options.
    pub async fn register_logged(
        &self,
        family: &str,
        environment: &[(&str, &str)],
        driver: ecs::LogDriver,
        options: &[(&str, &str)],
    ) -> Result<()> {
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let log = ecs::LogConfiguration {
            log_driver: Some(driver.into()),
            options: options.collect(),
            ..Default::default()
        };
        let log_configuration = Some(log);
        let container = ecs::ContainerDefinition { log_configuration, ..container("1", environment) };
        self.register_container(family, container).await
    }

    /// Registers a task definition with two containers, each of which maps a range of ten ports. The container `first`
    /// listens on the first port of its range, and `last` on the last port of its range.
    pub async fn register_ranges(&self, family: &str) -> Result<()> {
        let with_range = |name: &str, range: &str, port: &str| {
            let mut container = container("1", &[("PORT", port)]);
            container.name = Some(name.to_owned());
            container.port_mappings =
                vec![ecs::PortMapping { container_port_range: Some(range.to_owned()), ..Default::default() }];
            container
        };
        let request = ecs::RegisterTaskDefinitionRequest {
            family: Some(family.to_owned()),
            container_definitions: vec![
                with_range("first", "8080-8089", "8080"),
                with_range("last", "8091-8100", "8100"),
            ],
            ..Default::default()
        };
        let reply = self.api().task_definitions.register_task_definition(request).await;
        reply.context("RegisterTaskDefinition").map(drop)
    }

    /// Registers a revision of `family` with this log configuration, and an execution role for reading its secret
    /// options.
    pub async fn register_with_secret_log(
        &self,
        family: &str,
        environment: &[(&str, &str)],
        log: ecs::LogConfiguration,
    ) -> Result<()> {
        let log_configuration = Some(log);
        let container = ecs::ContainerDefinition { log_configuration, ..container("1", environment) };
        let request = ecs::RegisterTaskDefinitionRequest {
            family: Some(family.to_owned()),
            execution_role_arn: Some("arn:aws:iam::000000000000:role/reads".to_owned()),
            container_definitions: vec![container],
            ..Default::default()
        };
        let reply = self.api().task_definitions.register_task_definition(request).await;
        reply.context("RegisterTaskDefinition").map(drop)
    }

    async fn register_container(&self, family: &str, container: ecs::ContainerDefinition) -> Result<()> {
        let request = ecs::RegisterTaskDefinitionRequest {
            family: Some(family.to_owned()),
            container_definitions: vec![container],
            ..Default::default()
        };
        let reply = self.api().task_definitions.register_task_definition(request).await;
        reply.context("RegisterTaskDefinition").map(drop)
    }

    pub async fn create_service(&self, spec: &ServiceSpec) -> Result<()> {
        self.api().services.create_service(spec.request()).await.context("CreateService").map(drop)
    }

    /// Creates a DAEMON service that is named after its task definition family.
    pub async fn create_daemon(&self, family: &str) -> Result<()> {
        let request = ecs::CreateServiceRequest {
            service_name: Some(family.to_owned()),
            task_definition: Some(family.to_owned()),
            scheduling_strategy: Some(ecs::SchedulingStrategy::Daemon.into()),
            ..Default::default()
        };
        self.api().services.create_service(request).await.context("CreateService").map(drop)
    }

    /// Sets the desired count of a service.
    pub async fn scale(&self, service: &str, count: i32) -> Result<()> {
        let request = ecs::UpdateServiceRequest {
            service: Some(service.to_owned()),
            desired_count: Some(count),
            ..Default::default()
        };
        let mut services = self.api().services;
        match Box::pin(services.update_service(request.clone())).await {
            // A leader election left the outcome unknown. Retry, because setting the same count twice is safe.
            Err(status) if status.code() == tonic::Code::DeadlineExceeded => {
                Box::pin(services.update_service(request)).await
            }
            response => response,
        }
        .context("UpdateService")
        .map(drop)
    }

    /// Updates a service to the newest revision of the task definition family of the same name.
    pub async fn deploy_newest(&self, service: &str) -> Result<()> {
        let request = ecs::UpdateServiceRequest {
            service: Some(service.to_owned()),
            task_definition: Some(service.to_owned()),
            ..Default::default()
        };
        self.api().services.update_service(request).await.context("UpdateService").map(drop)
    }

    /// Starts one task of `family` on an agent's instance, and returns its ARN.
    ///
    /// # Errors
    /// If the call fails or the task cannot be placed on that instance.
    pub async fn start_task_on(&self, family: &str, agent: usize) -> Result<String> {
        let request = ecs::StartTaskRequest {
            task_definition: Some(family.to_owned()),
            container_instances: vec![self.instance(agent).to_owned()],
            ..Default::default()
        };
        let reply = self.api().tasks.start_task(request).await.context("StartTask")?.into_inner();
        let task = reply.tasks.first().with_context(|| format!("not placed: {:?}", reply.failures))?;
        Ok(task.task_arn().to_owned())
    }

    /// Sets the status of an agent's container instance, for example to DRAINING.
    pub async fn set_instance_status(
        &self,
        agent: usize,
        status: ecs::ContainerInstanceStatus,
    ) -> Result<()> {
        let request = ecs::UpdateContainerInstancesStateRequest {
            container_instances: vec![self.instance(agent).to_owned()],
            status: Some(status.into()),
            ..Default::default()
        };
        let reply = self.api().instances.update_container_instances_state(request).await;
        reply.context("UpdateContainerInstancesState").map(drop)
    }
}

/// Returns a container definition for the test application. It is small enough that sixty fit on one test instance.
pub(super) fn container(image_tag: &str, environment: &[(&str, &str)]) -> ecs::ContainerDefinition {
    let port = ecs::PortMapping {
        container_port: Some(CONTAINER_PORT),
        host_port: Some(0),
        protocol: Some(ecs::TransportProtocol::Tcp.into()),
        ..Default::default()
    };
    let pair = |(name, value): &(&str, &str)| ecs::KeyValuePair {
        name: Some((*name).to_owned()),
        value: Some((*value).to_owned()),
    };
    ecs::ContainerDefinition {
        name: Some(CONTAINER.to_owned()),
        image: Some(format!("berth-app:{image_tag}")),
        essential: Some(true),
        cpu: Some(64),
        memory: Some(32),
        port_mappings: vec![port],
        environment: environment.iter().map(pair).collect(),
        stop_timeout: Some(10),
        ..Default::default()
    }
}
