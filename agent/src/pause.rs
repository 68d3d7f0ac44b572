//! Pause containers: idle containers that hold a task's shared namespaces. A task has one if it has its own IP address
//! ([`crate::network`]), or if its definition shares the process namespace (`pidMode`) or the IPC namespace
//! (`ipcMode`).
//!
//! A pause container is created before the first container of its task, and removed after the last one has exited. Its
//! labels record the task and its IP address, so that a restarted agent can recover both.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use berth_proto::ecs::v1 as ecs;
use berth_types::ec2::network::host_name;
use parking_lot::Mutex;

use crate::dns::Dns;
use crate::manifest::DesiredTask;
use crate::runtime::{self, ContainerSpec, Runtime, Status, label};

mod image;
mod sandbox;

use sandbox::Sandbox;

/// The container name of a pause container that has an IP address. Source: ECS agent.
pub const NETWORK: &str = "~internal~ecs~pause";
/// The container name of a pause container without an IP address. Source: ECS agent.
pub const NAMESPACE: &str = "~internal~ecs~pause~namespace";

/// The pause containers of one instance.
pub struct PauseContainers {
    runtime: Arc<dyn Runtime>,
    instance_id: String,
    by_task: Mutex<BTreeMap<String, Pause>>,
    has_sandboxes: AtomicBool,
    /// The DNS resolver for tasks whose network namespace belongs to a pause container.
    names: OnceLock<Arc<Dns>>,
}

/// A running pause container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RunningPause {
    pub(crate) runtime_id: String,
    /// The container's process id, if it runs on this host.
    pub(crate) pid: Option<u32>,
}

/// The state of a task's pause container, which may not be created or started yet.
#[derive(Clone, Debug, Default)]
struct Pause {
    runtime_id: Option<String>,
    address: Option<Ipv4Addr>,
    /// The running container. `None` before it starts and after it exits.
    holder: Option<RunningPause>,
    has_ended: bool,
    /// The gVisor sandbox, if the task's containers are isolated from the host's kernel.
    sandbox: Option<Sandbox>,
    /// Whether the task has ended and the pause container is being removed.
    is_being_removed: bool,
    /// Serialises the creation and removal of the pause container, because a task's containers can be created
    /// concurrently.
    lifecycle_lock: Arc<tokio::sync::Mutex<()>>,
}

/// Returns whether a task's containers share a process or IPC namespace, which requires a pause container in any
/// network mode.
pub(crate) fn is_needed(definition: &ecs::TaskDefinition) -> bool {
    definition.pid_mode() == ecs::PidMode::Task || definition.ipc_mode() == ecs::IpcMode::Task
}

// === impl PauseContainers ===

impl PauseContainers {
    /// Creates an empty set of pause containers for an instance.
    #[must_use]
    pub fn new(runtime: Arc<dyn Runtime>, instance_id: &str) -> Arc<Self> {
        Arc::new(Self {
            runtime,
            instance_id: instance_id.to_owned(),
            by_task: Mutex::default(),
            has_sandboxes: AtomicBool::default(),
            names: OnceLock::new(),
        })
    }

    /// Sets the DNS resolver for tasks that have their own IP address.
    pub(crate) fn set_resolver(&self, names: Arc<Dns>) {
        let _ = self.names.set(names);
    }

    /// Recovers the pause containers and sandboxes among the existing containers, by their labels.
    pub(crate) fn adopt(&self, found: &[runtime::Container]) {
        let mut of_tasks = self.by_task.lock();
        for container in found {
            if let Some(task_id) = container.labels.get(label::SANDBOX) {
                let is_running = container.status == Status::Running;
                let sandbox = Sandbox { runtime_id: container.runtime_id.clone(), is_running };
                of_tasks.entry(task_id.clone()).or_default().sandbox = Some(sandbox);
            }
            let Some(task_id) = container.labels.get(label::PAUSE) else { continue };
            let holder = RunningPause { runtime_id: container.runtime_id.clone(), pid: container.pid };
            let pause = Pause {
                runtime_id: Some(container.runtime_id.clone()),
                address: container.labels.get(label::ADDRESS).and_then(|address| address.parse().ok()),
                holder: (container.status == Status::Running).then_some(holder),
                has_ended: container.status == Status::Exited,
                ..Pause::default()
            };
            let known = of_tasks.entry(task_id.clone()).or_default();
            *known = Pause { sandbox: known.sandbox.take(), ..pause };
        }
    }

