//! Where the archive has the logs that are kept by default: those of a project's containers that have no log driver.
//!
//! They are in no log group. So nothing has to be created before a task starts or deleted after its project is gone, and a
//! permission for CloudWatch Logs does not reveal them. The place of a log follows from the container that writes it.

use berth_state::state::State;
use berth_types::core::id::{ClusterName, ServiceKey};
use berth_types::ecs::task::{Owner, Task};
use ring::digest::{SHA256, digest};

/// The top bits of the ids that stand in for a log group's. A log group's random id may have them too, which only delays
/// the removal of its events after the group is deleted.
const ID_MARK: u64 = 0x6b65;
const ID_MARK_SHIFT: u32 = 48;

/// Those tasks whose kept logs are stored together, and share a part of a full archive: usually a service's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Writers(String);

/// Returns whether the archive has kept logs under this id, rather than those of a log group.
pub(crate) fn is_kept(group_id: u64) -> bool {
    group_id >> ID_MARK_SHIFT == ID_MARK
}

// === impl Writers ===

impl Writers {
    pub(crate) fn of_task(task: &Task, view: &State) -> Self {
        match &task.owner {
            Owner::Service { name, .. } => Self::new(&task.cluster, "service", name.as_str(), view),
            Owner::Hook { service } => Self::new(&task.cluster, "hook", service.as_str(), view),
            Owner::Standalone => Self::new(&task.cluster, "family", task.definition.family.as_str(), view),
        }
    }

    pub(crate) fn of_service(service: &ServiceKey, view: &State) -> Self {
        Self::new(&service.cluster, "service", service.name.as_str(), view)
    }

    fn new(cluster: &ClusterName, kind: &str, name: &str, view: &State) -> Self {
        Self(format!("{}/{cluster}/{kind}:{name}/", view.scope().region))
    }

    /// Returns the id under which their streams are stored. Equal ids mix no logs, because the streams' names differ.
    pub(crate) fn group_id(&self) -> u64 {
        let hash = digest(&SHA256, self.0.as_bytes());
        hash.as_ref().iter().take(6).fold(ID_MARK, |id, byte| id << 8 | u64::from(*byte))
    }

    /// Returns the name of one of their containers, which is also the name of its kept stream.
    pub(crate) fn name(&self, container: &str, task: &str) -> String {
        format!("{}{container}/{task}", self.0)
    }

    /// The inverse of [`Self::name`]. Returns `None` for a container of other tasks.
    pub(crate) fn container_and_task<'a>(&self, name: &'a str) -> Option<(&'a str, &'a str)> {
        name.strip_prefix(&self.0)?.split_once('/')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_belongs_to_one_service() {
        let [web, worker] = ["web", "web-worker"].map(|name| Writers(format!("r/c/service:{name}/")));
        let name = worker.name("app", "t1");
        assert_eq!(
            (worker.container_and_task(&name), web.container_and_task(&name)),
            (Some(("app", "t1")), None)
        );
        assert!(is_kept(web.group_id()) && !is_kept(7));
        assert_ne!(web.group_id(), worker.group_id());
    }
}
