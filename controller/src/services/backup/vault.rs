//! The repository of one subject, with the secrets that open it.

use std::io;

use berth_backup::protocol::Request;
use berth_backup::repository::{Chunking, Key, Point, Repository};
use berth_proto::backup::v1 as pb;
use berth_state::backup::view;
use berth_state::state::Installation;
use berth_types::backup::{Plan, SEAL_CONTEXT, Subject};
use berth_types::core::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::api::handlers::Shared;
use crate::store::backups::{Access, Patience, Store};

/// The file that names the one installation that may write to the store.
const OWNER: &str = "owner";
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
    cluster_id: String,
}

/// Checks the store and the passphrase, claims the store, and returns the plan with its secrets.
pub(super) async fn set_up(
    shared: &Shared,
    whole: &Installation,
    plan: Plan,
    request: &pb::EnableBackupsRequest,
) -> io::Result<Plan> {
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
    match owner(&root).await? {
        Some(owner) if !owner.starts_with(whole.cluster_id()) => {
            return Err(io::Error::other(
                "it holds the backups of another installation; choose another URL, or run `berth install --restore`",
            ));
        }
        Some(owner) if owner != owner_text(whole.cluster_id(), plan.owner) && !request.take_over => {
            return Err(io::Error::other(
                "another copy of this installation owns it; choose another URL, or add `--take-over`, after which the \
                 backups of that copy fail",
            ));
        }
        _ => {}
    }
    let secret = passphrase.clone();
    let store = root.below(&view::repository(whole, &Subject::Installation));
    let key = store.blocking(move |server| match Key::unlock(server, &secret)? {
        Some(key) => Ok(key),
        None if PASSPHRASE_LENGTH.contains(&secret.chars().count()) => Key::generate(server, &secret),
        None => Err(io::Error::other("a new passphrase must have 12 to 1,024 characters")),
    });
    let secrets = serde_json::to_string(&Secrets { access, passphrase, key: key.await? })?;
    claim(&root, whole.cluster_id(), &plan).await?;
    Ok(Plan {
        sealed: shared.authenticator.sealing_key().seal(SEAL_CONTEXT, &secrets, &shared.parts.entropy),
        ..plan
    })
}

pub(super) async fn claim(root: &Store, cluster_id: &str, plan: &Plan) -> io::Result<()> {
    root.call(Request::Write(OWNER.to_owned()), vec![owner_text(cluster_id, plan.owner).into()])
        .await
        .map(drop)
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
        Ok(Self {
            store: root.below(&path),
            plan,
            key,
            root,
            passphrase,
            cluster_id: whole.cluster_id().to_owned(),
        })
    }

    /// Fails unless this installation may write to the store.
    pub(super) async fn check_owner(&self) -> io::Result<()> {
        let url = &self.plan.url;
        Err(io::Error::other(match owner(&self.root).await? {
            Some(owner) if owner == owner_text(&self.cluster_id, self.plan.owner) => return Ok(()),
            Some(_) => format!(
                "a restored copy of this installation has taken over {url}; `berth backup enable --take-over` takes it back"
            ),
            None => format!(
                "{url} has no file `{OWNER}`: it was emptied, or is not mounted on every controller's host"
            ),
        }))
    }

    /// Makes the repository ready for a backup, and returns the tree of the backup `latest` if it still exists.
    pub(super) async fn prepare(
        &self,
        chunking: Chunking,
        latest: Option<String>,
    ) -> io::Result<Option<String>> {
        self.check_owner().await?;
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
    pub(super) async fn record(&self, point: Point, parent: Option<String>) -> io::Result<Point> {
        self.check_owner().await?;
        let point = Point { owner: Some(self.plan.owner), parent: parent.unwrap_or_default(), ..point };
        self.with(|repository| repository.record(point)).await
    }

    pub(super) fn has_in_history(&self, point: &Point) -> bool {
        self.plan.has_in_history(point.owner, Timestamp::from_unix_ms(point.at_ms))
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

pub(super) async fn owner(root: &Store) -> io::Result<Option<String>> {
    let found = root.call(Request::Read(OWNER.to_owned(), None), Vec::new()).await?;
    Ok(found.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

/// Returns whether `owner`, which the store's file has, names the installation that wrote a backup.
pub(super) fn is_written_by(point: &Point, owner: &str) -> bool {
    point.owner.is_some_and(|number| owner.ends_with(&owner_text("", number)))
}

fn owner_text(cluster_id: &str, owner: u64) -> String {
    format!("{cluster_id} {owner:016x}\n")
}
