//! Kills the processes of containers that Docker has lost track of.
//!
//! If Docker dies while it starts a container, the container's process can live on. Docker then lists the container as
//! created, and neither stopping nor removing it ends the process. That may be the application, which would keep its ports
//! and write to its volumes beside its replacement. Only the container's cgroup still leads to it.

use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;

use super::{Docker, cgroups, state};
use crate::runtime::Status;

/// How often the processes are killed, and the pause for them to exit. One of them may fork in between.
const KILL_ATTEMPTS: usize = 100;
const KILL_PAUSE: Duration = Duration::from_millis(20);

/// The containers that this agent is starting. They have processes before Docker lists them as running.
#[derive(Default)]
pub(super) struct Starts(Mutex<Vec<String>>);

/// A guard that marks a container as being started until it is dropped.
pub(super) struct Start<'a>(&'a Starts, &'a str);

// === impl Docker ===

impl Docker {
    /// Kills the processes of those of these containers that, according to Docker, are not running.
    pub(super) async fn kill_strays(&self, runtime_ids: Vec<String>) {
        if runtime_ids.is_empty() {
            return;
        }
        let Ok(client) = self.client().await else { return };
        // The order matters: a start that created these processes is still marked below, or Docker knows its result.
        for (id, group) in self.cgroups.used_by_containers(&client, self.socket(), runtime_ids).await {
            if self.starts.0.lock().contains(&id) {
                continue;
            }
            let Ok(found) = self.inspect_any(&id).await else { continue };
            if found.is_none_or(|found| state::container(found).status != Status::Running) {
                kill(&id, group).await;
            }
        }
    }
}

async fn kill(container: &str, group: PathBuf) {
    for attempt in 0..KILL_ATTEMPTS {
        match cgroups::kill_processes(group.clone()).await {
            Ok(0) => return,
            Ok(processes) if attempt == 0 => {
                tracing::warn!(container, processes, "killed processes that Docker had lost track of");
            }
            Ok(_) => {}
            Err(error) => {
                return tracing::warn!(
                    container,
                    error,
                    "cannot kill processes that Docker has lost track of"
                );
            }
        }
        tokio::time::sleep(KILL_PAUSE).await;
    }
    tracing::warn!(container, "killed processes have not exited yet");
}

// === impl Starts ===

impl Starts {
    pub(super) fn begin<'a>(&'a self, runtime_id: &'a str) -> Start<'a> {
        self.0.lock().push(runtime_id.to_owned());
        Start(self, runtime_id)
    }
}

// === impl Start ===

impl Drop for Start<'_> {
    fn drop(&mut self) {
        let mut starts = self.0.0.lock();
        if let Some(index) = starts.iter().position(|id| id == self.1) {
            starts.swap_remove(index);
        }
    }
}
