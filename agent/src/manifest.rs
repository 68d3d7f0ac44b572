//! The desired set of tasks of one instance, and its difference from the tasks that the agent knows.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::agent::v1 as wire;

use crate::definition::{Definition, Interner};

/// A task in the manifest, with the state that the controller wants it in.
#[derive(Debug, PartialEq)]
pub struct DesiredTask {
    /// The last segment of the task's ARN.
    pub id: String,
    pub arn: String,
    /// Whether the task's desired status is stopped.
    pub stopped: bool,
    /// Whether the task is only to be prepared, because the task that it replaces has to stop first.
    pub is_standby: bool,
    /// The task definition with its overrides.
    pub definition: Arc<Definition>,
    pub cluster: String,
    /// The task's group, such as `service:web`.
    pub group: String,
    /// The trace context of the API call that created the task, or empty if there was none.
    pub traceparent: String,
    /// The GPUs that are reserved for the task's containers, in container order.
    pub gpu_ids: Vec<String>,
    pub volumes: Vec<wire::PersistentVolume>,
    /// Whether the task may run only while this host holds a lease.
    pub is_fenced: bool,
    /// The security groups of a task that has its own IP address.
    pub security_groups: Vec<String>,
    /// The task's network interface in a VPC. `None` for an ordinary task in the default VPC.
    pub interface: Option<wire::TaskInterface>,
    /// Whether the task is blocked from reaching this host, except for the services that the host provides to tasks.
    pub is_host_isolated: bool,
    /// Ports that other tasks reach through DNS names. The task counts as running once it listens on them.
    pub awaited_ports: Vec<u16>,
    /// The first DNS search domain of the task's containers, or empty if there is none.
    pub search_domain: String,
    /// The task's images that are in the built-in registry.
    pub builtin_images: BuiltinImages,
    /// Whether the controllers keep the output of containers that have no log configuration.
    pub keeps_logs: Unversioned<bool>,
    pub local_restart: Unversioned<wire::LocalRestart>,
    /// Whether the task was found on the host, so that only its containers' labels describe it.
    pub is_reconstructed: bool,
}

/// A value that can change while the manifest's generation does not, as at an upgrade of the controllers. All values compare
/// equal, because the agent would otherwise reject a manifest for having the same generation but different content.
#[derive(Debug, Default)]
pub struct Unversioned<T>(pub T);

/// References to images in the built-in registry. All values of this type compare equal. Creating or deleting a
/// repository changes these references but not the manifest's generation, and the agent would otherwise reject the
/// manifest for having the same generation but different content.
#[derive(Debug, Default)]
pub struct BuiltinImages(Vec<String>);

/// The desired tasks of an instance at one manifest generation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DesiredSet {
    /// The manifest generation, or 0 if no manifest has been accepted yet.
    pub generation: u64,
    /// The tasks, by id.
    pub tasks: BTreeMap<String, Arc<DesiredTask>>,
}

/// The changes that bring the agent's tasks in line with the set of tasks that it should run.
#[derive(Debug, Default, PartialEq)]
pub struct Difference {
    /// Tasks in the desired set that the agent does not know yet.
    pub added: Vec<Arc<DesiredTask>>,
    /// Tasks that the agent already tracks and must stop.
    pub stopped: Vec<String>,
    /// The tasks that the agent already knows and that should keep running. This includes tasks that were missing from
    /// an earlier manifest but are now desired again.
    pub wanted: Vec<String>,
    /// Tasks that the agent tracks, but that are not among its desired tasks.
    pub removed: Vec<String>,
}

/// Compares the set of desired tasks with the ids of the tasks that the agent already knows.
#[must_use]
pub fn difference<'a>(desired_set: &DesiredSet, known: impl Iterator<Item = &'a String>) -> Difference {
    let mut difference = Difference::default();
    let mut unknown: BTreeMap<&String, &Arc<DesiredTask>> = desired_set.tasks.iter().collect();
    for id in known {
        match unknown.remove(id) {
            None => difference.removed.push(id.clone()),
            Some(task) if task.stopped => difference.stopped.push(id.clone()),
            Some(_) => difference.wanted.push(id.clone()),
        }
    }
    difference.added = unknown.into_values().cloned().collect();
    difference
}

// === impl DesiredTask ===

