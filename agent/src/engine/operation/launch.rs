//! The operations that launch a container: pulling its image, creating it and starting it.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::host_port;
use berth_types::ecs::task::step::Action;
use tokio::sync::OwnedSemaphorePermit;

use super::prerequisites::Prerequisites;
use super::{CREATE, Cause, CreatedContainer, Failure, NETWORK, Operator, Outcome, PULL, START, VOLUME};
use crate::definition::Definition;
use crate::manifest::DesiredTask;
use crate::network::AttachError;
use crate::pull::Workload;
use crate::runtime::{self, ContainerSpec, Error, Runtime};
use crate::task::Task;
use crate::task::hooks::{resources, secrets};
use crate::{limits, logs, pause};

mod files;

/// The error when a container cannot be created because the agent has no disk space to record it.
pub(super) const DISK_FULL: &str =
    "ResourceInitializationError: the disk with the agent's data directory is full";
const PORT_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The container that a pull, create or start operation acts on.
#[derive(Clone)]
pub(super) struct Launcher {
    pub(super) operator: Arc<Operator>,
    pub(super) id: String,
    pub(super) index: usize,
    pub(super) span: tracing::Span,
}

/// The information about a container's ports that is available before it starts.
pub(super) struct Ports {
    /// Whether the container has any port mappings.
    pub(super) any: bool,
    /// The port bindings, if they are known without inspecting the container.
    pub(super) known: Option<Vec<ecs::NetworkBinding>>,
    /// Whether the agent chose the container's host ports, and so may choose different ports if these are in use.
    pub(super) may_choose_again: bool,
}

/// Returns whether the container at index `at` maps a port range in `bridge` mode, for which host ports must be
/// allocated.
pub(crate) fn has_port_ranges(definition: &Definition, at: usize) -> bool {
    definition.network_mode() == ecs::NetworkMode::Bridge
        && definition.containers.get(at).is_some_and(|container| {
            container.port_mappings.iter().any(|mapping| mapping.container_port_range.is_some())
        })
}

/// Returns a container's port bindings if they follow from its definition, as in `host` mode. Returns `None` if host
/// ports are assigned dynamically.
pub(super) fn host_bindings(task: &Task, at: usize) -> Option<Vec<ecs::NetworkBinding>> {
    let definition = &task.desired().definition;
    let mappings = &definition.containers.get(at)?.port_mappings;
    let binding = |mapping: &ecs::PortMapping| ecs::NetworkBinding {
        bind_ip: Some("0.0.0.0".to_owned()),
        container_port: mapping.container_port,
        host_port: mapping.host_port.filter(|port| *port != 0).or(mapping.container_port),
        protocol: Some(i32::from(match mapping.protocol() {
            ecs::TransportProtocol::Udp => ecs::TransportProtocol::Udp,
            ecs::TransportProtocol::Tcp | ecs::TransportProtocol::Unspecified => ecs::TransportProtocol::Tcp,
        })),
        ..Default::default()
    };

    let is_fixed = |mapping: &ecs::PortMapping| mapping.host_port.is_some_and(|port| port != 0);
    match definition.network_mode() {
        ecs::NetworkMode::Host => Some(mappings.iter().map(binding).collect()),
        // All host ports are fixed, so the container need not be inspected.
        ecs::NetworkMode::Bridge if mappings.iter().all(is_fixed) => {
            Some(mappings.iter().map(binding).collect())
        }
        ecs::NetworkMode::Bridge => None,
        ecs::NetworkMode::Awsvpc => Some(host_port::bindings(definition.containers.get(at)?)),
        ecs::NetworkMode::None | ecs::NetworkMode::Unspecified => Some(Vec::new()),
    }
}

// === impl Launcher ===

impl Launcher {
    /// Pulls the image `reference`. `with_credentials` is the container's name if its definition has
    /// `repositoryCredentials`, which the controllers also set for a login of the cluster.
    pub(super) async fn pull(
        self,
        reference: String,
        with_credentials: Option<String>,
        policy: ecs::DockerPullPolicy,
    ) -> Outcome {
        let credentials = match with_credentials {
            None => None,
            Some(container) => match self.secrets(&container).await {
                Ok(found) => found.registry,
                Err(reason) => return self.failure(Action::Pull, reason),
            },
        };

        let images = self.operator.images.clone();
        self.run_pull(|| images.ensure_with_policy(policy, &reference, credentials.as_ref())).await
    }

