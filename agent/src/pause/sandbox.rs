//! gVisor sandboxes ([`crate::sandbox`]). All containers of a task share one sandbox, whose first container is idle.
//! The sandbox starts once the task's network is set up, and takes that network over. It has the resource limits of the
//! whole task, because the host attributes all the containers' usage to the sandbox.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use berth_proto::ecs::v1 as ecs;

use super::{PauseContainers, image};
use crate::manifest::DesiredTask;
use crate::runtime::{self, ContainerSpec, Status, label};
use crate::task::hooks::resources;

/// The memory that a sandbox needs for itself, in addition to its task's limit.
const OWN_MEMORY_MIB: u32 = 64;

/// The first container of a task's gVisor sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sandbox {
    pub(super) runtime_id: String,
    pub(super) is_running: bool,
}

// === impl PauseContainers ===

impl PauseContainers {
    /// Returns whether a task's containers should run in a gVisor sandbox.
    pub(crate) fn wants_sandbox(&self, task: &DesiredTask) -> bool {
        task.is_host_isolated && self.has_sandboxes.load(Relaxed)
    }

    /// Tests whether this host supports sandboxes by creating, inspecting and removing one.
    pub(crate) async fn try_sandbox(&self) -> Result<(), String> {
        let tried = self.run_trial_sandbox().await;
        self.has_sandboxes.store(tried.is_ok(), Relaxed);
        tried
    }

    async fn run_trial_sandbox(&self) -> Result<(), String> {
        self.ensure_image().await?;
        let launch = ContainerSpec {
            name: format!("berth-sandbox-trial-{}", self.instance_id.get(..12).unwrap_or(&self.instance_id)),
            labels: BTreeMap::from([(label::CONTAINER_INSTANCE.to_owned(), self.instance_id.clone())]),
            memory_limit_mib: Some(OWN_MEMORY_MIB),
            network_mode: ecs::NetworkMode::None,
            ..root_container()
        };
        let reported = |error: runtime::Error| error.to_string();
        let runtime_id = self.runtime.create(&launch).await.map_err(reported)?;
        let tried = match self.runtime.start(&runtime_id).await.map_err(reported) {
            Ok(()) => self
                .runtime
                .inspect(&runtime_id)
                .await
                .map_err(reported)
                .and_then(|found| check_sandbox(&found)),
            Err(error) => Err(error),
        };
        let _ = self.runtime.stop(&runtime_id, Some(Duration::ZERO)).await;
        let _ = self.runtime.remove(&runtime_id).await;
        tried
    }

    /// Starts the sandbox of a task in the namespaces of its pause container `holder`. Returns the runtime id of the
    /// sandbox's first container.
    pub(crate) async fn start_sandbox(&self, task: &DesiredTask, holder: &str) -> Result<String, String> {
        let gate = self.change(&task.id, |pause| pause.lifecycle_lock.clone());
        let _turn = gate.lock().await;
        let known = self.by_task.lock().get(&task.id).and_then(|pause| pause.sandbox.clone());
        if let Some(sandbox) = known.filter(|sandbox| sandbox.is_running) {
            return Ok(sandbox.runtime_id);
        }
        let reported = |error: runtime::Error| format!("sandbox: {error}");
        let runtime_id = self.runtime.create(&self.launch(task, holder)).await.map_err(reported)?;
        let note = |is_running| {
            let sandbox = Sandbox { runtime_id: runtime_id.clone(), is_running };
            self.change(&task.id, |pause| pause.sandbox = Some(sandbox));
        };
        note(false);
        self.runtime.start(&runtime_id).await.map_err(reported)?;
        note(true);
        Ok(runtime_id)
    }

    /// Returns the runtime id of the first container of a task's sandbox, if it has one. The usage of the task's other
    /// containers is accounted to that container.
    pub(crate) fn sandbox(&self, task_id: &str) -> Option<String> {
        Some(self.by_task.lock().get(task_id)?.sandbox.as_ref()?.runtime_id.clone())
    }

    fn launch(&self, task: &DesiredTask, holder: &str) -> ContainerSpec {
        let definition = &task.definition;
        let short = task.id.get(..12).unwrap_or(&task.id);
        let labels = [
            (label::CLUSTER, task.cluster.clone()),
            (label::TASK_ARN, task.arn.clone()),
            (label::CONTAINER_INSTANCE, self.instance_id.clone()),
            (label::SANDBOX, task.id.clone()),
        ];
        ContainerSpec {
            name: format!("berth-sandbox-{short}"),
            labels: labels.map(|(key, value)| (key.to_owned(), value)).into(),
            network_mode: ecs::NetworkMode::Awsvpc,
            namespaces_of: Some(holder.to_owned()),
            cpu_shares: resources::shares_of_task(definition),
            cpu_limit_units: definition.cpu_units.filter(|units| *units > 0),
            memory_limit_mib: definition.memory_mib.filter(|mib| *mib > 0).map(|mib| mib + OWN_MEMORY_MIB),
            ..root_container()
        }
    }
}

fn root_container() -> ContainerSpec {
    ContainerSpec {
        definition: ecs::ContainerDefinition {
            image: Some(image::NAME.to_owned()),
            ..ecs::ContainerDefinition::default()
        },
        sandbox: Some(String::new()),
        ..ContainerSpec::default()
    }
}

/// Checks that a sandbox is running, and is in the cgroup that Docker created for it. In any other cgroup, its limits
/// would not be enforced.
fn check_sandbox(found: &Option<runtime::Container>) -> Result<(), String> {
    let running = found.as_ref().filter(|found| found.status == Status::Running);
    let running = running.ok_or("it exited immediately")?;
    let groups = running.pid.and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/cgroup")).ok());
    match groups {
        Some(groups) if groups.contains(&running.runtime_id) => Ok(()),
        _ => Err("it is not in the cgroup that Docker created for it, so its limits would not be enforced"
            .to_owned()),
    }
}