impl DesiredTask {
    /// Returns the launch type that is reported to the task's containers. Tasks that are isolated from their host are
    /// Fargate tasks.
    #[must_use]
    pub const fn launch_type(&self) -> &'static str {
        if self.is_host_isolated { "FARGATE" } else { "EC2" }
    }

    /// Converts a task from a controller's manifest message.
    #[must_use]
    pub fn from_message(message: wire::ManifestTask, interner: &Interner) -> Self {
        let stopped = message.desired_status() == wire::DesiredTaskStatus::Stopped && !message.standby;
        let local_restart = Unversioned(message.local_restart());
        Self {
            id: message.task_id,
            arn: message.task_arn,
            stopped,
            is_standby: message.standby,
            definition: interner.intern(message.task_definition.unwrap_or_default(), message.overrides),
            cluster: message.cluster,
            group: message.group,
            traceparent: message.traceparent,
            gpu_ids: message.gpu_ids,
            volumes: message.volumes,
            is_fenced: message.fenced,
            security_groups: message.security_groups,
            interface: message.interface,
            is_host_isolated: message.keeps_off_host,
            search_domain: message.search_domain,
            builtin_images: BuiltinImages(message.builtin_images),
            keeps_logs: Unversioned(message.keeps_logs),
            local_restart,
            is_reconstructed: false,
            awaited_ports: message
                .awaited_ports
                .iter()
                .filter_map(|port| u16::try_from(*port).ok())
                .collect(),
        }
    }

    /// Converts the task to the protobuf message that the agent stores on disk.
    #[must_use]
    pub fn to_message(&self) -> wire::ManifestTask {
        let status = if self.stopped || self.is_standby {
            wire::DesiredTaskStatus::Stopped
        } else {
            wire::DesiredTaskStatus::Running
        };
        wire::ManifestTask {
            task_id: self.id.clone(),
            task_arn: self.arn.clone(),
            desired_status: status.into(),
            task_definition: Some(self.definition.message.clone()),
            overrides: self.definition.overrides.clone(),
            cluster: self.cluster.clone(),
            group: self.group.clone(),
            traceparent: self.traceparent.clone(),
            gpu_ids: self.gpu_ids.clone(),
            volumes: self.volumes.clone(),
            standby: self.is_standby,
            fenced: self.is_fenced,
            security_groups: self.security_groups.clone(),
            interface: self.interface.clone(),
            keeps_off_host: self.is_host_isolated,
            search_domain: self.search_domain.clone(),
            builtin_images: self.builtin_images.0.clone(),
            keeps_logs: self.keeps_logs.0,
            local_restart: self.local_restart.0.into(),
            awaited_ports: self.awaited_ports.iter().copied().map(u32::from).collect(),
        }
    }
}

// === impl BuiltinImages ===

impl BuiltinImages {
    /// Returns whether the image is in the built-in registry.
    #[must_use]
    pub fn contains(&self, reference: &str) -> bool {
        self.0.iter().any(|image| image == reference)
    }
}

impl PartialEq for BuiltinImages {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

// === impl Unversioned ===

impl<T> PartialEq for Unversioned<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

// === impl DesiredSet ===

impl DesiredSet {
    /// Converts a controller's full manifest message.
    #[must_use]
    pub fn from_message(manifest: wire::Manifest, interner: &Interner) -> Self {
        let tasks =
            manifest.tasks.into_iter().map(|task| Arc::new(DesiredTask::from_message(task, interner)));
        Self { generation: manifest.generation, tasks: tasks.map(|task| (task.id.clone(), task)).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(id: &str, stopped: bool) -> (String, Arc<DesiredTask>) {
        let message = wire::ManifestTask {
            task_id: id.to_owned(),
            desired_status: if stopped { 2 } else { 1 },
            ..Default::default()
        };
        (id.to_owned(), Arc::new(DesiredTask::from_message(message, &Interner::default())))
    }

    #[test]
    fn every_task_is_in_exactly_one_part_of_the_difference() {
        let set = DesiredSet {
            generation: 1,
            tasks: BTreeMap::from([task("new", false), task("old", true), task("same", false)]),
        };
        let known = ["gone".to_owned(), "old".to_owned(), "same".to_owned()];
        let difference = difference(&set, known.iter());
        assert_eq!(difference.added.iter().map(|task| task.id.as_str()).collect::<Vec<_>>(), ["new"]);
        assert_eq!(difference.stopped, ["old"]);
        assert_eq!(difference.wanted, ["same"]);
        assert_eq!(difference.removed, ["gone"]);
    }

    #[test]
    fn a_task_round_trips_through_its_ledger_message() {
        let (_, task) = task("t", true);
        let again = DesiredTask::from_message(task.to_message(), &Interner::default());
        assert_eq!(*task, again);
    }

    #[test]
    fn a_new_repository_is_stored_but_does_not_make_a_task_differ() {
        let (_, task) = task("t", false);
        let message = wire::ManifestTask { builtin_images: vec!["web".to_owned()], ..task.to_message() };
        let later = DesiredTask::from_message(message, &Interner::default());
        assert_eq!(later.to_message().builtin_images, ["web"]);
        assert_eq!(*task, later);
    }

    #[test]
    fn keeping_its_logs_is_stored_but_does_not_make_a_task_differ() {
        let (_, task) = task("t", false);
        let message = wire::ManifestTask { keeps_logs: true, ..task.to_message() };
        let later = DesiredTask::from_message(message, &Interner::default());
        assert!(later.to_message().keeps_logs);
        assert_eq!(*task, later);
    }
}
