//! The leader's background job that brings the state in line with the identity file: it re-seals values and deletes retired keys.
//!
//! It keeps no progress. A new leader scans again, and so does the leader of a cluster that was restored from an older backup.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use berth_model::command::Command;
use berth_model::host::view::sealed_values;
use berth_model::host::{self, Resealed, validate};
use berth_model::iam::access_key::Role;
use berth_model::state::State;
use berth_process::shutdown::Shutdown;
use ring::aead::NONCE_LEN;
use tokio::time::{sleep, timeout};

use super::credential::commit;
use super::rotation::activate;
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Shared};

/// A command is closed at this size. With the largest secret on top it stays far below `PROPOSAL_BYTES`.
const BATCH_BYTES: usize = 128 << 10;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A request that was under way at the start of a rotation can still store a value with the old key.
const ROTATING_INTERVAL: Duration = Duration::from_secs(10);
const IDLE_INTERVAL: Duration = Duration::from_secs(600);

/// See the module.
#[derive(Clone)]
pub(crate) struct Worker(Arc<Shared>);

// === impl Worker ===

impl Worker {
    pub(crate) fn new(handlers: &Handlers) -> Self {
        Self(Arc::clone(handlers.shared()))
    }

    /// Runs for one leader's term.
    pub(crate) async fn run(self, epoch: Shutdown) -> Result<(), Infallible> {
        let identity = self.0.authenticator.keyring().identity();
        if identity.history.generation > 0 || identity.prepared().is_some() {
            let interval = if identity.prepared().is_some() { ROTATING_INTERVAL } else { IDLE_INTERVAL };
            epoch.token().run_until_cancelled(self.repeat(interval)).await;
        }
        Ok(())
    }

    async fn repeat(&self, interval: Duration) {
        let mut views = self.0.parts.consensus.views();
        loop {
            let generation = views.borrow().hosts().key_generation;
            if let Err(error) = self.pass().await {
                tracing::debug!(%error, "re-sealing was interrupted");
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            let started = views.wait_for(|view| view.hosts().key_generation != generation);
            if matches!(timeout(interval, started).await, Ok(Err(_))) {
                return;
            }
        }
    }

    async fn pass(&self) -> Result<(), Error> {
        let (shared, keyring) = (&self.0, self.0.authenticator.keyring());
        let view = shared.linearized_view(None).await?;
        if view.cluster_id().is_empty() {
            return Err(Error::Behind);
        }
        let retired: Vec<_> = view.access_keys().filter(|key| keyring.is_retired(&key.id)).collect();
        if view.hosts().key_generation < keyring.identity().history.generation {
            activate(shared, &view, keyring.identity(), retired.iter().any(|key| key.role == Role::Admin))
                .await?;
        }
        for key in retired {
            commit(shared, Command::DeleteAccessKey(key.id.clone())).await?;
        }
        let worker = self.clone();
        let scan = move || view.every_region().flat_map(|region| worker.reseal(region)).collect::<Vec<_>>();
        for command in tokio::task::spawn_blocking(scan).await.map_err(|_| Error::Behind)? {
            commit(shared, command).await?;
        }
        Ok(())
    }

    /// The commands that re-seal the outdated values of one region.
    fn reseal(&self, region: &State) -> Vec<Command> {
        let key = self.0.authenticator.sealing_key();
        let (mut batches, mut bytes) = (Vec::<Vec<Resealed>>::new(), BATCH_BYTES);
        for value in sealed_values(region).filter(|value| !key.is_current(&value.subject, value.sealed)) {
            let Some(secret) = key.unseal_stored(&value.subject, value.sealed) else { continue };
            if bytes >= BATCH_BYTES {
                batches.push(Vec::new());
                bytes = 0;
            }
            bytes += value.sealed.len() + value.subject.len();
            let old_prefix = value.sealed.iter().take(NONCE_LEN).copied().collect();
            let resealed =
                Resealed { record: value.record, old_prefix, sealed: self.0.seal(&value.subject, &secret) };
            batches.last_mut().expect("the first value opens a batch").push(resealed);
        }
        batches
            .into_iter()
            .map(|batch| region.addressed(validate::command(host::Command::Reseal(batch))))
            .collect()
    }
}
