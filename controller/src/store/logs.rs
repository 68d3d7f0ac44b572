//! The archive of logs: what containers wrote, on the disks of the controllers.
//!
//! Groups are in the state; streams and events are not in the log of consensus, which is for what is small. Whoever takes in
//! events ([`Quorum::store`]) sends them to every controller and answers when a majority has them on disk. A read
//! ([`Quorum::read`]) asks all and needs a majority, so it sees whatever was acknowledged. Events have the position
//! that their writer gave them, so one that is sent twice is one. A controller that is new copies what was written before
//! it came ([`fill`]); until it has, it is asked and does not count ([`completeness`]). A read whose majority has too few
//! that count returns what they have, with a warning.
//!
//! On each disk ([`Disk`]) events are in *slices*, by when they arrived: when there is too much, the oldest slice goes as a
//! whole, which costs nothing. Within a slice they are sorted by stream and position.
//!
//! **Architecture invariant:** nothing here decides who may read or write, and of the API it knows the trait that it is.

use berth_proto::peer::v1 as peer;
use tonic::async_trait;

use crate::error::Unavailable;

mod completeness;
mod copy;
mod disk;
pub(crate) mod fill;
mod key;
mod kind;
mod merge;
mod quorum;
mod read;
mod slices;
pub(crate) mod sweep;
mod writer;

pub use disk::{Disk, OpenError};
pub use fill::fill;
pub use kind::Kind;
pub use quorum::Quorum;
pub use sweep::sweep;
pub use writer::{WriteError, Writer};

/// The archive of logs, on the disks of all controllers.
#[async_trait]
pub trait LogArchive: Send + Sync + 'static {
    /// Adds to a stream, makes it, or deletes it. A majority of the controllers has it on disk when this returns.
    async fn store(&self, request: peer::StoreLogsRequest) -> Result<(), Unavailable>;

    /// Events, as a majority of the controllers has them. The mark says whether that is all there is.
    async fn read(
        &self,
        request: peer::ReadLogEventsRequest,
    ) -> Result<peer::ReadLogEventsResponse, Unavailable>;

    /// How many bytes there are of each of these groups, as it was a minute ago at most.
    async fn measure(&self, group_ids: &[u64]) -> Result<Vec<u64>, Unavailable>;

    /// The streams of a group whose names begin so, by name, deleted ones included.
    async fn streams(&self, group_id: u64, prefix: &str) -> Result<Vec<peer::LogStreamRecord>, Unavailable>;
}

#[cfg(test)]
mod tests;
