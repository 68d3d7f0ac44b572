//! The background task that completes this controller's log archive, by copying the events that it may lack from other
//! controllers.
//!
//! The progress of each copy is stored on disk, so a restarted controller resumes it. Nothing is copied if the archive
//! is complete, as it is from the start on the first controller of a Raft cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::entropy::Entropy;
use berth_proto::peer::v1 as pb;
use berth_raft::unavailable::Unavailable;
use pb::{LogArchiveMark as Mark, LogCopyProgress as Progress};
use tonic::async_trait;

use super::catch_up::CatchUp;
use super::copy::{self, Page};
use super::writer::{Change, WriteError};
use super::{Disk, completeness};

/// The interval between checks of the set of voters.
const PERIOD: Duration = Duration::from_secs(1);
/// The maximum backoff after a failure to copy a page from another controller.
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The voters of one Raft membership.
#[derive(Clone, Debug, Default)]
pub struct Voters {
    /// The sequence number of this Raft membership. Later memberships have greater numbers.
    pub number: u64,
    /// Whether this controller is a voter.
    pub includes_self: bool,
    /// The addresses of the other voters, keyed by controller id.
    pub others: BTreeMap<u64, String>,
}

/// Access to the other controllers, for copying their log archives.
#[async_trait]
pub trait ArchivePeers: Send + Sync {
    /// Returns this controller's id.
    fn own_id(&self) -> u64;
    /// Returns the time by the clock that gives events their ingestion time.
    fn now_ms(&self) -> i64;
    /// Returns the current voters.
    fn voters(&self) -> Voters;
    /// Fetches a page of the log archive from the controller at `address`.
    async fn page(
        &self,
        address: &str,
        request: pb::CopyLogsRequest,
    ) -> Result<pb::CopyLogsResponse, Unavailable>;
}

/// The reason why a copy of the log archive stopped early.
#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error("cannot copy logs from another controller")]
    Source(#[source] Unavailable),
    #[error(transparent)]
    Disk(#[from] WriteError),
    #[error("the set of voters has changed")]
    Changed,
}

/// Copies events from the other controllers whenever `disk` may lack some. Runs until the future is dropped.
pub async fn fill(disk: Disk, others: impl ArchivePeers, entropy: Entropy) {
    futures::future::join(complete(&disk, &others, entropy), CatchUp::default().run(&disk, &others)).await;
}

/// Copies the whole archive whenever a change of the voters requires it.
async fn complete(disk: &Disk, others: &impl ArchivePeers, entropy: Entropy) {
    let mut backoff = Backoff::new(PERIOD, MAX_BACKOFF, entropy);
    loop {
        match round(disk, others).await {
            Ok(()) => {
                backoff.reset();
                tokio::time::sleep(PERIOD).await;
            }
            Err(CopyError::Changed) => {}
            Err(error) => {
                tracing::info!(
                    archive = disk.name(),
                    error = %berth_process::telemetry::chain(&error),
                    "logs have not been copied from the other controllers yet"
                );
                tokio::time::sleep(PERIOD + backoff.next_delay()).await;
            }
        }
    }
}

/// Updates this disk's record of whether it holds all log events, given the current Raft voters. If it may lack events,
/// copies them from the other controllers.
async fn round(disk: &Disk, others: &impl ArchivePeers) -> Result<(), CopyError> {
    let voters = others.voters();
    let mark = disk.mark();
    if !voters.includes_self {
        // A non-voter receives no writes, so its log archive is no longer complete. If no voter is known yet, leave the
        // archive's status unchanged, because the membership is unknown.
        if mark.is_whole && !voters.others.is_empty() {
            disk.submit(Change::Mark(Mark::default())).await?;
        }
        return Ok(());
    }
    let count = voters.others.len() + 1;
    if let Some(seen) = completeness::updated_mark(&mark, count) {
        disk.submit(Change::Mark(seen)).await?;
    }
    if !completeness::is_behind(&disk.mark(), count) {
        return Ok(());
    }
    if disk.mark().voters_since == 0 {
        if !mark.is_whole {
            // The copy that starts now covers all earlier writes.
            disk.submit(Change::Checked(others.now_ms())).await?;
        }
        let voters_since = u32::try_from(count).unwrap_or(u32::MAX);
        disk.submit(Change::Mark(Mark { voters_since, ..disk.mark() })).await?;
    }
    copy(disk, others, &voters).await
}

/// Copies from the other voters, one at a time, until the disk is complete. Voters whose own disks are incomplete are
/// tried last.
async fn copy(disk: &Disk, others: &impl ArchivePeers, voters: &Voters) -> Result<(), CopyError> {
    let mut failure = None;
    for only_whole in [true, false] {
        for (id, address) in &voters.others {
            if is_done(disk, voters) {
                break;
            }
            match copy_one(disk, others, voters, (*id, address), only_whole).await {
                Err(error @ CopyError::Source(_)) => failure = Some(error),
                ended => ended?,
            }
        }
    }
    if is_done(disk, voters) {
        let voters = disk.mark().voters_since;
        disk.submit(Change::Mark(Mark { is_whole: true, voters, voters_since: 0 })).await?;
        tracing::info!(archive = disk.name(), voters, "this controller has copied all logs");
        return Ok(());
    }
    failure.map_or(Ok(()), Err)
}

/// Returns whether this disk has fully copied the log archives of enough Raft voters to be sure that it holds every
/// acknowledged log event.
fn is_done(disk: &Disk, voters: &Voters) -> bool {
    let copied = disk.copied();
    let complete = |id: &u64| copied.get(id).filter(|progress| progress.next.is_none())?.mark;
    let marks: Vec<Mark> = voters.others.keys().filter_map(complete).collect();
    completeness::is_read_quorum(&marks, voters.others.len() + 1, voters.others.len() - marks.len())
}

async fn copy_one(
    disk: &Disk,
    others: &impl ArchivePeers,
    voters: &Voters,
    (source, address): (u64, &str),
    only_whole: bool,
) -> Result<(), CopyError> {
    let mut before: Option<Progress> = disk.copied().remove(&source);
    while before.as_ref().is_none_or(|progress| progress.next.is_some()) {
        if others.voters().number != voters.number {
            return Err(CopyError::Changed);
        }
        let from = before.as_ref().and_then(|progress| progress.next.clone());
        let request = pb::CopyLogsRequest { membership: voters.number, from, ..Default::default() };
        let response = others.page(address, request).await.map_err(CopyError::Source)?;
        if only_whole && !response.mark.is_some_and(|mark| mark.is_whole) {
            return Ok(());
        }
        let progress = copy::progress(before.as_ref(), &response);
        let page = Page { source, streams: response.streams, progress: progress.clone() };
        disk.submit(Change::Copy(page)).await?;
        before = Some(progress);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
