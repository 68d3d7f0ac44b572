//! Containers that only wait: each holds the namespaces that the containers of one task share. A task has one when it has an
//! address of its own ([`crate::network`]), or when its definition says that its processes see each other (`pidMode`) or share
//! memory (`ipcMode`).
//!
//! They are made before the first container of their task, and removed after the last one has ended. Their labels say whose
//! they are and with which address, and that is where a later run of the agent learns it from.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use berth_model::ec2::network::host_name;
use berth_proto::ecs::v1 as ecs;
use parking_lot::Mutex;

use crate::manifest::DesiredTask;
use crate::names::Names;
use crate::runtime::{self, Launch, Runtime, Status, label};

mod image;
mod sandbox;

use sandbox::Sandbox;

/// The name that one with an address has among the containers of its task. Source: ECS agent.
pub const NETWORK: &str = "~internal~ecs~pause";
/// The name of one that has none. Source: ECS agent.
pub const NAMESPACE: &str = "~internal~ecs~pause~namespace";

/// The pause containers of one instance.
pub struct Pauses {
    runtime: Arc<dyn Runtime>,
    instance_id: String,
    of_tasks: Mutex<BTreeMap<String, Pause>>,
    has_sandboxes: AtomicBool,
    /// Who answers the tasks whose network they hold.
    names: OnceLock<Arc<Names>>,
}

/// A pause container that runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Holder {
    /// The runtime's id.
    pub(crate) runtime_id: String,
    /// Its process, when it is on this host.
    pub(crate) pid: Option<u32>,
}

/// The one of a task, or what is there of it yet.
#[derive(Clone, Debug, Default)]
struct Pause {
    runtime_id: Option<String>,
    address: Option<Ipv4Addr>,
    /// None as long as it does not run, and once it has ended.
    holder: Option<Holder>,
    has_ended: bool,
    /// Where the containers of its task are, when they are kept from the host's kernel.
    sandbox: Option<Sandbox>,
    /// Its task has ended.
    is_leaving: bool,
    /// Held by whoever makes it, or takes it away: containers of a task may be made at the same time.
    gate: Arc<tokio::sync::Mutex<()>>,
}

/// Whether the containers of a task share more than a network.
pub(crate) fn is_needed(definition: &ecs::TaskDefinition) -> bool {
    definition.pid_mode() == ecs::PidMode::Task || definition.ipc_mode() == ecs::IpcMode::Task
}

// === impl Pauses ===

impl Pauses {
    /// Those of an instance. None is known yet.
    #[must_use]
    pub fn new(runtime: Arc<dyn Runtime>, instance_id: &str) -> Arc<Self> {
        Arc::new(Self {
            runtime,
            instance_id: instance_id.to_owned(),
            of_tasks: Mutex::default(),
            has_sandboxes: AtomicBool::default(),
            names: OnceLock::new(),
        })
    }

    /// Has tasks with an address of their own ask for names here.
    pub(crate) fn resolve_with(&self, names: Arc<Names>) {
        let _ = self.names.set(names);
    }

    /// Learns from the containers that are there which of them are such.
    pub(crate) fn adopt(&self, found: &[runtime::Container]) {
        let mut of_tasks = self.of_tasks.lock();
        for container in found {
            if let Some(task_id) = container.labels.get(label::SANDBOX) {
                let runs = container.status == Status::Running;
                let sandbox = Sandbox { runtime_id: container.runtime_id.clone(), runs };
                of_tasks.entry(task_id.clone()).or_default().sandbox = Some(sandbox);
            }
            let Some(task_id) = container.labels.get(label::PAUSE) else { continue };
            let holder = Holder { runtime_id: container.runtime_id.clone(), pid: container.pid };
            let pause = Pause {
                runtime_id: Some(container.runtime_id.clone()),
                address: container.labels.get(label::ADDRESS).and_then(|address| address.parse().ok()),
                holder: Some(holder).filter(|_| container.status == Status::Running),
                has_ended: container.status == Status::Exited,
                ..Pause::default()
            };
            let known = of_tasks.entry(task_id.clone()).or_default();
            *known = Pause { sandbox: known.sandbox.take(), ..pause };
        }
    }

