//! Starts a container again without the controllers, with the namespaces and the address that its task had.

use std::sync::Arc;

use berth_types::ecs::task_definition::is_secret_file;
use futures::future::BoxFuture;

use super::Outcome;
use super::launch::Launcher;
use crate::manifest::DesiredTask;
use crate::runtime::ContainerSpec;

const LOST_FILES: &str =
    "its secret or configuration files were only in memory, so it waits for the controllers";

// === impl Launcher ===

impl Launcher {
    pub(super) async fn restart(
        self,
        desired: Arc<DesiredTask>,
        start: BoxFuture<'static, Outcome>,
    ) -> Outcome {
        tracing::info!(task = self.id, "no controller responds; restarting a container in place");
        let reason = match Box::pin(self.restore_namespaces(&desired)).await {
            Err(reason) => reason,
            Ok(()) => match start.await {
                Outcome::Failed { .. } if self.has_lost_files(&desired) => LOST_FILES.to_owned(),
                Outcome::Failed { failure, .. } => failure.reason,
                outcome => return outcome,
            },
        };
        Outcome::RestartFailed { id: self.id, at: self.index, reason }
    }

    /// Returns whether the container mounts files that the agent kept in memory before the host's last boot.
    fn has_lost_files(&self, desired: &DesiredTask) -> bool {
        let needs_files = desired.definition.containers.get(self.index).is_some_and(|container| {
            container.firelens_configuration.is_some()
                || container.secrets.iter().any(|secret| is_secret_file(secret.name()))
                || container.docker_options.as_ref().is_some_and(|options| !options.files.is_empty())
        });
        needs_files && self.operator.files.as_ref().is_some_and(|files| !files.path(&self.id, "").exists())
    }

    async fn restore_namespaces(&self, desired: &DesiredTask) -> Result<(), String> {
        let mut unused =
            ContainerSpec { network_mode: desired.definition.network_mode(), ..ContainerSpec::default() };
        self.attach(desired, &mut unused).await?;
        // The controllers may have returned while the task waited for its network.
        match self.operator.ledger.manifest().tasks.get(&self.id) {
            Some(task) if !task.stopped => Ok(()),
            _ => Err("the controllers have stopped the task".to_owned()),
        }
    }
}
