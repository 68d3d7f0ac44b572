//! The last checks before a container with persistent volumes or a lease is created or started.

use berth_model::volume::Source;

use super::{Operator, VOLUME};
use crate::manifest::DesiredTask;
use crate::runtime::{Listed, Status, label};
use crate::volume::registry::State;

// === impl Operator ===

impl Operator {
    /// Fails if a volume's copy here is missing or outdated. Otherwise records that it is in use.
    pub(super) async fn claim_volumes(&self, task: &DesiredTask) -> Result<(), String> {
        for volume in &task.volumes {
            let failed = |why: String| {
                format!("ResourceInitializationError: cannot use volume {}: {why}", volume.name)
            };
            // First, because a copy that was moved away is missing too, and must not be released.
            self.volumes.check(volume).await.map_err(|error| failed(error.to_string()))?;
            if let Some(Source::Docker(name) | Source::Driver(name)) = Source::from_message(volume)
                && volume.must_exist
                && !self.within(&VOLUME, || self.runtime.has_volume(&name)).await?
            {
                return Err(failed(format!(
                    "the Docker volume {name} is missing on this instance; restore a backup, or release the volume to start empty"
                )));
            }
            self.volumes.mark(volume, State::Used).await.map_err(|error| failed(error.to_string()))?;
        }
        Ok(())
    }

    /// Fails if the container would run without a lease, or beside one that the controllers take for stopped.
    pub(super) async fn check_exclusive(&self, task: &DesiredTask) -> Result<(), String> {
        if task.is_fenced && !self.lease.is_held().await {
            return Err(
                "ResourceInitializationError: the instance holds no lease from the controllers".to_owned()
            );
        }
        // A new lease follows the manifest, which says whether the task was replaced in the meantime.
        if task.is_fenced && self.ledger.manifest().tasks.get(&task.id).is_none_or(|task| task.stopped) {
            return Err("The task was stopped before it started".to_owned());
        }
        if task.volumes.is_empty() {
            return Ok(());
        }
        let is_stray = |container: &&Listed| {
            container.status == Status::Running
                && container
                    .labels
                    .get(label::TASK)
                    .is_some_and(|id| !self.ledger.manifest().tasks.contains_key(id))
        };
        let containers = || crate::volume::containers(&*self.runtime, &task.volumes);
        match self.within(&VOLUME, containers).await?.iter().find(is_stray) {
            Some(stray) => Err(format!(
                "ResourceInitializationError: container {} is still using a volume of this task",
                stray.runtime_id
            )),
            None => Ok(()),
        }
    }
}
