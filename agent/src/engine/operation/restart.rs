//! Starts a container again without the controllers, with the namespaces and the address that its task had.

use std::sync::Arc;

use futures::future::BoxFuture;

use super::Outcome;
use super::launch::Launcher;
use crate::manifest::DesiredTask;
use crate::runtime::ContainerSpec;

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
                Outcome::Failed { reason, .. } => reason,
                outcome => return outcome,
            },
        };
        Outcome::RestartFailed { id: self.id, at: self.index, reason }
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
