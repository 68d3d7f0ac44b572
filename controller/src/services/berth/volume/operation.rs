//! Runs a volume move, backup, restore or deletion. Each step is committed to the Raft log before the next begins, and
//! is safe to repeat.

use std::sync::Arc;
use std::time::Duration;

use berth_proto::agent::v1::VolumeAccess;
use berth_proto::agent::v1::volume_access::Action;
use berth_state::backup::view::Entry;
use berth_state::command::Command;
use berth_state::state::{RegionView, State};
use berth_state::volume::view;
use berth_types::backup;
use berth_types::core::id::{InstanceId, Region};
use berth_types::core::time::Timestamp;
use berth_types::volume::{self, Kind, Method, Operation, Phase, Progress, Source, Step, Volume};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::access::{self, Bytes, Failure};
use crate::api::ProposeError;
use crate::api::handlers::Shared;

mod live_move;

/// How often a volume operation records its progress, which also shows the leader that it is still running.
const HEARTBEAT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(200);
/// How long the tasks that use the volume may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The delays before successive retries. Together they outlast a leader election and an agent's reconnection.
const RETRY_SECONDS: [u64; 4] = [1, 2, 4, 8];
/// How long a volume move waits for an unreachable source host in order to remove the old copy. By then, tasks already
/// run on the new copy.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// A volume operation that this controller is running.
pub(crate) struct Job {
    pub(crate) shared: Arc<Shared>,
    region: Option<Region>,
    /// The operation and its volumes, as they were when the job began.
    pub(crate) operation: Operation,
    pub(crate) volumes: Vec<Volume>,
    pub(crate) progress: Arc<Mutex<Progress>>,
}

// === impl Job ===

impl Job {
    /// Creates the job for a volume's operation in progress. Returns `None` if there is no such operation.
    pub(super) fn of(shared: &Arc<Shared>, view: &State, volume: &Volume) -> Option<Self> {
        let operation = volume.active_operation()?.clone();
        let all = view.volumes_in(&volume.cluster);
        let volumes =
            all.filter(|it| it.active_operation().is_some_and(|it| it.id == operation.id)).cloned().collect();
        Some(Self {
            shared: Arc::clone(shared),
            region: view.region().cloned(),
            operation,
            volumes,
            progress: Arc::default(),
        })
    }

    pub(crate) fn view(&self) -> RegionView {
        self.shared.parts.consensus.view().in_region(self.region.as_ref())
    }

    /// Returns the job's volumes in their state in `view`.
    pub(super) fn volumes<'a>(&'a self, view: &'a State) -> impl Iterator<Item = &'a Volume> {
        self.volumes.iter().filter_map(|volume| view.volume(&volume.cluster, &volume.name))
    }

    /// Runs the leader's part of the operation: performs a move or deletion, or ends a backup or restore whose client
    /// has disconnected.
    pub(super) async fn resume(&self) -> Result<(), Failure> {
        match self.operation.kind {
            Kind::Move => self.supervise(Box::pin(self.move_all())).await,
            Kind::Delete => self.supervise(Box::pin(self.delete())).await,
            // The restore has already replaced the files, so complete it instead of failing it.
            Kind::Restore if self.operation.phase >= Phase::Verified => {
                self.supervise(Box::pin(self.bind_unpacked())).await
            }
            Kind::Backup | Kind::Restore => {
                self.record(Step::Fail("The client or its controller disconnected.".to_owned())).await
            }
        }
    }

    pub(super) async fn backup(&self, client: mpsc::Sender<Vec<u8>>) -> Result<(), Failure> {
        self.supervise(Box::pin(async {
            self.await_stop().await?;
            let mut archive =
                self.count(self.open(self.operation.to, &self.volumes[0], Action::Export, no_input()));
            while let Some(bytes) = archive.try_next().await? {
                client
                    .send(bytes)
                    .await
                    .map_err(|_| Failure::Permanent("The client disconnected.".to_owned()))?;
            }
            Ok(String::new())
        }))
        .await
    }

    pub(super) async fn restore(&self, archive: Bytes) -> Result<(), Failure> {
        self.supervise(Box::pin(async {
            self.await_stop().await?;
            let Operation { from, to, .. } = self.operation;
            let action = if from == Some(to) { Action::Replace } else { Action::Import };
            let request = self.replacing(&self.volumes[0], action);
            let checksum = line(access::open_request(&self.shared, to, request, self.count(archive))).await;
            if let Ok(checksum) = &checksum {
                self.record(Step::Verify(checksum.clone())).await?;
            }
            let kept =
                if action == Action::Replace { self.record_kept(&self.volumes[0]).await? } else { None };
            checksum?;
            Ok(format!("{} {}", kept.unwrap_or_default().trim_end(), self.bind_unpacked().await?)
                .trim()
                .to_owned())
        }))
        .await
    }

