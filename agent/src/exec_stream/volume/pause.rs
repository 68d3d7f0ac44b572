//! Pauses the writers of volumes for the last step of a backup. They are resumed whatever the controller does.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::agent::v1 as wire;
use berth_types::volume::Source;
use tokio::time::timeout;

use super::{Volumes, failed};
use crate::exec_stream::output::OutputSender;
use crate::exec_stream::{Inputs, StreamError, StreamResult};
use crate::runtime::Error;
use crate::volume::writers;

const LONGEST_PAUSE: Duration = Duration::from_secs(30);

// === impl Volumes ===

impl Volumes {
    pub(super) async fn pause(
        &self,
        access: &wire::VolumeAccess,
        inputs: &mut Inputs,
        output_sender: &OutputSender,
    ) -> StreamResult {
        let mut paused = self.paused.lock().await;
        let held = async {
            let before = self.writers(access).await?;
            // A container that is paused for its log backlog stays paused afterwards.
            for (id, _) in before.iter().filter(|(_, is_paused)| !**is_paused) {
                paused.push(id.clone());
                self.runtime.pause(id).await?;
            }
            output_sender.send_bytes(wire::LogSource::Stdout, before.len().to_string().into()).await?;
            let ended = self.stopping.run_until_cancelled(timeout(LONGEST_PAUSE, inputs.message())).await;
            let Ok(ended) = ended.ok_or_else(|| failed("the agent is shutting down"))? else {
                // An exit code, unlike an error, is not retried at once.
                let why = format!(
                    "its tasks were resumed after {LONGEST_PAUSE:?}, before the backup was consistent"
                );
                return output_sender.send_bytes(wire::LogSource::Stderr, why.into()).await.map(|()| 1);
            };
            ended.ok().flatten().ok_or(StreamError::Disconnected)?;
            let after = self.writers(access).await?;
            if !after.keys().eq(before.keys()) || after.values().any(|is_paused| !is_paused) {
                return Err(failed(
                    "a container that writes to it started, stopped or was resumed during the pause",
                ));
            }
            Ok(0)
        };
        let ended = held.await;
        self.resume(&mut paused).await;
        ended
    }

    /// Resumes containers, and leaves those in the list for which that fails.
    pub(super) async fn resume(&self, paused: &mut Vec<String>) {
        for runtime_id in paused.clone() {
            match self.runtime.resume(&runtime_id).await {
                Ok(()) | Err(Error::NotFound(_)) => paused.retain(|id| *id != runtime_id),
                Err(error) => tracing::warn!(runtime_id, %error, "cannot resume a container"),
            }
        }
    }

    /// Returns the containers of this instance that can write to the volumes, and whether each is paused.
    async fn writers(&self, access: &wire::VolumeAccess) -> Result<BTreeMap<String, bool>, StreamError> {
        let (all, mut found) = (self.runtime.writers().await?, BTreeMap::new());
        for volume in access.volume.iter().chain(&access.others) {
            writers::check_no_strangers(&all, volume).map_err(failed)?;
            let source = Source::from_message(volume).ok_or_else(|| failed("the volume has no source"))?;
            found.extend(
                writers::of(&all, &source)
                    .filter(|it| it.is_own)
                    .map(|it| (it.runtime_id.clone(), it.is_paused)),
            );
        }
        Ok(found)
    }
}