    /// Pulls from the built-in registry, which authorises the pull by the task's execution role instead of registry
    /// credentials.
    pub(super) async fn pull_builtin(self, reference: String, policy: ecs::DockerPullPolicy) -> Outcome {
        let images = self.operator.images.clone();
        let task = Workload::TaskId(self.id.clone());
        self.run_pull(|| images.ensure_builtin(policy, &reference, task.clone())).await
    }

    async fn run_pull<F>(self, pull: impl Fn() -> F) -> Outcome
    where
        F: Future<Output = Result<runtime::Image, Error>>,
    {
        let begun = tokio::time::Instant::now();
        let pulled = self.operator.retry_until_timeout(&PULL, pull).await;
        self.operator.metrics.pulled(begun.elapsed());
        match pulled {
            Ok(image) => Outcome::Pulled { id: self.id, at: self.index, image },
            Err(failure) => self.failure(Action::Pull, failure),
        }
    }

    pub(super) async fn create(
        self,
        desired: Arc<DesiredTask>,
        mut container_spec: ContainerSpec,
        volumes: Vec<runtime::Volume>,
        prerequisites: Prerequisites,
    ) -> Outcome {
        if !self.operator.ledger.has_disk_space() {
            return self.failure(Action::Create, DISK_FULL.to_owned());
        }
        if let Err(reason) = self.operator.claim_volumes(&desired).await {
            return self.failure(Action::Create, reason);
        }
        if let Err(reason) = self.operator.unpack_archives(&desired, &mut container_spec).await {
            return self.failure(Action::Create, reason);
        }

        if prerequisites.secrets {
            match self.secrets(container_spec.definition.name()).await {
                Ok(found) => {
                    let files = secrets::add(&mut container_spec, found);
                    if let Err(reason) = self.add_secret_files(&mut container_spec, files).await {
                        return self.failure(Action::Create, reason);
                    }
                }
                Err(reason) => return self.failure(Action::Create, reason),
            }
        }
        if let Some(router) = prerequisites.router
            && let Err(reason) = self.add_router_files(&mut container_spec, router).await
        {
            return self.failure(Action::Create, reason);
        }
        if let Some(stream) = prerequisites.log
            && let Err(reason) = self.open_log(container_spec.definition.name(), stream).await
        {
            return self.failure(Action::Create, reason);
        }

        let address = match self.attach(&desired, &mut container_spec).await {
            Ok(address) => address,
            Err(failure) => return self.failure(Action::Create, failure),
        };
        self.use_local_resolver(&mut container_spec, &desired.search_domain).await;

        // Acquiring cannot fail, because the semaphore is never closed.
        let permit = self.operator.launches.clone().acquire_owned().await.ok();
        let runtime = self.operator.runtime.clone();
        for volume in &volumes {
            if let Err(failure) =
                self.operator.retry_until_timeout(&VOLUME, || runtime.create_volume(volume)).await
            {
                return self.failure(Action::Create, failure);
            }
        }

        container_spec.limited_by = match self.create_task_cgroup(&desired).await {
            Ok(limited_by) => limited_by,
            Err(failure) => return self.failure(Action::Create, failure),
        };
        match self.operator.retry_until_timeout(&CREATE, || runtime.create(&container_spec)).await {
            Ok(runtime_id) => Outcome::Created(CreatedContainer {
                id: self.id,
                index: self.index,
                runtime_id,
                address,
                permit,
            }),
            Err(failure) => self.failure(Action::Create, failure),
        }
    }