    /// Holds namespaces for a task; the same again when that is done.
    pub(crate) async fn hold(&self, task: &DesiredTask, address: Option<Ipv4Addr>) -> Result<Holder, String> {
        let gate = self.change(&task.id, |pause| {
            pause.address = address;
            pause.gate.clone()
        });
        let _turn = gate.lock().await;
        if let Some(holder) = self.holder(&task.id) {
            return Ok(holder);
        }
        let told = |error: runtime::Error| error.to_string();
        self.bring_image().await?;
        let mut launch = launch(task, &self.instance_id, address);
        if let Some(names) = self.names.get().filter(|_| address.is_some()) {
            names.lead(&mut launch.definition, &task.search_domain).await;
        }
        let runtime_id = self.runtime.create(&launch).await.map_err(told)?;
        self.change(&task.id, |pause| pause.runtime_id = Some(runtime_id.clone()));
        self.runtime.start(&runtime_id).await.map_err(told)?;
        let found = self.runtime.inspect(&runtime_id).await.map_err(told)?;
        let found = found.filter(|found| found.status == Status::Running);
        let pid = found.ok_or("its namespaces disappeared right after they were created")?.pid;
        let holder = Holder { runtime_id, pid };
        self.change(&task.id, |pause| pause.holder = Some(holder.clone()));
        Ok(holder)
    }

    /// Whether that of a task has to be taken away: true once.
    pub(crate) fn begin_release(&self, task_id: &str) -> bool {
        let mut of_tasks = self.of_tasks.lock();
        of_tasks.get_mut(task_id).is_some_and(|pause| !std::mem::replace(&mut pause.is_leaving, true))
    }

    /// Takes that of a task away.
    pub(crate) async fn release(&self, task_id: &str) -> Result<(), runtime::Error> {
        let Some(gate) = self.of_tasks.lock().get(task_id).map(|pause| pause.gate.clone()) else {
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
        self.of_tasks.lock().remove(task_id);
        Ok(())
    }

    /// That of a task, whether it runs or not.
    #[must_use]
    pub fn runtime_id(&self, task_id: &str) -> Option<String> {
        self.of_tasks.lock().get(task_id)?.runtime_id.clone()
    }

    /// That of a task, while it runs and is to stay.
    pub(crate) fn holder(&self, task_id: &str) -> Option<Holder> {
        self.of_tasks.lock().get(task_id).filter(|pause| !pause.is_leaving)?.holder.clone()
    }

    /// A process in the network of a task that has an address of its own.
    pub(crate) fn in_network_of(&self, task_id: &str) -> Option<u32> {
        let of_tasks = self.of_tasks.lock();
        of_tasks.get(task_id).filter(|pause| pause.address.is_some())?.holder.as_ref()?.pid
    }

    /// The task that this one is of, or that this is the sandbox of, unless that has ended.
    pub(crate) fn task_of(&self, runtime_id: &str) -> Option<String> {
        let of_tasks = self.of_tasks.lock();
        let is_it = |pause: &Pause| {
            let sandbox = pause.sandbox.as_ref().map(|sandbox| sandbox.runtime_id.as_str());
            [pause.runtime_id.as_deref(), sandbox].contains(&Some(runtime_id))
        };
        let found = of_tasks.iter().find(|(_, pause)| is_it(pause));
        found.filter(|(_, pause)| !pause.is_leaving).map(|(id, _)| id.clone())
    }

    /// Those that run and are to stay.
    pub(crate) fn running(&self) -> Vec<String> {
        let of_tasks = self.of_tasks.lock();
        let staying = of_tasks.values().filter(|pause| !pause.is_leaving);
        staying.filter_map(|pause| Some(pause.holder.as_ref()?.runtime_id.clone())).collect()
    }

    /// That of a task has ended. The number of its process may soon be another's.
    pub(crate) fn lose(&self, task_id: &str) {
        if let Some(pause) = self.of_tasks.lock().get_mut(task_id) {
            pause.holder = None;
            pause.has_ended = true;
        }
    }

    /// Whether that of a task has ended. One that was never started may still be.
    pub(crate) fn has_ended(&self, task_id: &str) -> bool {
        self.of_tasks.lock().get(task_id).is_some_and(|pause| pause.has_ended)
    }

    /// The tasks that have one, those included that have ended, with their addresses.
    pub(crate) fn tasks(&self) -> Vec<(String, Option<Ipv4Addr>)> {
        self.of_tasks.lock().iter().map(|(id, pause)| (id.clone(), pause.address)).collect()
    }

    /// Whether a task has one that is not taken away yet.
    pub(crate) fn is_there(&self, task_id: &str) -> bool {
        self.of_tasks.lock().contains_key(task_id)
    }

    /// Starts and removes a container that does nothing, to test the runtime. False if the runtime did not respond.
    pub(crate) async fn try_container(&self) -> bool {
        let launch = Launch {
            name: format!("berth-health-check-{}", self.instance_id.get(..12).unwrap_or(&self.instance_id)),
            labels: BTreeMap::from([(label::CONTAINER_INSTANCE.to_owned(), self.instance_id.clone())]),
            definition: ecs::ContainerDefinition {
                image: Some(image::NAME.to_owned()),
                ..Default::default()
            },
            network_mode: ecs::NetworkMode::None,
            ..Launch::default()
        };
        let trial = async {
            self.bring_image().await.map_err(runtime::Error::Unavailable)?;
            let runtime_id = self.runtime.create(&launch).await?;
            self.runtime.start(&runtime_id).await?;
            self.runtime.stop(&runtime_id, Some(Duration::ZERO)).await?;
            self.runtime.remove(&runtime_id).await
        };
        !matches!(trial.await, Err(runtime::Error::Unavailable(_)))
    }

    /// The instance that the containers are labelled with.
    pub(crate) fn instance_id(&self) -> &str {
        &self.instance_id
    }

    /// The name of the pause image, which is imported if it is missing.
    pub(crate) async fn image(&self) -> Result<&'static str, String> {
        self.bring_image().await.map(|()| image::NAME)
    }

