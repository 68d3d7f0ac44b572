//! The leader's background jobs for volume operations. They are stateless: a new leader resumes each operation from the
//! replicated state.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use berth_state::state::View;
use berth_types::core::id::ClusterName;
use berth_types::core::time::Timestamp;
use berth_types::volume::{Kind, Operation, Volume};

use super::access::Failure;
use super::operation;
use crate::api::handlers::Shared;
use crate::background;
use crate::background::{Job, Outcome, RegionalKey, Settings, Worker};

const PERIOD: Duration = Duration::from_millis(500);
/// A backup or restore is abandoned after this long without a heartbeat, so that the services that use the volume start
/// again.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

/// The background job that runs volume moves and deletions.
pub(super) type Transfers = Operations<MovesAndDeletions>;

/// The background job that ends backups and restores whose client has disconnected. It is separate, so that it does not
/// wait behind long moves.
pub(super) type Abandoned = Operations<WithoutClient>;

pub(crate) struct Operations<R>(Arc<Shared>, PhantomData<R>);
pub(super) struct MovesAndDeletions;
pub(super) struct WithoutClient;

/// Selects and runs the operations of one background job.
pub(crate) trait Runner: Send + Sync + 'static {
    const NAME: &'static str;

    fn is_due(operation: &Operation, now: Timestamp) -> bool;

    fn run(job: &operation::Job) -> impl Future<Output = Result<(), Failure>> + Send {
        job.resume()
    }
}

/// Identifies a volume operation, which may cover several volumes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key(ClusterName, u64);

// === impl Operations ===

impl<R: Runner> Worker for Operations<R> {
    type Key = RegionalKey<Key>;

    fn new(job: &Job) -> Self {
        Self(Arc::clone(job.handlers.shared()), PhantomData)
    }

    fn settings(&self) -> Settings {
        Settings::new(R::NAME, PERIOD)
    }

    fn keys(&self, view: &View, now: Timestamp) -> Vec<Self::Key> {
        background::in_regions(view, |state| {
            BTreeSet::from_iter(state.volumes().filter_map(|volume| Self::due(volume, now)))
                .into_iter()
                .collect()
        })
    }

    async fn round(&self, RegionalKey { region, key }: Self::Key, now: Timestamp) -> Outcome {
        let state = self.0.parts.consensus.view().in_region(region.as_ref());
        let volume = state.volumes_in(&key.0).find(|volume| Self::due(volume, now).as_ref() == Some(&key));
        let Some(work) = volume.and_then(|volume| operation::Job::of(&self.0, &state, volume)) else {
            return Outcome::quiescent("the operation has ended");
        };
        drop(state);
        match R::run(&work).await {
            Ok(()) => Outcome::quiescent("ended the operation"),
            Err(failure) => Outcome::failed(failure),
        }
    }
}

impl<R: Runner> Operations<R> {
    fn due(volume: &Volume, now: Timestamp) -> Option<Key> {
        volume.active_operation().filter(|it| R::is_due(it, now)).map(|it| Key(volume.cluster.clone(), it.id))
    }
}

impl Runner for MovesAndDeletions {
    const NAME: &'static str = "volume";

    fn is_due(operation: &Operation, _: Timestamp) -> bool {
        matches!(operation.kind, Kind::Move | Kind::Delete)
    }
}

impl Runner for WithoutClient {
    const NAME: &'static str = "volume-cleanup";

    fn is_due(Operation { kind, method, updated_at, .. }: &Operation, now: Timestamp) -> bool {
        matches!(kind, Kind::Backup | Kind::Restore)
            && method.is_archive()
            && now.since(*updated_at) > ABANDONED_AFTER
    }
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} operation {}", self.0, self.1)
    }
}
