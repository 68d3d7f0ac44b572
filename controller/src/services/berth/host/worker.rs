//! The leader's background job that brings the state in line with the identity file: it re-encrypts values and deletes
//! retired keys.
//!
//! It stores no progress. A new leader scans all values again, and so does the leader of an installation that was
//! restored from an older backup.

use std::sync::Arc;
use std::time::Duration;

use berth_process::compute;
use berth_state::command::Command;
use berth_state::host::view::sealed_values;
use berth_state::state::{State, View};
use berth_types::core::time::Timestamp;
use berth_types::host::{self, ResealedValue};
use berth_types::iam::access_key::Role;
use berth_validation::host as validate;
use parking_lot::Mutex;
use ring::aead::NONCE_LEN;
use tokio::time::Instant;

use super::rotation::activate;
use crate::api::error::Error;
use crate::api::handlers::Shared;
use crate::background;
use crate::background::{Job, Outcome, Settings, WholeRegion, Worker};

/// The size at which a batch of re-encrypted values is complete. Even with the largest secret added, a batch stays far
/// below `PROPOSAL_BYTES`.
const BATCH_BYTES: usize = 128 << 10;

/// How soon after a state change the job checks whether a key rotation has started.
const PAUSE: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between scans during a key rotation. A request that was in flight when the rotation started can still
/// store a value with the old key.
const ROTATING_INTERVAL: Duration = Duration::from_secs(10);
const IDLE_INTERVAL: Duration = Duration::from_secs(600);

/// The background job that re-encrypts values with the current key and deletes retired access keys.
#[derive(Clone)]
pub(super) struct Rotation(Arc<Shared>, Arc<Mutex<Option<Pass>>>);

/// The last successful pass of re-encrypting the stored values.
#[derive(Clone, Copy)]
struct Pass {
    /// The key generation that was active when the re-encryption pass started.
    generation: u32,
    ended: Instant,
}

// === impl Rotation ===

impl Worker for Rotation {
    type Key = WholeRegion;

    fn new(job: &Job) -> Self {
        Self(Arc::clone(job.handlers.shared()), Arc::default())
    }

    fn settings(&self) -> Settings {
        let backoff = (RETRY_INTERVAL, ROTATING_INTERVAL);
        Settings { on_change: Some(PAUSE), backoff, ..Settings::new("key-rotation", RETRY_INTERVAL) }
    }

    fn keys(&self, view: &View, _: Timestamp) -> Vec<WholeRegion> {
        if self.is_due(view) { vec![WholeRegion] } else { Vec::new() }
    }

    async fn round(&self, _: WholeRegion, _: Timestamp) -> Outcome {
        let view = self.0.parts.consensus.view();
        let (is_due, generation) = (self.is_due(&view), view.hosts().key_generation);
        drop(view);
        if is_due {
            if let Err(error) = self.pass().await {
                return Outcome::failed(error);
            }
            *self.1.lock() = Some(Pass { generation, ended: Instant::now() });
        }
        Outcome::quiescent("all values are sealed with the current key")
    }
}

impl Rotation {
    fn is_due(&self, view: &View) -> bool {
        let identity = self.0.authenticator.keyring().identity();
        let interval = if identity.prepared().is_some() { ROTATING_INTERVAL } else { IDLE_INTERVAL };
        let is_outdated =
            |last: Pass| last.generation != view.hosts().key_generation || last.ended.elapsed() >= interval;
        (identity.history.generation > 0 || identity.prepared().is_some())
            && self.1.lock().is_none_or(is_outdated)
    }

    async fn pass(&self) -> Result<(), Error> {
        let (shared, keyring) = (&self.0, self.0.authenticator.keyring());
        let view = shared.installation().await?;
        if view.cluster_id().is_empty() {
            return Err(Error::NotYetApplied);
        }
        let retired: Vec<_> = view.access_keys().filter(|key| keyring.is_retired(&key.id)).collect();
        if view.hosts().key_generation < keyring.identity().history.generation {
            activate(shared, &view, keyring.identity(), retired.iter().any(|key| key.role == Role::Admin))
                .await?;
        }
        for key in retired {
            shared.commit(Command::DeleteAccessKey(key.id.clone())).await?;
        }
        let worker = self.clone();
        let scan =
            move || view.every_region().flat_map(|region| worker.reseal(&view, region)).collect::<Vec<_>>();
        for command in compute::run(scan).await {
            shared.commit(command).await?;
            background::progress();
        }
        Ok(())
    }

    /// Returns the commands that re-encrypt a region's values. Values that already use the current key are skipped.
    fn reseal(&self, whole: &View, region: &State) -> Vec<Command> {
        let key = self.0.authenticator.sealing_key();
        let (mut batches, mut bytes) = (Vec::<Vec<ResealedValue>>::new(), BATCH_BYTES);
        for value in
            sealed_values(whole, region).filter(|value| !key.is_current(&value.subject, value.sealed))
        {
            let Some(secret) = key.unseal_stored(&value.subject, value.sealed) else { continue };
            if bytes >= BATCH_BYTES {
                batches.push(Vec::new());
                bytes = 0;
            }
            bytes += value.sealed.len() + value.subject.len();
            let old_prefix = value.sealed.iter().take(NONCE_LEN).copied().collect();
            let resealed = ResealedValue {
                record: value.record,
                old_prefix,
                sealed: self.0.seal(&value.subject, &secret),
            };
            batches.last_mut().expect("the first value opens a batch").push(resealed);
        }
        batches
            .into_iter()
            .map(|batch| region.addressed(validate::command(host::Command::Reseal(batch))))
            .collect()
    }
}