    async fn bring_image(&self) -> Result<(), String> {
        let told = |error: runtime::Error| error.to_string();
        if self.runtime.image(image::NAME).await.map_err(told)?.is_some() {
            return Ok(());
        }
        let host = self.runtime.host().await.map_err(told)?;
        let archive = image::archive(&host.cpu_architecture)
            .ok_or_else(|| format!("there is no pause binary for {}", host.cpu_architecture))?;
        self.runtime.import(image::NAME, archive, image::PROGRAM).await.map_err(told)
    }

    fn change<T>(&self, task_id: &str, change: impl FnOnce(&mut Pause) -> T) -> T {
        change(self.of_tasks.lock().entry(task_id.to_owned()).or_default())
    }
}

fn launch(task: &DesiredTask, instance_id: &str, address: Option<Ipv4Addr>) -> Launch {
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
    Launch {
        name: format!("berth-pause-{short}"),
        labels: labels.map(|(key, value)| (key.to_owned(), value)).collect(),
        definition: ecs::ContainerDefinition {
            name: Some(name.to_owned()),
            image: Some(image::NAME.to_owned()),
            // What containers that share its network see as their name and their hosts.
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
        ..Launch::default()
    }
}

/// The host name and resolver settings that a container asks for. They belong to the container that owns the network.
fn name_options(task: &DesiredTask, address: Ipv4Addr) -> Option<ecs::DockerOptions> {
    let mut names =
        task.definition.containers.iter().find_map(|one| one.docker_options.as_ref()?.names.clone())?;
    if let Some(hostname) = &names.hostname {
        // One line with the qualified name first, as Docker writes it: `hostname -f` reads it from there.
        let qualified = names.domain_name.as_ref().map(|domain| format!("{hostname}.{domain} "));
        names.extra_hosts.push(format!("{}{hostname}:{address}", qualified.unwrap_or_default()));
    }
    Some(ecs::DockerOptions { names: Some(names), ..Default::default() })
}
