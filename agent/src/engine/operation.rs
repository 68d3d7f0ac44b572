//! The task engine's asynchronous operations: container runtime calls, and writes to the agent's on-disk task ledger.
//! Each is a future that resolves to an [`Outcome`].
//!
//! Calls to an unavailable runtime are retried with backoff until the operation times out, so a Docker restart during a
//! launch only delays the launch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::telemetry;
use berth_proto::agent::v1 as wire;
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::step::Action;
use futures::FutureExt as _;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::Instrument as _;

use self::kind::{CREATE, NETWORK, OperationKind, PULL, START, VOLUME, go_duration};
use self::prerequisites::Prerequisites;
use super::{Options, Parts, runtime_backoff};
use crate::controllers::Controllers;
use crate::dns::Dns;
use crate::endpoint::Endpoint;
use crate::file_system::FileSystems;
use crate::lease::Lease;
use crate::ledger::Ledger;
use crate::limits;
use crate::logs::{self, Logs};
use crate::metrics::Metrics;
use crate::network::{Network, SimulatedNetwork};
use crate::pause::PauseContainers;
use crate::runtime::{self, Error, Runtime, label};
use crate::task::container::{Exit, KILLED};
use crate::task::hooks::{self, image::Images};
use crate::task::{ManifestStatus, Task};
use crate::task_files::TaskFiles;
use crate::volume::registry::Registry;

mod archives;
mod examination;
mod exclusive;
mod failure;
mod kind;
mod launch;
mod listening;
mod log_tail;
mod outcome;
mod prerequisites;
mod restart;
mod unchanged;

pub(super) use failure::{Cause, Failure};
pub(super) use launch::has_port_ranges;
use launch::{Launcher, Ports, host_bindings};
pub(super) use outcome::{CreatedContainer, Listing, Outcome};

/// The maximum number of concurrent container inspections.
const INSPECT_CONCURRENCY: usize = 16;

/// Starts the engine's operations, and holds the dependencies that they share.
pub(super) struct Operator {
    runtime: Arc<dyn Runtime>,
    images: Arc<Images>,
    entropy: Entropy,
    clock: Clock,
    metrics: Arc<Metrics>,
    instance_id: String,
    ledger: Arc<Ledger>,
    stop_timeout: Duration,
    log_spool_bytes: u64,
    file_systems: FileSystems,
    endpoint: Option<Arc<Endpoint>>,
    files: Option<Arc<TaskFiles>>,
    pauses: Arc<PauseContainers>,
    volumes: Registry,
    pub(super) lease: Arc<Lease>,
    network: Option<Arc<Network>>,
    simulated_network: Option<Arc<SimulatedNetwork>>,
    names: Option<Arc<Dns>>,
    controllers: Arc<Controllers>,
    logs: Option<Arc<Logs>>,
    launches: Arc<Semaphore>,
    stops: Arc<Semaphore>,
}

/// Returns an operation that writes task reports to the agent's on-disk store.
pub(super) fn record(
    ledger: Arc<Ledger>,
    reports: Vec<Arc<wire::TaskReport>>,
) -> BoxFuture<'static, Outcome> {
    async move {
        let result = ledger.record(reports.clone()).await;
        Outcome::Recorded(reports, result)
    }
    .boxed()
}

/// Returns an operation that removes a task from the agent's on-disk store.
pub(super) fn forget(ledger: Arc<Ledger>, id: String) -> BoxFuture<'static, Outcome> {
    async move { Outcome::Forgotten(ledger.forget(vec![id]).await) }.boxed()
}

// === impl Operator ===

impl Operator {
    pub(super) fn new(options: &Options, parts: &Parts) -> Arc<Self> {
        Arc::new(Self {
            runtime: parts.runtime.clone(),
            images: parts.images.clone(),
            entropy: parts.entropy.clone(),
            clock: parts.clock.clone(),
            metrics: parts.metrics.clone(),
            instance_id: parts.ledger.instance_id().to_owned(),
            ledger: parts.ledger.clone(),
            stop_timeout: options.stop_timeout,
            log_spool_bytes: options.log_spool_bytes,
            file_systems: options.file_systems.clone(),
            endpoint: parts.endpoint.clone(),
            files: parts.files.clone(),
            pauses: parts.pauses.clone(),
            volumes: parts.volumes.clone(),
            lease: parts.lease.clone(),
            network: parts.network.clone(),
            simulated_network: parts.simulated_network.clone(),
            names: parts.names.clone(),
            controllers: parts.controllers.clone(),
            logs: parts.logs.clone(),
            launches: Arc::new(Semaphore::new(options.launch_concurrency)),
            stops: Arc::new(Semaphore::new(limits::STOP_CONCURRENCY)),
        })
    }

