//! The public interface of the task engine: starting it, and sending it requests through a [`Handle`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1 as wire;
use tokio::sync::{mpsc, oneshot};

use super::{Error, EventLoop, Options, Parts};
use crate::limits;
use crate::manifest::{DesiredSet, DesiredTask};
use crate::runtime::image_name;
use crate::task::{Container, Task};

/// A task engine that has adopted the existing containers, but whose loop has not started yet.
pub struct Engine {
    state: EventLoop,
    mailbox: mpsc::Receiver<Message>,
}

/// Sends requests to the task engine. After the engine has stopped, queries return empty results.
#[derive(Clone)]
pub struct Handle {
    mailbox: mpsc::Sender<Message>,
}

/// The name and runtime id of one of a task's containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerRef {
    /// The container's name in the task definition.
    pub container: String,
    /// The container's id in the container runtime.
    pub runtime_id: String,
}

/// A snapshot of a task's current state.
#[derive(Clone, Debug)]
pub struct TaskSnapshot {
    /// The task as the controller's manifest describes it.
    pub desired: Arc<DesiredTask>,
    /// The task's containers, in the order of the task definition.
    pub containers: Vec<Container>,
    /// The task's current status report.
    pub report: wire::TaskReport,
    /// Whether the task and all its containers have stopped.
    pub is_finished: bool,
}

/// The unfinished tasks and the images that they need. Cleanup must not remove any of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActiveTasks {
    /// The ids of the unfinished tasks.
    pub tasks: BTreeSet<String>,
    /// The images of the tasks' containers. This includes containers that are not created yet, because one may wait
    /// hours for a dependency.
    pub images: BTreeSet<String>,
    /// The ids of the quarantined tasks, whose containers are kept after they have finished.
    pub quarantined: Vec<String>,
    /// How many of `tasks` are suspended for a shutdown.
    pub suspended: usize,
}

pub(super) enum Message {
    ApplyManifest(Arc<DesiredSet>),
    Confirm(wire::StopConfirmation),
    Acknowledge(Vec<(String, u64)>),
    Supersede(BTreeMap<String, u64>),
    StopAll,
    SuspendAll,
    Snapshot(oneshot::Sender<Vec<wire::TaskReport>>),
    Active(oneshot::Sender<ActiveTasks>),
    Task(String, oneshot::Sender<Option<TaskSnapshot>>),
    Locate { task_id: String, container: String, reply: oneshot::Sender<Vec<ContainerRef>> },
}

// === impl Engine ===

impl Engine {
    /// Creates the engine and adopts the containers of an earlier run. Waits indefinitely for the container runtime to
    /// become available.
    pub async fn adopt(options: Options, parts: Parts) -> (Self, Handle) {
        let (sender, mailbox) = mpsc::channel(limits::MAILBOX);
        let state = EventLoop::adopt(options, parts).await;
        (Self { state, mailbox }, Handle { mailbox: sender })
    }

    /// Spawns the engine's loop, which runs until shutdown. Containers keep running after that.
    pub fn start(self, shutdown: &Shutdown) {
        let token = shutdown.token().clone();
        let run = async move { self.state.run(self.mailbox, token).await };
        shutdown.spawn::<_, Error>("engine", OnError::Shutdown, run);
    }
}

// === impl TaskSnapshot ===

impl TaskSnapshot {
    pub(super) fn of(task: &Task) -> Self {
        Self {
            desired: task.desired().clone(),
            containers: task.containers().to_vec(),
            report: task.report(),
            is_finished: task.is_finished(),
        }
    }
}

// === impl Handle ===

impl Handle {
    /// Makes the engine reconcile its tasks with `set`, a manifest that is already stored in the agent's on-disk
    /// ledger.
    pub async fn apply_manifest(&self, set: Arc<DesiredSet>) {
        self.send(Message::ApplyManifest(set)).await;
    }

