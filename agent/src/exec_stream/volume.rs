//! Serves a controller's requests to probe, copy, back up, restore and remove a persistent volume.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::volume_access::Action;
use berth_types::volume::Source;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::output::OutputSender;
use super::{Inputs, StreamError, StreamResult, command};
use crate::pause::PauseContainers;
use crate::runtime::access::ExecOptions;
use crate::runtime::{self, Runtime, Status};
use crate::volume::registry::{Registry, State};
use crate::volume::tool::EMPTY;
use crate::volume::toolbox::{self, IfMissing, Toolbox};
use crate::volume::writers;

mod import;
mod pause;
mod pipe;

/// A simulated host's response to a storage probe. All simulated hosts share one storage, so moving a volume copies
/// nothing.
const SIMULATED_STORAGE: &str = "simulated 0";
/// The interval between attempts to remove the leftovers of failed imports, and the timeout of each attempt.
const SWEEP_PERIOD: Duration = Duration::from_secs(15);
const SWEEP_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a request waits for another one on the same volume, such as a backup that is being cancelled for it.
const BUSY_TIMEOUT: Duration = Duration::from_secs(20);
const BUSY_POLL: Duration = Duration::from_millis(100);
/// The exit code that Docker records if it cannot start a command, or loses its streams. The volume tool never uses it.
const ENGINE_FAILED: i32 = 126;

/// Gives exec streams access to the persistent volumes of this host.
#[derive(Clone)]
pub struct Volumes {
    runtime: Arc<dyn Runtime>,
    pauses: Arc<PauseContainers>,
    registry: Registry,
    /// The volume sources (host paths or Docker volume names) that requests are currently using.
    busy: Arc<Mutex<BTreeSet<String>>>,
    /// The containers that are paused for a backup. It is locked throughout a pause, so that pauses do not overlap.
    paused: Arc<tokio::sync::Mutex<Vec<String>>>,
    /// Cancelled when the agent shuts down, to end a pause.
    stopping: CancellationToken,
}

// === impl Volumes ===

impl Volumes {
    #[must_use]
    pub fn new(runtime: Arc<dyn Runtime>, pauses: Arc<PauseContainers>, registry: Registry) -> Self {
        Self {
            runtime,
            pauses,
            registry,
            busy: Arc::default(),
            paused: Arc::default(),
            stopping: CancellationToken::new(),
        }
    }

    /// Periodically removes the Docker volumes of imports that were interrupted by a crash, a full disk or a Docker
    /// failure, and resumes containers that could not be resumed before. Runs until shutdown.
    pub async fn sweep(self, token: CancellationToken) -> Result<(), Infallible> {
        let sweeps = async {
            loop {
                let staged = self.registry.staged().await.unwrap_or_default();
                for source in staged.iter().filter_map(Source::from_message) {
                    if self.busy.lock().insert(source.as_str().to_owned()) {
                        self.release(&source).await;
                    }
                }
                self.resume(&mut *self.paused.lock().await).await;
                tokio::time::sleep(SWEEP_PERIOD).await;
            }
        };
        let ended = token.run_until_cancelled(sweeps).await.unwrap_or(Ok(()));
        self.stopping.cancel();
        self.resume(&mut *self.paused.lock().await).await;
        ended
    }

    pub(super) async fn serve(
        &self,
        access: &wire::VolumeAccess,
        inputs: &mut Inputs,
        output_sender: &OutputSender,
    ) -> StreamResult {
        let volume = access.volume.clone().unwrap_or_default();
        let source = Source::from_message(&volume).ok_or_else(|| failed("the volume has no source"))?;
        let action = Box::pin(self.run_action(access, (&volume, &source), inputs, output_sender));
        // These change nothing, and run beside a backup or a move.
        if matches!(access.action(), Action::Probe | Action::ExportLive | Action::Pause | Action::CheckIdle) {
            return action.await.and_then(check_engine);
        }
        let taken = async {
            while !self.busy.lock().insert(source.as_str().to_owned()) {
                tokio::time::sleep(BUSY_POLL).await;
            }
        };
        timeout(BUSY_TIMEOUT, taken)
            .await
            .map_err(|_| failed("another request is still using the volume"))?;
        let ended = action.await.and_then(check_engine);
        self.release(&source).await;
        ended
    }

    /// Removes any partly imported copy that a failed import left for `source`, and marks the source as not busy.
    async fn release(&self, source: &Source) {
        if let Ok(Err(error)) = timeout(SWEEP_TIMEOUT, Box::pin(self.remove_staged(source))).await {
            tracing::info!(
                ?error,
                volume = source.as_str(),
                "cannot remove the volume of a failed import yet"
            );
        }
        self.busy.lock().remove(source.as_str());
    }

    /// Removes the volume that was created for a failed import, unless it contains files that the import did not write.
    async fn remove_staged(&self, source: &Source) -> Result<(), StreamError> {
        let staged = self.registry.staged().await.map_err(failed)?;
        if !staged.iter().any(|volume| Source::from_message(volume).as_ref() == Some(source)) {
            return Ok(());
        }
        let (runtime, name) = (&*self.runtime, source.as_str());
        toolbox::remove_of(runtime, source).await?;
        if runtime.has_volume(name).await? {
            let toolbox = Toolbox::start(runtime, &self.pauses, source, IfMissing::Create, None).await?;
            let is_empty = self.is_empty(&toolbox, "abandon").await;
            toolbox.remove(runtime).await;
            if is_empty? {
                runtime.remove_volume(name).await?;
                if runtime.has_volume(name).await? {
                    return Err(failed("a container still refers to it"));
                }
            }
        }
        self.registry.unstage(source).await.map_err(failed)
    }