    pub(super) fn runtime(&self) -> &dyn Runtime {
        &*self.runtime
    }

    pub(super) fn network(&self) -> Option<&Arc<Network>> {
        self.network.as_ref()
    }

    pub(super) fn pauses(&self) -> &Arc<PauseContainers> {
        &self.pauses
    }

    /// Returns an operation that removes a task's pause container, retrying until it succeeds, and frees the task's
    /// IP address. Returns `None` if the task has no pause container or its removal has already begun.
    pub(super) fn free_pause(self: &Arc<Self>, id: &str) -> Option<BoxFuture<'static, Outcome>> {
        if let Some(network) = &self.simulated_network {
            network.detach(id);
        }
        if !self.pauses.begin_removal(id) {
            return None;
        }

        let operator = self.clone();
        let id = id.to_owned();
        let removal = async move {
            let mut backoff = runtime_backoff(&operator.entropy);
            while let Err(error) = operator.pauses.remove(&id).await {
                tracing::debug!(task = id, error = %error, "cannot remove a task's pause container");
                tokio::time::sleep(backoff.next_delay()).await;
            }
            if let Some(network) = operator.network() {
                network.detach(&id);
            }
            Outcome::Freed(id)
        };
        Some(removal.boxed())
    }

    /// Notifies the log shipper that a container has exited and will write no more output.
    pub(super) fn notify_exit(&self, runtime_id: &str) {
        if let Some(logs) = &self.logs {
            logs.ended(runtime_id);
        }
    }

    /// Returns the operation that performs `action` on the task's container at `index`, or `None` if there is
    /// nothing to do.
    pub(super) fn begin(
        self: &Arc<Self>,
        task: &Task,
        index: usize,
        action: Action,
        taken_ports: &Arc<Requirements>,
        permit: Option<OwnedSemaphorePermit>,
        traceparent: &str,
    ) -> Option<BoxFuture<'static, Outcome>> {
        let definition = task.desired().definition.containers.get(index)?;
        let container = task.containers().get(index)?;
        let id = task.desired().id.clone();
        let span = span_of(action, &id, definition.name());
        telemetry::set_parent(&span, traceparent);

        let launcher = Launcher { operator: self.clone(), id, index, span: span.clone() };
        let standby = (action == Action::Pull && task.desired().is_standby).then(|| launcher.clone());

        let mut operation = match action {
            Action::Pull if task.desired().builtin_images.contains(definition.image()) => {
                let policy = definition.docker_options.as_ref().map(|options| options.pull_policy());
                launcher.pull_builtin(definition.image().to_owned(), policy.unwrap_or_default()).boxed()
            }
            Action::Pull => {
                let name = definition.repository_credentials.is_some().then(|| definition.name().to_owned());
                let policy = definition.docker_options.as_ref().map(|options| options.pull_policy());
                let image = definition.image().to_owned();
                let desired = task.desired().clone();
                let pull = launcher.pull(image.clone(), name, policy.unwrap_or_default());
                let explained = move |mut outcome| {
                    if let Outcome::Failed { failure, .. } = &mut outcome {
                        let is_denied =
                            failure.cause == Cause::Runtime && runtime::denial::is_denial(&failure.reason);
                        hooks::image::explain(&mut failure.reason, is_denied, &image, &desired);
                    }
                    outcome
                };
                pull.map(explained).boxed()
            }
            Action::Create => {
                let host_context = hooks::HostContext {
                    instance_id: &self.instance_id,
                    stop_timeout: self.stop_timeout,
                    log_spool_bytes: self.log_spool_bytes,
                    endpoint: self.endpoint.as_deref(),
                    taken_ports,
                    files: self.files.as_deref(),
                };
                let launch = hooks::launch(task, index, host_context)?;
                let needs = Prerequisites::of(task, index)?;
                match hooks::volumes::of_task(task, &self.instance_id, &self.file_systems) {
                    Ok(volumes) => launcher.create(task.desired().clone(), launch, volumes, needs).boxed(),
                    Err(reason) => std::future::ready(launcher.failure(action, reason)).boxed(),
                }
            }
            Action::Start => {
                let ports = Ports {
                    any: !definition.port_mappings.is_empty(),
                    known: host_bindings(task, index),
                    may_choose_again: container.may_choose_ports_again()
                        && has_port_ranges(&task.desired().definition, index),
                };
                let runtime_id = container.runtime_id.clone()?;
                let log = hooks::labels(task, index, &self.instance_id)
                    .and_then(|labels| logs::Options::from_labels(&labels, &runtime_id));
                let start =
                    launcher.clone().start(task.desired().clone(), runtime_id, ports, log, permit).boxed();
                if task.is_restarting(index) {
                    launcher.restart(task.desired().clone(), start).boxed()
                } else {
                    start
                }
            }
            Action::Stop if self.ledger.quarantined().contains(&launcher.id) => {
                self.clone().kill(container.runtime_id.clone()?).boxed()
            }
            Action::Stop => {
                // A task that is not in the manifest may have only a placeholder definition, so use the stop timeout
                // that is set on its container instead.
                let is_known =
                    definition.stop_timeout.is_some() || task.manifest_status() == ManifestStatus::InManifest;
                let timeout = is_known.then(|| hooks::stop_timeout(definition, self.stop_timeout));
                self.clone().stop(container.runtime_id.clone()?, timeout).boxed()
            }
            Action::Discard => return None,
        };

        if let Some(standby) = standby {
            let needs = Prerequisites::of(task, index)?;
            operation = standby.prepare(operation, definition.name().to_owned(), needs).boxed();
        }

        let operation = operation.inspect(|outcome| {
            if let Outcome::Failed { failure, .. } = outcome {
                telemetry::record_error(&failure.reason);
            }
        });
        Some(operation.instrument(span).boxed())
    }

    /// Returns an operation that inspects a container killed by SIGKILL, because only the runtime knows whether it ran
    /// out of memory.
    pub(super) fn inspect_kill(
        self: &Arc<Self>,
        runtime_id: String,
        at_ms: i64,
    ) -> BoxFuture<'static, Outcome> {
        let operator = self.clone();
        async move {
            // A failed inspection counts as a container that is gone.
            let found = operator
                .retry_while_unavailable(|| operator.runtime.inspect(&runtime_id))
                .await
                .unwrap_or(None);
            let mut ended = found.filter(|found| found.status == runtime::Status::Exited);
            if let Some(ended) = ended.as_mut().filter(|ended| ended.eviction.is_none()) {
                ended.out_of_memory = ended.out_of_memory
                    || operator.ran_out_of_memory(&ended.labels).await
                    || operator.runtime.reports_out_of_memory(&runtime_id, at_ms).await;
            }

            // If the container was already removed, the exit event is the only information left.
            let mut exit =
                ended.map_or_else(|| Exit::with_code(KILLED, at_ms), |found| Exit::of(&found, at_ms));
            exit.last_log_lines = log_tail::read(&*operator.runtime, &runtime_id).await;
            Outcome::Ended { runtime_id, exit }
        }
        .boxed()
    }

    /// Returns whether a container's gVisor sandbox exceeded the task's memory limit. The container is identified by
    /// its labels.
    async fn ran_out_of_memory(&self, labels: &BTreeMap<String, String>) -> bool {
        let Some(sandbox) = labels.get(label::TASK).and_then(|task| self.pauses.sandbox(task)) else {
            return false;
        };
        let found = self.retry_while_unavailable(|| self.runtime.inspect(&sandbox)).await.unwrap_or(None);
        found.is_some_and(|found| found.out_of_memory || found.eviction.is_some())
    }

    /// Returns an operation that adds a container's last log lines to `exit`, to help diagnose an unexpected failure.
    pub(super) fn read_last_log_lines(
        self: &Arc<Self>,
        runtime_id: String,
        mut exit: Exit,
    ) -> BoxFuture<'static, Outcome> {
        let operator = self.clone();
        async move {
            exit.last_log_lines = log_tail::read(&*operator.runtime, &runtime_id).await;
            Outcome::Ended { runtime_id, exit }
        }
        .boxed()
    }

    pub(super) fn list(self: &Arc<Self>, expected_running: Vec<String>) -> BoxFuture<'static, Outcome> {
        let operator = self.clone();
        async move {
            let mut backoff = runtime_backoff(&operator.entropy);
            loop {
                match operator.runtime.list().await {
                    Ok(listed) => return Outcome::Listed(Listing { expected_running, listed }),
                    Err(error) => tracing::debug!(error = %error, "cannot list containers"),
                }
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
        .boxed()
    }

    pub(super) fn inspect_all(self: &Arc<Self>, runtime_ids: Vec<String>) -> BoxFuture<'static, Outcome> {
        let operator = self.clone();
        async move {
            let inspect = |runtime_id: String| {
                let operator = operator.clone();
                async move {
                    let found =
                        operator.retry_while_unavailable(|| operator.runtime.inspect(&runtime_id)).await;
                    // Skip a container whose inspection failed, instead of treating it as missing.
                    found.ok().map(|found| (runtime_id, found))
                }
            };
            let found = futures::stream::iter(runtime_ids).map(inspect).buffer_unordered(INSPECT_CONCURRENCY);
            Outcome::Resynced(found.filter_map(std::future::ready).collect().await)
        }
        .boxed()
    }

    pub(super) fn stop_orphan(self: &Arc<Self>, runtime_id: String) -> BoxFuture<'static, Outcome> {
        self.clone().stop(runtime_id, None).boxed()
    }

    /// Stops a container, retrying indefinitely, because its resources are not free while it runs.
    async fn stop(self: Arc<Self>, runtime_id: String, timeout: Option<Duration>) -> Outcome {
        let _permit = self.stops.acquire().await;
        if let Some(logs) = &self.logs {
            logs.stopping(&runtime_id).await;
        }
        let mut backoff = runtime_backoff(&self.entropy);
        loop {
            match self.runtime.stop(&runtime_id, timeout).await {
                Ok(()) | Err(Error::NotFound(_)) => {
                    let found = self.retry_while_unavailable(|| self.runtime.inspect(&runtime_id)).await;
                    match found {
                        Ok(Some(found)) if found.status == runtime::Status::Running => {}
                        Ok(found) => return Outcome::Inspected { runtime_id, found },
                        Err(error) => {
                            tracing::debug!(runtime_id, error = %error, "cannot read a container's exit status")
                        }
                    }
                }
                Err(Error::Unavailable(_)) => {}
                Err(error) => {
                    tracing::warn!(runtime_id, error = %error, "CannotStopContainerError; trying again")
                }
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Ends a container without a stop signal, on which it could destroy evidence.
    async fn kill(self: Arc<Self>, runtime_id: String) -> Outcome {
        // It may have exited already. After any other failure, `stop` ends it.
        let _ = self.runtime.kill(&runtime_id).await;
        self.stop(runtime_id, Some(Duration::ZERO)).await
    }

    /// Retries `call` with backoff for as long as the container runtime is unavailable.
    async fn retry_while_unavailable<T, F>(&self, call: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut backoff = runtime_backoff(&self.entropy);
        loop {
            match call().await {
                Err(Error::Unavailable(_)) => tokio::time::sleep(backoff.next_delay()).await,
                result => return result,
            }
        }
    }

    /// Retries `call` while the container runtime is unavailable, up to the timeout of `kind`. Errors are worded as in
    /// ECS.
    async fn retry_until_timeout<T, F>(
        &self,
        operation_kind: &OperationKind,
        call: impl Fn() -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Error>>,
    {
        match tokio::time::timeout(operation_kind.timeout, self.retry_while_unavailable(call)).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(error)) => Err(Failure {
                cause: Cause::Runtime,
                reason: format!("{}: {error}", operation_kind.error_name),
            }),
            Err(_) => {
                let status = operation_kind.status;
                let limit = go_duration(operation_kind.timeout);
                let reason = format!(
                    "DockerTimeoutError: Could not transition to {status}; timed out after waiting {limit}"
                );
                Err(Failure { cause: Cause::Timeout, reason })
            }
        }
    }
}

fn span_of(action: Action, task: &str, container: &str) -> tracing::Span {
    match action {
        Action::Pull => tracing::info_span!("pull image", task, container),
        Action::Create => tracing::info_span!("create container", task, container),
        Action::Start => tracing::info_span!("start container", task, container),
        Action::Stop | Action::Discard => tracing::info_span!("stop container", task, container),
    }
}
