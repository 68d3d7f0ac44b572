//! Replaces the passphrase. It only unlocks a repository's key, which the controllers have, so no data is rewritten.
//!
//! The new key file is written before the old ones are deleted, so after an interruption one of the two passphrases works.

use std::io;

use berth_backup::protocol::Request;
use berth_backup::repository::{Key, Repository};
use berth_proto::backup::v1 as pb;
use berth_types::backup::{Command, Plan, SEAL_CONTEXT, Subject};

use super::vault::{self, Secrets, Vault};
use super::{one_line, witness};
use crate::api::handlers::Shared;
use crate::store::backups::{Patience, Store};

/// The directory with the repositories of volumes. As a token, it sorts before all of them.
const VOLUMES: &str = "volumes";
/// The levels of directories from [`VOLUMES`] down to a repository: region, cluster and name.
const DEPTH: usize = 3;
const CHANGED: &str = "its settings were changed meanwhile; set the passphrase again";

/// Serves SetBackupPassphrase. One call changes one repository, because each takes about a second.
pub(super) async fn set(
    shared: &Shared,
    request: &pb::SetBackupPassphraseRequest,
) -> io::Result<pb::SetBackupPassphraseResponse> {
    let vault = Vault::open_with(shared, &Subject::Installation, Patience::Brief)?;
    let (secrets, passphrase) = (vault::unseal(shared, &vault.plan)?, &request.passphrase);
    // A drill or an abandoned copy must not lock the owner out.
    witness::check(shared, &vault).await?;
    if request.next_token.is_empty() {
        let earlier = add(&vault.store, vault.key.clone(), passphrase.clone()).await?;
        let earlier = earlier.ok_or_else(|| io::Error::other("it has no repository for the installation"))?;
        remember(shared, &vault.plan, &Secrets { passphrase: passphrase.clone(), ..secrets }).await?;
        remove(&vault.store, earlier).await?;
        return Ok(pb::SetBackupPassphraseResponse { next_token: VOLUMES.to_owned(), error: String::new() });
    }
    if secrets.passphrase != *passphrase {
        return Err(io::Error::other(CHANGED));
    }
    let Some(path) = next_repository(&vault.root, &request.next_token).await? else {
        return Ok(pb::SetBackupPassphraseResponse::default());
    };
    let store = vault.root.below(&path);
    let result = match add(&store, vault.key.derive(&path), passphrase.clone()).await {
        Ok(earlier) => remove(&store, earlier.unwrap_or_default()).await,
        Err(error) => Err(error),
    };
    // A damaged repository must not keep the old passphrase valid for those after it.
    let error = result.err().map(|error| one_line(&format!("{path}: {error}"))).unwrap_or_default();
    Ok(pb::SetBackupPassphraseResponse { next_token: path, error })
}

/// Returns the earlier key files, or `None` if there is no repository.
async fn add(store: &Store, key: Key, passphrase: String) -> io::Result<Option<Vec<String>>> {
    store
        .blocking(move |server| {
            Repository::open(server, &key)?.map(|it| it.add_passphrase(&passphrase)).transpose()
        })
        .await
}

async fn remove(store: &Store, paths: Vec<String>) -> io::Result<()> {
    for path in paths {
        store.call(Request::Remove(path), Vec::new()).await?;
    }
    Ok(())
}

/// Stores the passphrase for the repositories of future volumes.
async fn remember(shared: &Shared, plan: &Plan, secrets: &Secrets) -> io::Result<()> {
    if shared.parts.consensus.view().backup_plan() != Some(plan) {
        return Err(io::Error::other(CHANGED));
    }
    let text = serde_json::to_string(secrets)?;
    let sealed = shared.authenticator.sealing_key().seal(SEAL_CONTEXT, &text, &shared.parts.entropy);
    let committed = shared.commit(Command::PutPlan(Plan { sealed, ..plan.clone() }).into()).await;
    committed.map(drop).map_err(|error| io::Error::other(error.to_string()))
}

/// Returns the path of the first volume repository after `after`. It asks the store, because the state does not know
/// the volumes that were deleted.
async fn next_repository(root: &Store, after: &str) -> io::Result<Option<String>> {
    let mut open = vec![VOLUMES.to_owned()];
    while let Some(path) = open.pop() {
        let depth = path.matches('/').count();
        let order = path.split('/').cmp(after.split('/').take(depth + 1));
        if depth == DEPTH && order.is_gt() {
            return Ok(Some(path));
        }
        if depth < DEPTH && order.is_ge() {
            let mut below = root.directories(&path).await?;
            below.sort_unstable();
            open.extend(below.into_iter().rev());
        }
    }
    Ok(None)
}