    /// Stops orphan tasks (those not in the manifest) after a controller has confirmed that they should stop.
    pub async fn confirm(&self, confirmation: wire::StopConfirmation) {
        self.send(Message::Confirm(confirmation)).await;
    }

    /// Records that a controller has acknowledged these reports, given as task id and report version.
    pub async fn acknowledge(&self, reports: Vec<(String, u64)>) {
        self.send(Message::Acknowledge(reports)).await;
    }

    /// Reports these tasks again, to replace the controllers' outdated records. `versions` holds the controllers'
    /// report version by task id.
    pub async fn supersede(&self, versions: BTreeMap<String, u64>) {
        self.send(Message::Supersede(versions)).await;
    }

    /// Stops every task, because the host is shutting down.
    pub async fn stop_all(&self) {
        self.send(Message::StopAll).await;
    }

    /// Stops every container for a shutdown, but ends only the tasks that the agent cannot restart by itself.
    pub async fn suspend_all(&self) {
        self.send(Message::SuspendAll).await;
    }

    /// Returns the current report of every task.
    pub async fn snapshot(&self) -> Vec<wire::TaskReport> {
        let (reply, response) = oneshot::channel();
        self.send(Message::Snapshot(reply)).await;
        response.await.unwrap_or_default()
    }

    /// Returns the unfinished tasks and their images, or `None` if the engine has stopped and they are unknown.
    pub async fn active(&self) -> Option<ActiveTasks> {
        let (reply, response) = oneshot::channel();
        self.send(Message::Active(reply)).await;
        response.await.ok()
    }

    /// Returns a snapshot of the task with this id, if it exists.
    pub async fn task(&self, task_id: &str) -> Option<TaskSnapshot> {
        let (reply, response) = oneshot::channel();
        self.send(Message::Task(task_id.to_owned(), reply)).await;
        response.await.ok()?
    }

    /// Returns the task's existing container named `container`, or all its existing containers if the name is empty.
    pub async fn locate(&self, task_id: &str, container: &str) -> Vec<ContainerRef> {
        let (reply, response) = oneshot::channel();
        self.send(Message::Locate { task_id: task_id.to_owned(), container: container.to_owned(), reply })
            .await;
        response.await.unwrap_or_default()
    }

    async fn send(&self, message: Message) {
        // Sending only fails if the engine has stopped, and then the process is exiting too.
        let _ = self.mailbox.send(message).await;
    }
}

// === impl EventLoop ===

impl EventLoop {
    /// Returns the tasks and images that cleanup must not remove.
    pub(super) fn active(&self) -> ActiveTasks {
        let mut active = ActiveTasks { quarantined: self.ledger.quarantined(), ..ActiveTasks::default() };
        for (id, task) in self.tasks.iter().filter(|(_, task)| !task.is_finished()) {
            active.tasks.insert(id.clone());
            active.suspended += usize::from(task.is_suspended());

            let containers = task.desired().definition.containers.iter().enumerate();
            for (at, container) in containers.filter(|(at, _)| !task.has_ended(*at)) {
                let image = container.image();
                active.images.insert(image.to_owned());
                if task.desired().builtin_images.contains(image) {
                    let pulled = task.containers().get(at).map(|container| container.image.digest.as_str());
                    if let Some(digest) = image_name::digest(image).or(pulled) {
                        active.images.insert(image_name::by_digest(image, digest));
                    }
                }
            }
        }
        active
    }

    /// Returns the task's existing container named `container`, or all its existing containers if the name is empty.
    pub(super) fn locate(&self, task_id: &str, container: &str) -> Vec<ContainerRef> {
        let Some(task) = self.tasks.get(task_id) else { return Vec::new() };
        let names = task.desired().definition.containers.iter().map(|definition| definition.name());
        let wanted =
            names.zip(task.containers()).filter(|(name, _)| container.is_empty() || container == *name);
        wanted
            .filter_map(|(name, container)| {
                Some(ContainerRef { container: name.to_owned(), runtime_id: container.runtime_id.clone()? })
            })
            .collect()
    }
}
