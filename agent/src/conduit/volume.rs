//! A controller's access to a persistent volume: probe, export, import and removal.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_model::volume::Source;
use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::volume_access::Action;
use futures::StreamExt as _;
use parking_lot::Mutex;

use super::outlet::Outlet;
use super::{Broken, Ended, Inputs, command};
use crate::pause::Pauses;
use crate::runtime::reach::ExecOptions;
use crate::runtime::{self, Runtime, Status};
use crate::volume::registry::{Registry, State};
use crate::volume::toolbox::{IfMissing, Toolbox};

/// What a simulated host answers to a probe. All of them share one storage, so a move has nothing to copy.
const SIMULATED_STORAGE: &str = "simulated 0";

/// The volumes of this host, as conduits reach them.
pub struct Volumes {
    runtime: Arc<dyn Runtime>,
    pauses: Arc<Pauses>,
    registry: Registry,
    /// The sources that a request is working on.
    busy: Mutex<BTreeSet<String>>,
}

// === impl Volumes ===

impl Volumes {
    /// The volumes of this runtime.
    #[must_use]
    pub fn new(runtime: Arc<dyn Runtime>, pauses: Arc<Pauses>, registry: Registry) -> Self {
        Self { runtime, pauses, registry, busy: Mutex::default() }
    }

    pub(super) async fn serve(
        &self,
        access: &wire::VolumeAccess,
        inputs: &mut Inputs,
        outlet: &Outlet,
    ) -> Ended {
        let volume = access.volume.clone().unwrap_or_default();
        let source = Source::from_message(&volume).ok_or_else(|| failed("the volume has no source"))?;
        if !self.busy.lock().insert(source.as_str().to_owned()) {
            return Err(failed("another request is still using the volume"));
        }
        let ended = self.act(access.action(), (&volume, &source), inputs, outlet).await;
        self.busy.lock().remove(source.as_str());
        ended
    }

    async fn act(
        &self,
        action: Action,
        (volume, source): (&wire::PersistentVolume, &Source),
        inputs: &mut Inputs,
        outlet: &Outlet,
    ) -> Ended {
        let (tool, missing) = match action {
            Action::Unspecified => return Err(failed("the agent is too old for this request")),
            Action::Adopt => return self.mark(volume, State::Imported).await,
            Action::Retire => return self.mark(volume, State::Retired).await,
            Action::Remove => return self.remove(volume, source).await,
            Action::Probe if self.runtime.is_simulated() => {
                return outlet.bytes(wire::LogSource::Stdout, SIMULATED_STORAGE.into()).await.map(|()| 0);
            }
            _ if self.runtime.is_simulated() => return Err(failed("a simulated instance has no files")),
            Action::Probe => ("probe", IfMissing::Fail),
            Action::Export => ("export", IfMissing::Fail),
            Action::ExportLive => ("export-live", IfMissing::Fail),
            Action::Import if !self.registry.is_disposable(volume).await.map_err(failed)? => {
                ("import", IfMissing::Create)
            }
            Action::Import | Action::Replace => ("replace", IfMissing::Create),
        };
        if matches!(action, Action::Export | Action::ExportLive) {
            self.registry.check(volume).await.map_err(failed)?;
        }
        let needs_quiet = !matches!(action, Action::Probe | Action::ExportLive);
        if needs_quiet && self.containers(volume).await?.iter().any(|it| it.status == Status::Running) {
            return Err(failed("a container is still using the volume"));
        }
        let runtime = &*self.runtime;
        let toolbox = match Toolbox::start(runtime, &self.pauses, source, missing).await {
            Err(runtime::Error::NotFound(_)) if action == Action::Probe => return Ok(0),
            toolbox => toolbox?,
        };
        let wanted = wire::Command { arguments: toolbox.command(tool), ..wire::Command::default() };
        let mut ended = command::run(&wanted, runtime, &toolbox.runtime_id, inputs, outlet).await;
        if missing == IfMissing::Create {
            if ended == Ok(0) {
                ended = self.commit(volume, &toolbox, outlet).await;
            }
            if ended != Ok(0) {
                // If this fails too, the next import removes what was unpacked.
                let _ = self.run_to_end(&toolbox, "discard", outlet).await;
            }
        }
        toolbox.remove(runtime).await;
        ended
    }

    async fn commit(&self, volume: &wire::PersistentVolume, toolbox: &Toolbox, outlet: &Outlet) -> Ended {
        self.mark(volume, State::Incomplete).await?;
        match self.run_to_end(toolbox, "commit", outlet).await? {
            0 => self.mark(volume, State::Imported).await,
            code => Ok(code),
        }
    }

    /// Runs an action that must not be interrupted when the controller goes away.
    async fn run_to_end(&self, toolbox: &Toolbox, action: &str, outlet: &Outlet) -> Ended {
        let options = ExecOptions { command: toolbox.command(action), ..ExecOptions::default() };
        let mut streams = self.runtime.exec(&toolbox.runtime_id, &options).await?;
        while let Some(Ok((_, bytes))) = streams.output.next().await {
            let _ = outlet.bytes(wire::LogSource::Stderr, bytes.to_vec()).await;
        }
        command::exit_code(&*self.runtime, &streams.id).await
    }

    async fn remove(&self, volume: &wire::PersistentVolume, source: &Source) -> Ended {
        self.mark(volume, State::Retired).await?;
        let Source::Docker(name) = source else { return Ok(0) };
        if !self.registry.is_disposable(volume).await.map_err(failed)? {
            // Another persistent volume has the same source.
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

    async fn mark(&self, volume: &wire::PersistentVolume, state: State) -> Ended {
        self.registry.mark(volume, state).await.map(|()| 0).map_err(failed)
    }

    async fn containers(&self, volume: &wire::PersistentVolume) -> Result<Vec<runtime::Listed>, Broken> {
        Ok(crate::volume::containers(&*self.runtime, std::slice::from_ref(volume)).await?)
    }
}

fn failed(error: impl ToString) -> Broken {
    Broken::Failed(error.to_string())
}