    /// Creates and starts a task's pause container, or returns the one that is already running.
    pub(crate) async fn ensure_running(
        &self,
        task: &DesiredTask,
        address: Option<Ipv4Addr>,
    ) -> Result<RunningPause, String> {
        let gate = self.change(&task.id, |pause| {
            pause.address = address;
            pause.lifecycle_lock.clone()
        });
        let _turn = gate.lock().await;
        if let Some(holder) = self.holder(&task.id) {
            return Ok(holder);
        }
        let reported = |error: runtime::Error| error.to_string();
        self.ensure_image().await?;
        let mut launch = launch(task, &self.instance_id, address);
        if let Some(names) = self.names.get().filter(|_| address.is_some()) {
            names.configure_container(&mut launch.definition, &task.search_domain).await;
        }
        let runtime_id = self.runtime.create(&launch).await.map_err(reported)?;
        self.change(&task.id, |pause| pause.runtime_id = Some(runtime_id.clone()));
        self.runtime.start(&runtime_id).await.map_err(reported)?;
        let found = self.runtime.inspect(&runtime_id).await.map_err(reported)?;
        let found = found.filter(|found| found.status == Status::Running);
        let pid = found.ok_or("its namespaces disappeared right after they were created")?.pid;
        let holder = RunningPause { runtime_id, pid };
        self.change(&task.id, |pause| {
            pause.holder = Some(holder.clone());
            pause.has_ended = false;
        });
        Ok(holder)
    }

    /// Marks a task's pause container for removal. Returns true only on the first call, and only if the task has one.
    pub(crate) fn begin_removal(&self, task_id: &str) -> bool {
        let mut of_tasks = self.by_task.lock();
        of_tasks.get_mut(task_id).is_some_and(|pause| !std::mem::replace(&mut pause.is_being_removed, true))
    }

