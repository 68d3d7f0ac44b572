//! The images of a simulated host: tags that move, images that do not exist, and commands that fail.

use berth_proto::agent::v1 as pb;
use berth_proto::ecs::v1 as ecs;

use super::{Agent, Host, exit};

/// No image whose name begins like this can be pulled.
pub(crate) const MISSING_IMAGE: &str = "missing";
/// A release command that exits with 1.
pub(crate) const FAILING_COMMAND: &str = "fail";

/// A task that runs, as its host sees it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Running {
    pub(crate) task_definition: String,
    pub(crate) image: String,
    pub(crate) digest: String,
    pub(crate) id: String,
}

impl Agent {
    /// Makes the host report the digests of images, as after a pull from a registry.
    pub(crate) fn with_digests(self) -> Self {
        self.host.borrow_mut().tags = Some(Default::default());
        self
    }

    /// Registers the capabilities that tasks need to have secrets, and to stand by until their predecessors have stopped.
    pub(crate) fn with_secrets_and_standby(mut self) -> Self {
        let names =
            ["ecs.capability.secrets.ssm.environment-variables", berth_types::ecs::room::STANDBY_CAPABILITY];
        let attribute = |name: &str| ecs::Attribute { name: Some(name.to_owned()), ..Default::default() };
        self.hello.attributes.extend(names.map(attribute));
        self
    }

    /// Pushes another image under this name.
    pub(crate) fn move_tag(&self, image: &str) {
        *self.host.borrow_mut().tags.as_mut().unwrap().entry(image.to_owned()).or_default() += 1;
    }

    /// Returns the running tasks of a service, without those of its release command.
    pub(crate) fn tasks_of(&self, service: &str) -> Vec<Running> {
        let host = self.host.borrow();
        let group = format!("service:{service}");
        let starts =
            host.starts.iter().filter(|start| start.task.group == group && !super::has_command(&start.task));
        let running = starts.filter_map(|start| {
            let (_, report) =
                host.tasks.get(&start.task.task_id).filter(|(_, report)| report.last_status == "RUNNING")?;
            // Later tasks of a deployment get the digest in place of the tag.
            let first = host.starts.iter().find(|first| revision(&first.task) == revision(&start.task))?;
            Some(Running {
                task_definition: revision(&start.task),
                image: image(&first.task).to_owned(),
                digest: report.containers[0].image_digest.clone(),
                id: start.task.task_id.clone(),
            })
        });
        running.collect()
    }
}

impl Host {
    /// Pulls the image of a task that stands by, and returns its report the first time.
    pub(super) fn prepare(&mut self, task: &pb::ManifestTask) -> Option<pb::TaskReport> {
        if self.tasks.contains_key(&task.task_id) {
            return None;
        }
        let mut report = super::running(task, 0);
        "PENDING".clone_into(&mut report.last_status);
        for container in &mut report.containers {
            "PENDING".clone_into(&mut container.last_status);
            container.network_bindings.clear();
        }
        self.pull(task, &mut report);
        self.tasks.insert(task.task_id.clone(), (task.group.clone(), report.clone()));
        Some(report)
    }

    /// Completes the first report of a task with the result of its pull.
    pub(super) fn pull(&self, task: &pb::ManifestTask, report: &mut pb::TaskReport) {
        let image = image(task);
        if image.starts_with(MISSING_IMAGE) {
            exit(report);
            report.stop_code = Some(ecs::TaskStopCode::TaskFailedToStart.into());
            report.stopped_reason = format!("CannotPullContainerError: {image} was not found");
            report.containers[0].exit_code = None;
        } else if let Some(tags) = &self.tags {
            let current = || format!("sha256:{:064x}", tags.get(image).copied().unwrap_or(0));
            report.containers[0].image_digest =
                image.split_once('@').map_or_else(current, |(_, pinned)| pinned.to_owned());
        }
    }

    /// Returns whether a task runs a command that fails.
    pub(super) fn fails(&self, id: &str) -> bool {
        let task = self.starts.iter().rfind(|start| start.task.task_id == id).map(|start| &start.task);
        let mut overrides =
            task.iter().flat_map(|task| &task.overrides).flat_map(|all| &all.container_overrides);
        overrides.any(|container| container.command == [FAILING_COMMAND])
    }
}

fn revision(task: &pb::ManifestTask) -> String {
    let definition = task.task_definition.as_ref().unwrap();
    format!("{}:{}", definition.family(), definition.revision())
}

fn image(task: &pb::ManifestTask) -> &str {
    task.task_definition
        .iter()
        .flat_map(|definition| &definition.container_definitions)
        .next()
        .map_or("", |container| container.image())
}
