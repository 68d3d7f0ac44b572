//! Replaces the files of a volume: stages the new ones, keeps the old ones if that is wanted, and commits.

use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::volume_access::Action;
use berth_types::volume::Source;
use futures::StreamExt as _;

use super::{Volumes, failed, pipe};
use crate::exec_stream::output::OutputSender;
use crate::exec_stream::{Inputs, StreamResult, command};
use crate::runtime::Volume;
use crate::runtime::access::ExecOptions;
use crate::volume::registry::State;
use crate::volume::toolbox::{IfMissing, Toolbox};

// === impl Volumes ===

impl Volumes {
    pub(super) async fn import(
        &self,
        access: &wire::VolumeAccess,
        (volume, source): (&wire::PersistentVolume, &Source),
        inputs: &mut Inputs,
        output_sender: &OutputSender,
    ) -> StreamResult {
        let runtime = &*self.runtime;
        let is_disposable = self.registry.is_disposable(volume).await.map_err(failed)?;
        let copy = self.registry.copy_of(volume).await.map_err(failed)?;
        let tool = match access.action() {
            Action::Restore if access.is_in_place || copy.is_some() => "restore",
            Action::Restore => "restore-new",
            Action::Receive if is_disposable => "receive",
            Action::Receive => "receive-new",
            Action::Import if !is_disposable => "import",
            _ => "replace",
        };
        // If an earlier attempt of this operation began to commit, it has kept the original, and the files are a mixture.
        let has_begun = copy.is_some_and(|(epoch, state)| epoch == volume.epoch && state != State::Staged);
        self.check_idle(volume).await?;
        if let Source::Docker(name) = source
            && !runtime.has_volume(name).await?
        {
            self.mark(volume, State::Staged).await?;
        }
        let toolbox = Toolbox::start(runtime, &self.pauses, source, IfMissing::Create, None).await?;
        let wanted = wire::Command { arguments: toolbox.command(tool), ..wire::Command::default() };
        let mut ended = if access.action() == Action::Restore {
            Box::pin(pipe::restore(&wanted, runtime, &toolbox.runtime_id, inputs, output_sender)).await
        } else {
            command::run(&wanted, runtime, &toolbox.runtime_id, inputs, output_sender).await
        };
        if ended == Ok(0) && !access.keep_as.is_empty() && !has_begun {
            ended = Box::pin(self.keep(&toolbox, source, &access.keep_as, output_sender)).await;
        }
        if ended == Ok(0) {
            ended = self.commit(volume, &toolbox, output_sender).await;
        }
        if ended != Ok(0) {
            // Ignore a failure to discard the partly unpacked files, because the next import removes them.
            let _ = self.run_to_end(&toolbox, "discard", output_sender).await;
        }
        toolbox.remove(runtime).await;
        ended
    }

    /// Copies the volume's files, if it has any, into the new Docker volume `name`.
    async fn keep(
        &self,
        toolbox: &Toolbox,
        source: &Source,
        name: &str,
        output_sender: &OutputSender,
    ) -> StreamResult {
        if self.is_empty(toolbox, "occupancy").await? {
            return Ok(0);
        }
        let runtime = &*self.runtime;
        runtime.create_volume(&Volume { name: name.to_owned(), ..Volume::default() }).await?;
        let second = Toolbox::start(runtime, &self.pauses, source, IfMissing::Fail, Some(name)).await?;
        let ended = self.run_to_end(&second, "keep", output_sender).await;
        second.remove(runtime).await;
        if ended != Ok(0) {
            runtime.remove_volume(name).await?;
        }
        ended
    }

    async fn commit(
        &self,
        volume: &wire::PersistentVolume,
        toolbox: &Toolbox,
        output_sender: &OutputSender,
    ) -> StreamResult {
        // If the operation was cancelled meanwhile, the volume's tasks may have started again.
        self.check_idle(volume).await?;
        self.mark(volume, State::Incomplete).await?;
        match self.run_to_end(toolbox, "commit", output_sender).await? {
            0 => self.mark(volume, State::Imported).await,
            code => Ok(code),
        }
    }

    /// Runs a volume tool action to completion, even if the controller disconnects.
    async fn run_to_end(
        &self,
        toolbox: &Toolbox,
        action: &str,
        output_sender: &OutputSender,
    ) -> StreamResult {
        let options = ExecOptions { command: toolbox.command(action), ..ExecOptions::default() };
        let mut streams = self.runtime.exec(&toolbox.runtime_id, &options).await?;
        while let Some(Ok((_, bytes))) = streams.output.next().await {
            let _ = output_sender.send_bytes(wire::LogSource::Stderr, bytes.to_vec()).await;
        }
        command::exit_code(&*self.runtime, &streams.id).await
    }
}
