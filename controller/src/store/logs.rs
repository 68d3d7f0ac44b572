//! The log archive: container output, stored on the controllers' disks.
//!
//! Log groups are in the replicated state. Streams and events are not, because the Raft log is meant for small data.
//! The controller that ingests events ([`ReplicatedArchive::store`]) sends them to every controller, and responds once a majority
//! has them on disk. A read ([`ReplicatedArchive::read`]) queries all controllers and needs a majority, so it sees every
//! acknowledged event. The sender assigns each event its position, so an event that is sent twice appears once. A new
//! controller copies the events that were written before it joined ([`backfill`]). Until then it is queried, but does not
//! count towards a complete read ([`completeness`]). If too few of the responding majority count, a read returns the
//! events that they have, with a warning. A voter that has missed writes copies them in the background ([`catch_up`]).
//!
//! Each disk ([`Disk`]) partitions events into *slices* by arrival time. When the archive is full, a slice is
//! dropped as a whole, which is cheap. A group that writes much has slices of its own, and loses them first
//! ([`eviction`]). Within a slice, events are sorted by stream and position.
//!
//! **Architecture invariant:** this module does not authorise reads or writes, and its only link to the API is the
//! trait that it implements.

use berth_proto::peer::v1 as peer;
use berth_raft::unavailable::Unavailable;
use tonic::async_trait;

pub(crate) mod backfill;
mod catch_up;
mod completeness;
mod copy;
mod damage;
mod disk;
mod eviction;
pub(crate) mod kept;
mod key;
mod kind;
mod merge;
mod quorum;
mod read;
mod slices;
pub(crate) mod sweep;
mod writer;

pub use backfill::fill;
pub use disk::{Disk, OpenError};
pub use kind::Kind;
pub use quorum::ReplicatedArchive;
pub use sweep::sweep;
pub use writer::{WriteError, Writer};

/// The log archive, replicated on the disks of all controllers.
#[async_trait]
pub trait LogArchive: Send + Sync + 'static {
    /// Appends events to a log stream, creates the stream, or deletes it. Returns once a majority of the controllers
    /// has the change on disk.
    async fn store(&self, request: peer::StoreLogsRequest) -> Result<(), Unavailable>;

    /// Reads log events from a majority of the controllers. The response's `mark` reports whether the result is
    /// complete.
    async fn read(
        &self,
        request: peer::ReadLogEventsRequest,
    ) -> Result<peer::ReadLogEventsResponse, Unavailable>;

    /// Returns the stored size in bytes of each given log group. The sizes are at most a minute old.
    async fn group_sizes(&self, group_ids: &[u64]) -> Result<Vec<u64>, Unavailable>;

    /// Returns the streams of a log group whose names start with `prefix`, sorted by name and including deleted
    /// streams.
    async fn streams(&self, group_id: u64, prefix: &str) -> Result<Vec<peer::LogStreamRecord>, Unavailable>;
}

#[cfg(test)]
mod tests;