    /// Stops and removes a task's pause container and sandbox.
    pub(crate) async fn remove(&self, task_id: &str) -> Result<(), runtime::Error> {
        let Some(gate) = self.by_task.lock().get(task_id).map(|pause| pause.lifecycle_lock.clone()) else {
            return Ok(());
        };
        let _turn = gate.lock().await;
        for runtime_id in self.sandbox(task_id).into_iter().chain(self.runtime_id(task_id)) {
            match self.runtime.stop(&runtime_id, Some(Duration::ZERO)).await {
                Ok(()) | Err(runtime::Error::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
            self.runtime.remove(&runtime_id).await?;
        }
        self.by_task.lock().remove(task_id);
        Ok(())
    }

    /// Returns the runtime id of a task's pause container, whether or not it is running.
    #[must_use]
    pub fn runtime_id(&self, task_id: &str) -> Option<String> {
        self.by_task.lock().get(task_id)?.runtime_id.clone()
    }

    /// Returns a task's pause container if it is running and not being removed.
    pub(crate) fn holder(&self, task_id: &str) -> Option<RunningPause> {
        self.by_task.lock().get(task_id).filter(|pause| !pause.is_being_removed)?.holder.clone()
    }

    /// Returns the id of a process in the network namespace of a task that has its own IP address.
    pub(crate) fn network_pid(&self, task_id: &str) -> Option<u32> {
        let of_tasks = self.by_task.lock();
        of_tasks.get(task_id).filter(|pause| pause.address.is_some())?.holder.as_ref()?.pid
    }

    /// Returns the task that owns a pause container or a sandbox container, unless that task has ended.
    pub(crate) fn task_of(&self, runtime_id: &str) -> Option<String> {
        let of_tasks = self.by_task.lock();
        let is_it = |pause: &Pause| {
            let sandbox = pause.sandbox.as_ref().map(|sandbox| sandbox.runtime_id.as_str());
            [pause.runtime_id.as_deref(), sandbox].contains(&Some(runtime_id))
        };
        let found = of_tasks.iter().find(|(_, pause)| is_it(pause));
        found.filter(|(_, pause)| !pause.is_being_removed).map(|(id, _)| id.clone())
    }

    /// Returns the runtime ids of the pause containers that are running and not being removed.
    pub(crate) fn running(&self) -> Vec<String> {
        let of_tasks = self.by_task.lock();
        let staying = of_tasks.values().filter(|pause| !pause.is_being_removed);
        staying.filter_map(|pause| Some(pause.holder.as_ref()?.runtime_id.clone())).collect()
    }

    /// Records that a task's pause container has exited, and forgets its process id, which may soon be reused.
    pub(crate) fn mark_exited(&self, task_id: &str) {
        if let Some(pause) = self.by_task.lock().get_mut(task_id) {
            pause.holder = None;
            pause.has_ended = true;
        }
    }

    /// Returns whether a task's pause container has exited. A container that has not started yet does not count as
    /// exited.
    pub(crate) fn has_ended(&self, task_id: &str) -> bool {
        self.by_task.lock().get(task_id).is_some_and(|pause| pause.has_ended)
    }

    /// Returns the id and address of every task that has a pause container, including tasks that have ended.
    pub(crate) fn tasks(&self) -> Vec<(String, Option<Ipv4Addr>)> {
        self.by_task.lock().iter().map(|(id, pause)| (id.clone(), pause.address)).collect()
    }

    /// Returns whether a task has a pause container that has not been removed yet.
    pub(crate) fn exists(&self, task_id: &str) -> bool {
        self.by_task.lock().contains_key(task_id)
    }

    /// Tests the runtime by starting and removing an idle container. Returns false if the runtime did not respond.
    pub(crate) async fn probe_runtime(&self) -> bool {
        let launch = ContainerSpec {
            name: format!("berth-health-check-{}", self.instance_id.get(..12).unwrap_or(&self.instance_id)),
            labels: BTreeMap::from([(label::CONTAINER_INSTANCE.to_owned(), self.instance_id.clone())]),
            definition: ecs::ContainerDefinition {
                image: Some(image::NAME.to_owned()),
                ..Default::default()
            },
            network_mode: ecs::NetworkMode::None,
            ..ContainerSpec::default()
        };
        let trial = async {
            self.ensure_image().await.map_err(runtime::Error::Unavailable)?;
            let runtime_id = self.runtime.create(&launch).await?;
            self.runtime.start(&runtime_id).await?;
            self.runtime.stop(&runtime_id, Some(Duration::ZERO)).await?;
            self.runtime.remove(&runtime_id).await
        };
        !matches!(trial.await, Err(runtime::Error::Unavailable(_)))
    }

    /// Tests the runtime's network by starting and removing an idle container with a published port. Nothing listens
    /// on that port.
    pub(crate) async fn try_published_port(&self) -> Result<(), runtime::Error> {
        let launch = ContainerSpec {
            name: format!("berth-port-check-{}", self.instance_id.get(..12).unwrap_or(&self.instance_id)),
            labels: BTreeMap::from([(label::CONTAINER_INSTANCE.to_owned(), self.instance_id.clone())]),
            definition: ecs::ContainerDefinition {
                image: Some(image::NAME.to_owned()),
                port_mappings: vec![ecs::PortMapping { container_port: Some(80), ..Default::default() }],
                ..Default::default()
            },
            network_mode: ecs::NetworkMode::Bridge,
            ..ContainerSpec::default()
        };
        self.ensure_image().await.map_err(runtime::Error::Unavailable)?;
        let runtime_id = self.runtime.create(&launch).await?;
        let started = self.runtime.start(&runtime_id).await;
        // Only the start is on trial. A container that is left has the name that the next test uses.
        let _ = self.runtime.stop(&runtime_id, Some(Duration::ZERO)).await;
        let _ = self.runtime.remove(&runtime_id).await;
        started
    }

    /// Returns the id of the instance that the containers are labelled with.
    pub(crate) fn instance_id(&self) -> &str {
        &self.instance_id
    }

    /// Returns the name of the pause image, after importing the image if it is missing.
    pub(crate) async fn image(&self) -> Result<&'static str, String> {
        self.ensure_image().await.map(|()| image::NAME)
    }

    async fn ensure_image(&self) -> Result<(), String> {
        let reported = |error: runtime::Error| error.to_string();
        if self.runtime.image(image::NAME).await.map_err(reported)?.is_some() {
            return Ok(());
        }
        let host = self.runtime.host().await.map_err(reported)?;
        let archive = image::archive(&host.cpu_architecture)
            .ok_or_else(|| format!("there is no pause binary for {}", host.cpu_architecture))?;
        self.runtime.import(image::NAME, archive, image::PROGRAM).await.map_err(reported)
    }

    fn change<T>(&self, task_id: &str, change: impl FnOnce(&mut Pause) -> T) -> T {
        change(self.by_task.lock().entry(task_id.to_owned()).or_default())
    }
}

fn launch(task: &DesiredTask, instance_id: &str, address: Option<Ipv4Addr>) -> ContainerSpec {
    let message = &task.definition.message;
    let short = task.id.get(..12).unwrap_or(&task.id);
    let name = if address.is_some() { NETWORK } else { NAMESPACE };
    let labels = [
        (label::CLUSTER, task.cluster.clone()),
        (label::CONTAINER_NAME, name.to_owned()),
        (label::TASK_ARN, task.arn.clone()),
        (label::FAMILY, message.family().to_owned()),
        (label::REVISION, message.revision().to_string()),
        (label::CONTAINER_INSTANCE, instance_id.to_owned()),
        (label::PAUSE, task.id.clone()),
    ];
    let labels = labels.into_iter().chain(address.map(|address| (label::ADDRESS, address.to_string())));
    let own = |address| ecs::HostEntry {
        hostname: Some(host_name(address)),
        ip_address: Some(address.to_string()),
    };
    ContainerSpec {
        name: format!("berth-pause-{short}"),
        labels: labels.map(|(key, value)| (key.to_owned(), value)).collect(),
        definition: ecs::ContainerDefinition {
            name: Some(name.to_owned()),
            image: Some(image::NAME.to_owned()),
            // Containers that share this network namespace inherit its host name and `/etc/hosts`.
            hostname: address.map(host_name),
            extra_hosts: address.map(own).into_iter().collect(),
            docker_options: address.and_then(|address| name_options(task, address)),
            ..ecs::ContainerDefinition::default()
        },
        network_mode: ecs::NetworkMode::None,
        ipc_mode: match message.ipc_mode() {
            ecs::IpcMode::Task => ecs::IpcMode::Task,
            _ => ecs::IpcMode::Unspecified,
        },
        cpu_shares: 2,
        stop_timeout: Duration::ZERO,
        ..ContainerSpec::default()
    }
}

/// Returns the host name and resolver settings that the task's containers request. They must be set on the pause
/// container, which owns the network namespace.
fn name_options(task: &DesiredTask, address: Ipv4Addr) -> Option<ecs::DockerOptions> {
    let mut names =
        task.definition.containers.iter().find_map(|one| one.docker_options.as_ref()?.names.clone())?;
    if let Some(hostname) = &names.hostname {
        // Add one `/etc/hosts` line with the qualified name first, as Docker does, because `hostname -f` reads it from
        // there.
        let qualified = names.domain_name.as_ref().map(|domain| format!("{hostname}.{domain} "));
        names.extra_hosts.push(format!("{}{hostname}:{address}", qualified.unwrap_or_default()));
    }
    Some(ecs::DockerOptions { names: Some(names), ..Default::default() })
}