    /// Returns the request that replaces a volume's data on the target, and keeps what it replaces.
    pub(crate) fn replacing(&self, volume: &Volume, action: Action) -> VolumeAccess {
        let (keep_as, is_in_place) =
            (self.kept_name(volume).unwrap_or_default(), self.operation.from == Some(self.operation.to));
        VolumeAccess {
            keep_as: if action == Action::Import { String::new() } else { keep_as },
            is_in_place,
            ..access::request(volume, action)
        }
    }

    /// Records the replaced data as a volume, if the host has kept any, and returns a sentence about it.
    pub(crate) async fn record_kept(&self, volume: &Volume) -> Result<Option<String>, Failure> {
        let Some(name) = self.kept_name(volume) else { return Ok(None) };
        let kept = Volume { name: name.clone(), source: Source::Docker(name.clone()), ..volume.clone() };
        match self.call(self.operation.to, &kept, Action::Probe, no_input()).await {
            Ok(found) if found.is_empty() => return Ok(None),
            Ok(_) if self.shared.parts.consensus.view().level() >= berth_types::backup::LEVEL => {}
            _ => return Ok(Some(format!("Any replaced data is kept in the Docker volume {name}."))),
        }
        self.record_for(std::slice::from_ref(volume), Step::Keep(name.clone())).await?;
        Ok(Some(format!("The replaced data is kept as volume {name}.")))
    }

    fn kept_name(&self, volume: &Volume) -> Option<String> {
        let discards = matches!(&self.operation.method, Method::Backup { discards_current: true, of, .. }
            if self.volumes.len() == 1 || *of == volume.name);
        let keeps = !discards && view::can_back_up(&self.view(), self.operation.to);
        keeps.then(|| format!("replaced-{:08x}-{:.200}", self.operation.id as u32, volume.name))
    }

    /// `data_at` is the instant whose data the volumes have now, if that is known.
    pub(crate) async fn bind_restored(&self, data_at: Option<Timestamp>) -> Result<String, Failure> {
        if self.shared.parts.consensus.view().level() >= berth_types::project::RECORD_LEVEL {
            self.record(Step::NoteRestore(data_at)).await?;
        }
        self.record(Step::Rebind).await?;
        let old = self.operation.from.filter(|from| *from != self.operation.to);
        Ok(old
            .map(|old| format!("The previous data remains on container instance {old}."))
            .unwrap_or_default())
    }

    /// Ends a restore from a client's file.
    async fn bind_unpacked(&self) -> Result<String, Failure> {
        let note = self.bind_restored(None).await?;
        let (whole, region) = (self.shared.parts.consensus.view(), self.view());
        let entries = self.volumes.iter().map(|it| Entry::of_volume(&whole, &region, it)).collect();
        Ok(format!("{note} {}", self.replace_backups(entries).await).trim().to_owned())
    }

    /// Asks for a backup of restored data that the store lacks. Otherwise the next restore or recovery would bring back what
    /// was replaced. Returns a warning for the time until then.
    pub(crate) async fn replace_backups(&self, mut restored: Vec<Entry<'_>>) -> String {
        restored.retain(|it| it.status.latest.is_some());
        if restored.is_empty() {
            return String::new();
        }
        let subjects =
            Vec::from_iter(restored.into_iter().filter(|it| it.interval().is_some()).map(|it| it.subject));
        if !subjects.is_empty() {
            // If the request is lost, the next scheduled backup does the same.
            let request = backup::Command::Request { subjects, work: backup::Work::Backup, repairs: false };
            let _ = self.shared.commit(request.into()).await;
        }
        "Until its next backup, the volume's newest backup has the data that was replaced.".to_owned()
    }

    async fn delete(&self) -> Result<String, Failure> {
        self.await_stop().await?;
        retry(|| self.call(self.operation.to, &self.volumes[0], Action::Remove, no_input())).await
    }

