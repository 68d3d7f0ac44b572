//! The final checks before creating or starting a container that has persistent volumes or needs the host's lease.

use berth_types::volume::{Claim, Source};

use super::{Operator, VOLUME};
use crate::manifest::DesiredTask;
use crate::runtime::{ListedContainer, Status, label};
use crate::volume::registry::State;

// === impl Operator ===

impl Operator {
    /// Records that the task's persistent volumes are in use. Fails if this host's copy of one is missing or outdated.
    pub(super) async fn claim_volumes(&self, task: &DesiredTask) -> Result<(), String> {
        for volume in &task.volumes {
            let failed = |why: String| {
                format!("ResourceInitializationError: cannot use volume {}: {why}", volume.name)
            };
            // Check whether this host's copy is outdated first. A volume that moved to another host is also missing
            // here, and the error below would wrongly advise releasing it.
            self.volumes.check(volume).await.map_err(|error| failed(error.to_string()))?;
            if let Some(Source::Docker(name) | Source::Driver(name)) = Source::from_message(volume)
                && volume.must_exist
                && !self.retry_until_timeout(&VOLUME, || self.runtime.has_volume(&name)).await?
            {
                return Err(failed(format!(
                    "the Docker volume {name} is missing on this instance; restore a backup, or release the volume to start empty"
                )));
            }
            self.volumes.mark(volume, State::Used).await.map_err(|error| failed(error.to_string()))?;
        }
        Ok(())
    }

    /// Fails if the task needs a lease and this host holds none. Also fails if a container that the controllers
    /// consider stopped, or do not know, is still running and uses one of the task's volumes.
    pub(super) async fn check_exclusive(&self, task: &DesiredTask) -> Result<(), String> {
        if task.is_fenced && !self.lease.is_held().await {
            return Err(
                "ResourceInitializationError: the instance holds no lease from the controllers".to_owned()
            );
        }
        // The controllers may have replaced the task while this host had no lease, so check that the manifest still
        // wants it to run. The manifest is up to date, because controllers send it before they grant a new lease.
        if task.is_fenced && self.ledger.manifest().tasks.get(&task.id).is_none_or(|task| task.stopped) {
            return Err("The task was stopped before it started".to_owned());
        }

        if task.volumes.is_empty() {
            return Ok(());
        }
        let writers = self.retry_until_timeout(&VOLUME, || self.runtime.writers()).await?;
        for volume in &task.volumes {
            let claim = Source::from_message(volume)
                .and_then(|source| Claim::of(&task.definition.message, "", &source));
            if claim.is_some_and(|claim| claim.is_writable) {
                crate::volume::writers::check_no_strangers(&writers, volume)
                    .map_err(|why| format!("ResourceInitializationError: {why}"))?;
            }
        }

        let is_stray = |container: &&ListedContainer| {
            let is_unlisted = |id: &String| !self.ledger.manifest().tasks.contains_key(id);
            container.status == Status::Running && container.labels.get(label::TASK).is_some_and(is_unlisted)
        };
        let containers = || crate::volume::containers(&*self.runtime, &task.volumes);
        match self.retry_until_timeout(&VOLUME, containers).await?.iter().find(is_stray) {
            Some(stray) => Err(format!(
                "ResourceInitializationError: container {} is still using a volume of this task",
                stray.runtime_id
            )),
            None => Ok(()),
        }
    }
}
