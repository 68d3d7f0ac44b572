//! The repository of one subject, with the secrets that open it.

use std::io;

use berth_backup::repository::{Chunking, Key, Point, Repository};
use berth_proto::backup::v1 as pb;
use berth_state::backup::view;
use berth_state::state::Installation;
use berth_types::backup::history::{self, History};
use berth_types::backup::register::Register;
use berth_types::backup::{Plan, SEAL_CONTEXT, Subject};
use berth_types::core::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::witness;
use crate::api::handlers::Shared;
use crate::store::backups::{Access, Patience, Store};

pub(super) const PASSPHRASE_LENGTH: std::ops::RangeInclusive<usize> = 12..=1_024;
const CA_BYTES: usize = 64 << 10;

/// The content of [`Plan::sealed`], as JSON.
#[derive(Serialize, Deserialize)]
pub(super) struct Secrets {
    pub(super) access: Access,
    pub(super) passphrase: String,
    /// The key of the installation's repository. Those of the volumes are derived from it.
    pub(super) key: Key,
}

pub(super) struct Vault {
    pub(super) plan: Plan,
    pub(super) store: Store,
    pub(super) key: Key,
    pub(super) root: Store,
    passphrase: String,
    history: History,
}

/// Checks the store and the passphrase, claims the store, and returns the plan with its secrets. If it has taken the store
/// from another copy of the installation, it also returns the number of that claim.
pub(super) async fn set_up(
    shared: &Shared,
    whole: &Installation,
    plan: Plan,
    request: &pb::EnableBackupsRequest,
) -> io::Result<(Plan, Option<u64>)> {
    let given = request.store.clone().unwrap_or_default();
    let before = whole.backup_plan().and_then(|plan| unseal(shared, plan).ok());
    let (old, old_passphrase) = before.map(|it| (it.access, Some(it.passphrase))).unwrap_or_default();
    let access = Access {
        region: given.region.or(old.region),
        ca: given.ca.or(old.ca),
        access_key_id: given.access_key_id.or(old.access_key_id),
        secret_access_key: given.secret_access_key.or(old.secret_access_key),
    };
    if serde_json::to_vec(&access)?.len() > CA_BYTES {
        return Err(io::Error::other("its certificates and its key exceed 64 KiB"));
    }
    let passphrase = given.passphrase.or(old_passphrase).unwrap_or_default();
    let root = Store::new(&plan.url, &access, Patience::Brief)?;
    check_claim(shared, &root, &plan, request.take_over).await?;
    let secret = passphrase.clone();
    let store = root.below(&view::repository(whole, &Subject::Installation));
    let key = store.blocking(move |server| match Key::unlock(server, &secret)? {
        Some(key) => Ok(key),
        None if PASSPHRASE_LENGTH.contains(&secret.chars().count()) => Key::generate(server, &secret),
        None => Err(io::Error::other("a new passphrase must have 12 to 1,024 characters")),
    });
    let secrets = serde_json::to_string(&Secrets { access, passphrase, key: key.await? })?;
    // Deriving the key takes seconds, in which the store's file may have changed.
    let (register, claim) = check_claim(shared, &root, &plan, request.take_over).await?;
    witness::write(&root, &register).await?;
    let sealed = shared.authenticator.sealing_key().seal(SEAL_CONTEXT, &secrets, &shared.parts.entropy);
    Ok((Plan { sealed, ..plan }, claim))
}

/// Returns the file that claims the store, and the claim's number if the history must get a new one.
async fn check_claim(
    shared: &Shared,
    root: &Store,
    plan: &Plan,
    takes_over: bool,
) -> io::Result<(Register, Option<u64>)> {
    let found = witness::register(root).await?;
    let whole = shared.installation().await.map_err(io::Error::other)?;
    let own = if whole.backup_plan().is_some() { whole.backup_history() } else { History::of(plan) };
    let plain =
        Register { cluster_id: whole.cluster_id().to_owned(), owner: own.owner(), ..Register::default() };
    let address = shared.parts.consensus.address();
    let now = shared.now();
    match found {
        None => Ok((plain, None)),
        Some(register) if register.cluster_id != plain.cluster_id => Err(io::Error::other(
            "it holds the backups of another installation; choose another URL, or run `berth install --restore`",
        )),
        Some(register) if register.admits(&own) => Ok((register, None)),
        Some(_) if !takes_over => Err(io::Error::other(
            "another copy of this installation owns it, or this one was rolled back; choose another URL, or add \
             `--take-over`, after which the backups of that copy fail",
        )),
        Some(register) if whole.level() < history::LEVEL => {
            Ok((Register { owner: own.owner(), ..register }, None))
        }
        Some(register) => {
            let claim = shared.parts.entropy.u64();
            Ok((register.taken_over(&own, claim, address, now), Some(claim)))
        }
    }
}