    /// Sets up the namespaces and sandbox that the task's containers share, if they need any. Returns the task's IP
    /// address in `awsvpc` mode.
    pub(super) async fn attach(
        &self,
        desired: &DesiredTask,
        container_spec: &mut ContainerSpec,
    ) -> Result<Option<Ipv4Addr>, Failure> {
        let reported = |error: String| format!("ResourceInitializationError: {error}");
        if container_spec.network_mode != ecs::NetworkMode::Awsvpc {
            if pause::is_needed(&desired.definition.message) {
                let hold = || async { Ok(self.operator.pauses.ensure_running(desired, None).await) };
                let holder = self.operator.retry_until_timeout(&NETWORK, hold).await?.map_err(reported)?;
                container_spec.namespaces_of = Some(holder.runtime_id);
            }
            return Ok(None);
        }

        if self.operator.runtime().is_simulated() {
            let Some(network) = &self.operator.simulated_network else { return Ok(None) };
            return self
                .operator
                .retry_until_timeout(&NETWORK, || async { Ok(Some(network.attach(desired).await)) })
                .await;
        }

        let Some(network) = self.operator.network() else {
            return Err(
                reported("task networking (awsvpc) is unavailable on this instance".to_owned()).into()
            );
        };
        let attached = self
            .operator
            .retry_until_timeout(&NETWORK, || async { Ok(network.attach(desired).await) })
            .await?;
        let attached = attached.map_err(|error| {
            let reason = reported(error.to_string());
            let cause = match error {
                AttachError::Setup(_) => Cause::NetworkSetup(error.to_string()),
                AttachError::Other(_) => Cause::Other,
            };
            Failure { cause, reason }
        })?;

        if self.operator.pauses.wants_sandbox(desired) {
            let enclose = || async { Ok(self.operator.pauses.start_sandbox(desired, &attached.pause).await) };
            container_spec.sandbox =
                Some(self.operator.retry_until_timeout(&NETWORK, enclose).await?.map_err(reported)?);
        }
        container_spec.namespaces_of = Some(attached.pause);
        Ok(Some(attached.address))
    }

    /// Points the container at this host's DNS resolver, unless its definition sets `dnsServers`. A container that
    /// joins another container's network inherits that container's resolver.
    async fn use_local_resolver(&self, container_spec: &mut ContainerSpec, search_domain: &str) {
        let has_own_resolver = match container_spec.network_mode {
            ecs::NetworkMode::Bridge | ecs::NetworkMode::Host => true,
            ecs::NetworkMode::None | ecs::NetworkMode::Awsvpc | ecs::NetworkMode::Unspecified => false,
        };
        if has_own_resolver
            && container_spec.definition.dns_servers.is_empty()
            && let Some(names) = &self.operator.names
        {
            names.configure_container(&mut container_spec.definition, search_domain).await;
        }
    }

    /// Creates the cgroup that enforces the task-level resource limits, if the task has any.
    async fn create_task_cgroup(&self, desired: &DesiredTask) -> Result<Option<String>, Failure> {
        let Some(limits) = resources::task_limits(&desired.definition) else { return Ok(None) };
        let runtime = &self.operator.runtime;
        self.operator.retry_until_timeout(&CREATE, || runtime.create_task_cgroup(&self.id, limits)).await
    }

