//! What a container needs from the controllers, and the check of that for a standby task.

use berth_types::ecs::task::step::Action;
use futures::future::BoxFuture;

use super::Outcome;
use super::launch::{DISK_FULL, Launcher};
use crate::logs::options;
use crate::task::hooks::firelens::Router;
use crate::task::{Task, hooks};

/// The preparations that a container needs before it is created.
pub(super) struct Prerequisites {
    /// Whether the container refers to secrets or files that must be fetched from a controller.
    pub(super) secrets: bool,
    /// The FireLens configuration, if the container is its task's log router.
    pub(super) router: Option<Router>,
    /// The log stream name, if the container logs to the controllers. Empty if the stream will be named after the
    /// container's runtime id.
    pub(super) log: Option<String>,
}

// === impl Prerequisites ===

impl Prerequisites {
    pub(super) fn of(task: &Task, index: usize) -> Option<Self> {
        let definition = task.desired().definition.containers.get(index)?;
        Some(Self {
            secrets: hooks::secrets::are_needed(definition),
            router: hooks::firelens::of_router(task, index),
            log: options::awslogs_configuration(definition).map(|log| {
                options::stream(&task.desired().id, definition.name(), &log.options).unwrap_or_default()
            }),
        })
    }
}

// === impl Launcher ===

impl Launcher {
    /// Runs a standby container's `pull`, and then checks what else its creation will need. The checks come last,
    /// because a secret can be deleted during a long pull, and the image can fill the disk.
    pub(super) async fn prepare(
        self,
        pull: BoxFuture<'static, Outcome>,
        container: String,
        needs: Prerequisites,
    ) -> Outcome {
        let outcome = pull.await;
        if matches!(outcome, Outcome::Pulled { .. })
            && let Err(reason) = self.check(&container, needs).await
        {
            return self.failure(Action::Pull, reason);
        }
        outcome
    }

    async fn check(&self, container: &str, needs: Prerequisites) -> Result<(), String> {
        if !self.operator.ledger.has_disk_space() {
            return Err(DISK_FULL.to_owned());
        }
        if needs.secrets || needs.router.is_some_and(|router| router.external_path.is_some()) {
            self.secrets(container).await?;
        }
        match needs.log {
            Some(stream) => self.open_log(container, stream).await,
            None => Ok(()),
        }
    }
}