// === impl Vault ===

impl Vault {
    pub(super) fn open(shared: &Shared, subject: &Subject) -> io::Result<Self> {
        Self::open_with(shared, subject, Patience::Minutes)
    }

    pub(super) fn open_with(shared: &Shared, subject: &Subject, patience: Patience) -> io::Result<Self> {
        let whole = shared.parts.consensus.view();
        let plan = whole.backup_plan().ok_or_else(|| io::Error::other("backups are not enabled"))?.clone();
        let (Secrets { access, passphrase, key }, path) =
            (unseal(shared, &plan)?, view::repository(&whole, subject));
        let key = if *subject == Subject::Installation { key } else { key.derive(&path) };
        let root = Store::new(&plan.url, &access, patience)?;
        Ok(Self { store: root.below(&path), plan, key, root, passphrase, history: whole.backup_history() })
    }

    /// Makes the repository ready for a backup, and returns the tree of the backup `latest` if it still exists.
    pub(super) async fn prepare(
        &self,
        shared: &Shared,
        chunking: Chunking,
        latest: Option<String>,
    ) -> io::Result<Option<String>> {
        witness::check(shared, self).await?;
        let (key, passphrase) = (self.key.clone(), self.passphrase.clone());
        let prepared = self.store.blocking(move |server| {
            let repository = Repository::create(server, &key, &passphrase, chunking)?;
            Ok(latest.and_then(|id| repository.tree_of(&id)))
        });
        prepared.await
    }

    /// Deletes what a failed backup has uploaded and no later one can reuse. Otherwise a volume that does not fit would
    /// keep the store full for all others, because only a successful backup is followed by a prune.
    pub(super) async fn discard_unfinished(&self) {
        let packs = self.store.take_unindexed();
        if !packs.is_empty()
            && let Err(error) = self.with(|repository| repository.discard(packs)).await
        {
            tracing::info!(%error, "the data of a failed backup stays until the next prune");
        }
    }

    /// Makes stored data a backup that descends from the backup `parent`.
    pub(super) async fn record(
        &self,
        shared: &Shared,
        point: Point,
        parent: Option<String>,
    ) -> io::Result<Point> {
        let owner = Box::pin(witness::enter(shared, self, Timestamp::from_unix_ms(point.at_ms))).await?;
        let point = Point { owner: Some(owner), parent: parent.unwrap_or_default(), ..point };
        self.with(|repository| repository.record(point)).await
    }

    /// Backups that were recorded after the vault was opened do not count.
    pub(super) fn has_in_history(&self, point: &Point) -> bool {
        self.history.has(point.owner, Timestamp::from_unix_ms(point.at_ms))
    }

    /// Returns all backups, also those that are not part of this installation's history.
    pub(super) async fn points(&self) -> io::Result<Vec<Point>> {
        let key = self.key.clone();
        self.store
            .blocking(move |server| Repository::open(server, &key)?.map_or(Ok(Vec::new()), |it| it.points()))
            .await
    }

    pub(super) async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(Repository) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (key, missing) = (self.key.clone(), || io::Error::other("the store has no repository for it"));
        self.store.blocking(move |server| work(Repository::open(server, &key)?.ok_or_else(missing)?)).await
    }
}

/// Returns the CA that the operator gave for the store, while backups are enabled.
pub(crate) fn authority(shared: &Shared, whole: &Installation) -> Option<String> {
    unseal(shared, whole.backup_plan().filter(|plan| plan.enabled_at.is_some())?).ok()?.access.ca
}

pub(super) fn unseal(shared: &Shared, plan: &Plan) -> io::Result<Secrets> {
    let text = shared.authenticator.sealing_key().unseal_stored(SEAL_CONTEXT, &plan.sealed);
    let secrets = text.and_then(|text| serde_json::from_str(&text).ok());
    secrets.ok_or_else(|| {
        io::Error::other("its passphrase cannot be decrypted; run `berth backup enable` again")
    })
}