    pub(super) async fn start(
        self,
        desired: Arc<DesiredTask>,
        runtime_id: String,
        ports: Ports,
        log: Option<logs::Options>,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Outcome {
        let begun = tokio::time::Instant::now();
        let _permit = match permit {
            Some(permit) => Some(permit),
            None => self.operator.launches.clone().acquire_owned().await.ok(),
        };

        if let Some(network) = self.operator.network() {
            network.await_membership(&self.id).await;
        }
        // Create the task's cgroup again, because the host may have rebooted since the container was created.
        if let Err(failure) = self.create_task_cgroup(&desired).await {
            return self.failure(Action::Start, failure);
        }
        if let Err(reason) = self.operator.check_exclusive(&desired).await {
            return self.failure(Action::Start, reason);
        }

        let runtime = self.operator.runtime.clone();
        let start = || start(&*runtime, &runtime_id, ports.may_choose_again);
        match self.operator.retry_until_timeout(&START, start).await {
            Ok(StartOutcome::Running) => {}
            Ok(StartOutcome::Removed) => {
                return Outcome::PortsLost { id: self.id, at: self.index, runtime_id };
            }
            Err(failure) => {
                // After a timeout, the container may have started anyway.
                if failure.cause == Cause::Timeout {
                    self.abort_start(&runtime_id).await;
                }
                return self.failure(Action::Start, failure);
            }
        }

        self.operator.metrics.launched(begun.elapsed());
        if let (Some(logs), Some(log)) = (&self.operator.logs, log) {
            logs.follow(&log);
        }
        let bindings = match ports.known {
            Some(bindings) => bindings,
            None if ports.any => self.published_ports(&runtime_id).await,
            None => Vec::new(),
        };
        tracing::debug!(runtime_id, at_ms = self.operator.clock.unix_ms(), "container started");
        Outcome::Started { id: self.id, at: self.index, bindings }
    }

    /// Stops and removes a container whose start timed out, retrying until that succeeds. Otherwise a hung runtime
    /// could still start it later.
    async fn abort_start(&self, runtime_id: &str) {
        let runtime = &self.operator.runtime;
        let mut backoff = super::runtime_backoff(&self.operator.entropy);
        loop {
            // Ignore a failed stop: if the container still runs, the removal below fails and the loop retries.
            let _ = runtime.stop(runtime_id, Some(Duration::ZERO)).await;
            if runtime.remove(runtime_id).await.is_ok() {
                return;
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Returns the port bindings that the runtime assigned to a started container.
    async fn published_ports(&self, runtime_id: &str) -> Vec<ecs::NetworkBinding> {
        let runtime = &self.operator.runtime;
        match self.operator.retry_while_unavailable(|| runtime.inspect(runtime_id)).await {
            Ok(found) => found.map(|found| found.network_bindings).unwrap_or_default(),
            Err(error) => {
                tracing::warn!(
                    parent: &self.span,
                    error = %error,
                    "CannotInspectContainerError: cannot read the container's port bindings"
                );
                Vec::new()
            }
        }
    }

    /// Fetches the secrets of one of the task's containers from a controller.
    pub(super) async fn secrets(&self, container: &str) -> Result<wire::GetContainerSecretsResponse, String> {
        let question = wire::GetContainerSecretsRequest {
            container_instance_id: self.operator.instance_id.clone(),
            task_id: self.id.clone(),
            container: container.to_owned(),
        };
        secrets::fetch(&self.operator.controllers, question).await
    }

    /// Opens the container's log stream on the controllers. Does nothing if this agent does not ship logs.
    pub(super) async fn open_log(&self, container: &str, stream: String) -> Result<(), String> {
        let request = wire::OpenContainerLogRequest {
            container_instance_id: self.operator.instance_id.clone(),
            task_id: self.id.clone(),
            container: container.to_owned(),
            stream,
        };
        match &self.operator.logs {
            Some(_) => logs::open(&self.operator.controllers, request).await,
            None => Ok(()),
        }
    }

    pub(super) fn failure(self, action: Action, failure: impl Into<Failure>) -> Outcome {
        Outcome::Failed { id: self.id, at: self.index, action, failure: failure.into() }
    }
}

enum StartOutcome {
    Running,
    Removed,
}

/// Starts a container. If its host ports are in use and `may_choose_again` is set, removes it so that it can be
/// recreated with other ports.
async fn start(
    runtime: &dyn Runtime,
    runtime_id: &str,
    may_choose_again: bool,
) -> Result<StartOutcome, Error> {
    if !may_choose_again {
        return start_when_port_is_free(runtime, runtime_id).await.map(|()| StartOutcome::Running);
    }
    match runtime.start(runtime_id).await {
        Err(Error::PortTaken(_)) => {
            runtime.remove(runtime_id).await?;
            // Wait briefly: the conflict may be on a fixed host port rather than an allocated one, and that port may be
            // about to be freed.
            tokio::time::sleep(PORT_RETRY_DELAY).await;
            Ok(StartOutcome::Removed)
        }
        // An earlier attempt already removed the container, but the runtime's response was lost.
        Err(Error::NotFound(_)) => Ok(StartOutcome::Removed),
        started => started.map(|()| StartOutcome::Running),
    }
}

async fn start_when_port_is_free(runtime: &dyn Runtime, runtime_id: &str) -> Result<(), Error> {
    for _ in 1..limits::PORT_ATTEMPTS {
        match runtime.start(runtime_id).await {
            Err(Error::PortTaken(_)) => tokio::time::sleep(PORT_RETRY_DELAY).await,
            result => return result,
        }
    }
    runtime.start(runtime_id).await
}