    async fn move_all(&self) -> Result<String, Failure> {
        let from = self
            .operation
            .from
            .ok_or_else(|| Failure::Permanent("The volume has no instance.".to_owned()))?;
        if self.operation.phase < Phase::CleaningUp {
            if self.operation.method == Method::Live {
                retry(|| Box::pin(self.copy_live(from))).await?;
            } else {
                self.await_stop().await?;
            }
            for volume in &self.unverified() {
                let before = *self.progress.lock();
                let checksum = retry(|| self.copy(volume, from, before)).await?;
                self.record_for(std::slice::from_ref(volume), Step::Verify(checksum)).await?;
            }
            self.record(Step::Rebind).await?;
        }
        let (view, mut warnings) = (self.view(), Vec::new());
        for volume in self.volumes(&view) {
            let Some(operation) = volume.active_operation().filter(|it| it.id == self.operation.id) else {
                continue;
            };
            // If nothing was copied, any data on the source host is the only copy. Mark that data as outdated instead
            // of removing it.
            let action = if operation.checksum.is_empty() { Action::Retire } else { Action::Remove };
            let removed = retry_for(CLEANUP_TIMEOUT, || self.call(from, volume, action, no_input())).await;
            match (removed, &volume.source) {
                (Err(failure), _) => warnings.push(format!("The old copy was not removed. {failure}.")),
                (Ok(_), Source::Path(path)) if action == Action::Remove => {
                    warnings.push(format!("The old copy remains at {path} on container instance {from}."));
                }
                (Ok(_), _) => {}
            }
        }
        Ok(warnings.join(" "))
    }

    /// Whether the volume's files are part of another volume of this operation, and so need no copy of their own.
    pub(crate) fn is_enclosed(&self, volume: &Volume) -> bool {
        self.volumes.iter().any(|outer| view::encloses(&outer.source, &volume.source))
    }

    /// Tells the target that the files in the volume's place are current.
    pub(crate) async fn adopt(&self, volume: &Volume) -> Result<String, Failure> {
        self.call(self.operation.to, volume, Action::Adopt, no_input()).await
    }

    /// Returns the volumes that have yet to be copied.
    fn unverified(&self) -> Vec<Volume> {
        let is_open = |it: &Operation| it.id == self.operation.id && it.phase < Phase::Verified;
        self.volumes(&self.view())
            .filter(|volume| volume.active_operation().is_some_and(is_open))
            .cloned()
            .collect()
    }

    /// Copies a volume to the target and returns the checksum, which is empty if there was nothing to copy.
    async fn copy(&self, volume: &Volume, from: InstanceId, before: Progress) -> Result<String, Failure> {
        if self.is_enclosed(volume) {
            return self.adopt(volume).await;
        }
        let to = self.operation.to;
        let probe = |host| self.call(host, volume, Action::Probe, no_input());
        let (source, target) = futures::try_join!(probe(from), probe(to))?;
        let Some((storage, size)) = source.split_once(' ') else {
            let missing =
                format!("The data of volume {} is missing on container instance {from}.", volume.name);
            return if volume.has_data { Err(Failure::Permanent(missing)) } else { Ok(String::new()) };
        };
        // Both agents use the same storage, so the target adopts the files without a copy.
        if target.split(' ').next() == Some(storage) {
            return self.adopt(volume).await;
        }
        let total_bytes = before.total_bytes.saturating_add(size.parse().unwrap_or(0));
        *self.progress.lock() = Progress { total_bytes, ..before };
        self.call(to, volume, Action::Import, self.count(self.open(from, volume, Action::Export, no_input())))
            .await
    }

    /// Runs `work` until it ends or the operation is cancelled, and records the result. On success, `work` returns its
    /// warnings.
    pub(crate) async fn supervise(
        &self,
        work: impl Future<Output = Result<String, Failure>>,
    ) -> Result<(), Failure> {
        let heartbeats = async {
            loop {
                sleep(HEARTBEAT).await;
                // A copy may take hours, so keep the job from timing out. The user can see the operation's progress and
                // cancel it.
                crate::background::progress();
                if let Err(cancelled @ Failure::Permanent(_)) = self.heartbeat().await {
                    return cancelled;
                }
            }
        };
        let ended = tokio::select! {
            // Not cancel-safe, which is fine: the job ends when either branch completes.
            ended = work => ended,
            cancelled = heartbeats => return Err(cancelled),
        };
        self.heartbeat().await?;
        match ended {
            Ok(warnings) => self.record(Step::Finish(warnings)).await,
            Err(failure) => self.record(Step::Fail(failure.to_string())).await.and(Err(failure)),
        }
    }