    async fn run_action(
        &self,
        access: &wire::VolumeAccess,
        (volume, source): (&wire::PersistentVolume, &Source),
        inputs: &mut Inputs,
        output_sender: &OutputSender,
    ) -> StreamResult {
        let action = access.action();
        let (tool, missing) = match action {
            Action::Unspecified => return Err(failed("the agent is too old for this request")),
            Action::Adopt => return self.mark(volume, State::Imported).await,
            Action::Retire => return self.mark(volume, State::Retired).await,
            Action::Remove => return self.remove(volume, source).await,
            Action::Probe if self.runtime.is_simulated() => {
                return output_sender
                    .send_bytes(wire::LogSource::Stdout, SIMULATED_STORAGE.into())
                    .await
                    .map(|()| 0);
            }
            _ if self.runtime.is_simulated() => return Err(failed("a simulated instance has no files")),
            Action::Pause => return self.pause(access, inputs, output_sender).await,
            Action::CheckIdle => return self.check_idle(volume).await,
            Action::Import | Action::Replace | Action::Restore | Action::Receive => {
                return Box::pin(self.import(access, (volume, source), inputs, output_sender)).await;
            }
            Action::Probe => ("probe", IfMissing::Fail),
            Action::Export => self.check_idle(volume).await.map(|_| ("export", IfMissing::Fail))?,
            Action::ExportLive => ("export-live", IfMissing::Fail),
            Action::Send => ("send", IfMissing::Fail),
            Action::BackUp => ("back-up", IfMissing::FailButWrite),
        };
        if action != Action::Probe {
            self.registry.check(volume).await.map_err(failed)?;
        }
        let runtime = &*self.runtime;
        let toolbox = match Toolbox::start(runtime, &self.pauses, source, missing, None).await {
            Err(runtime::Error::NotFound(_)) if action == Action::Probe => return Ok(0),
            toolbox => toolbox?,
        };
        let wanted = wire::Command { arguments: toolbox.command(tool), ..wire::Command::default() };
        let ended = if action == Action::BackUp {
            Box::pin(pipe::back_up(&wanted, runtime, &toolbox.runtime_id, inputs, output_sender)).await
        } else {
            command::run(&wanted, runtime, &toolbox.runtime_id, inputs, output_sender).await
        };
        toolbox.remove(runtime).await;
        ended
    }

    async fn check_idle(&self, volume: &wire::PersistentVolume) -> StreamResult {
        if self.containers(volume).await?.iter().any(|it| it.status == Status::Running) {
            return Err(failed("a container is still using the volume"));
        }
        writers::check_no_strangers(&self.runtime.writers().await?, volume).map(|()| 0).map_err(failed)
    }

    /// Runs an action of the volume tool that prints whether the volume is empty.
    async fn is_empty(&self, toolbox: &Toolbox, action: &str) -> Result<bool, StreamError> {
        let options = ExecOptions { command: toolbox.command(action), ..ExecOptions::default() };
        let (mut streams, mut printed) =
            (self.runtime.exec(&toolbox.runtime_id, &options).await?, Vec::new());
        while let Some(Ok((_, bytes))) = streams.output.next().await {
            printed.extend_from_slice(&bytes);
        }
        let printed = String::from_utf8_lossy(&printed);
        if command::exit_code(&*self.runtime, &streams.id).await != Ok(0) || printed.trim().is_empty() {
            return Err(failed(format!("the volume tool failed: {}", printed.trim())));
        }
        Ok(printed.trim() == EMPTY)
    }

    async fn remove(&self, volume: &wire::PersistentVolume, source: &Source) -> StreamResult {
        self.mark(volume, State::Retired).await?;
        let Source::Docker(name) = source else { return Ok(0) };
        if !self.registry.is_disposable(volume).await.map_err(failed)? {
            // Keep the data, because another persistent volume uses the same source.
            return Ok(0);
        }
        // Docker keeps a volume for as long as any container refers to it, running or not.
        for container in self.containers(volume).await?.iter().filter(|it| it.status != Status::Running) {
            self.runtime.remove(&container.runtime_id).await?;
        }
        self.runtime.remove_volume(name).await?;
        if self.runtime.has_volume(name).await? {
            return Err(failed(format!("other containers refer to the Docker volume {name}")));
        }
        self.mark(volume, State::Removed).await
    }

    async fn mark(&self, volume: &wire::PersistentVolume, state: State) -> StreamResult {
        self.registry.mark(volume, state).await.map(|()| 0).map_err(failed)
    }

    async fn containers(
        &self,
        volume: &wire::PersistentVolume,
    ) -> Result<Vec<runtime::ListedContainer>, StreamError> {
        Ok(crate::volume::containers(&*self.runtime, std::slice::from_ref(volume)).await?)
    }
}

/// Turns a failure of the container engine into an error, which the controller retries. An exit code would be final.
fn check_engine(code: i32) -> StreamResult {
    if code == ENGINE_FAILED {
        return Err(failed("the container engine could not run the volume tool; its log has the cause"));
    }
    Ok(code)
}

fn failed(error: impl ToString) -> StreamError {
    StreamError::Failed(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_of_the_engine_is_not_an_exit_code_of_the_tool() {
        assert_eq!([0, 1, 137].map(check_engine), [Ok(0), Ok(1), Ok(137)]);
        assert!(
            matches!(check_engine(126), Err(StreamError::Failed(why)) if why.contains("container engine"))
        );
    }
}