    async fn heartbeat(&self) -> Result<(), Failure> {
        let progress = *self.progress.lock();
        self.record(Step::Heartbeat(progress)).await
    }

    pub(crate) async fn await_stop(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            let view = self.view();
            if self.volumes(&view).all(|volume| view::is_ready_to_copy(&view, volume)) {
                return self.record(Step::Copy).await;
            }
            let is_lost =
                !self.operation.from.and_then(|id| view.instance(id)).is_some_and(|it| it.connected);
            if is_lost || Instant::now() >= deadline {
                let why = if is_lost { "their container instance was lost" } else { "the wait timed out" };
                return Err(Failure::Permanent(format!(
                    "The volume's tasks were not observed to stop: {why}."
                )));
            }
            sleep(POLL).await;
        }
    }

    async fn record(&self, step: Step) -> Result<(), Failure> {
        self.record_for(&self.volumes, step).await
    }

    pub(crate) async fn record_for(&self, volumes: &[Volume], step: Step) -> Result<(), Failure> {
        self.propose(self.command(volumes, step)).await
    }

    fn command(&self, volumes: &[Volume], step: Step) -> Command {
        Command::Volume(Box::new(volume::Command {
            cluster: self.volumes[0].cluster.clone(),
            names: volumes.iter().map(|volume| volume.name.clone()).collect(),
            action: volume::Action::Advance(self.operation.id, step),
        }))
    }

    async fn propose(&self, command: Command) -> Result<(), Failure> {
        retry(|| async {
            match self.shared.parts.consensus.propose(command.clone().in_region(self.region.as_ref())).await {
                Ok((revision, _)) => self
                    .shared
                    .wait_for_revision(revision)
                    .await
                    .map(drop)
                    .map_err(|error| Failure::Temporary(error.to_string())),
                Err(ProposeError::Rejected(rejection)) => Err(Failure::Permanent(rejection.to_string())),
                Err(error) => Err(Failure::Temporary(error.to_string())),
            }
        })
        .await
    }

    fn open(&self, host: InstanceId, volume: &Volume, action: Action, input: Bytes) -> Bytes {
        access::open(&self.shared, host, volume, action, input)
    }

    /// Runs a volume action on an agent, and returns its single line of output.
    async fn call(
        &self,
        host: InstanceId,
        volume: &Volume,
        action: Action,
        input: Bytes,
    ) -> Result<String, Failure> {
        line(self.open(host, volume, action, input)).await
    }

    fn count(&self, bytes: Bytes) -> Bytes {
        let progress = Arc::clone(&self.progress);
        bytes.inspect_ok(move |chunk| progress.lock().copied_bytes += chunk.len() as u64).boxed()
    }
}

/// Reads an agent's single line of output.
async fn line(mut output: Bytes) -> Result<String, Failure> {
    const LINE_BYTES: usize = 256;
    let mut line = Vec::new();
    while let Some(bytes) = output.try_next().await? {
        line.extend(bytes);
        line.truncate(LINE_BYTES);
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}

fn no_input() -> Bytes {
    stream::pending().boxed()
}

pub(crate) async fn retry<T, F: Future<Output = Result<T, Failure>>>(
    attempt: impl Fn() -> F,
) -> Result<T, Failure> {
    for seconds in RETRY_SECONDS {
        match attempt().await {
            Err(Failure::Temporary(reason)) => {
                tracing::info!(reason, "retrying a step of a volume operation")
            }
            ended => return ended,
        }
        sleep(Duration::from_secs(seconds)).await;
    }
    attempt().await
}

async fn retry_for<T, F: Future<Output = Result<T, Failure>>>(
    timeout: Duration,
    attempt: impl Fn() -> F,
) -> Result<T, Failure> {
    let deadline = Instant::now() + timeout;
    loop {
        match retry(&attempt).await {
            Err(Failure::Temporary(_)) if Instant::now() < deadline => {}
            ended => return ended,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_cleanup_outlasts_a_reboot_of_the_source_but_not_its_loss() {
        for (down_s, is_removed) in [(0, true), (120, true), (3_600, false)] {
            let back = Instant::now() + Duration::from_secs(down_s);
            let remove = || async move {
                if Instant::now() >= back { Ok(()) } else { Err(Failure::Temporary(String::new())) }
            };
            assert_eq!(retry_for(CLEANUP_TIMEOUT, remove).await.is_ok(), is_removed, "{down_s} s");
        }
    }
}
