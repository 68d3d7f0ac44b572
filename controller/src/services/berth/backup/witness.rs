//! Compares the store with the installation's history, so that a copy or a rollback is noticed and writes no backup.
//!
//! A write is committed before the store hears of it, and the store is read before the state. So only another copy of the
//! installation can make the store say something that the state lacks.

use std::io;
use std::sync::Arc;

use berth_backup::protocol::Request;
use berth_state::state::View;
use berth_types::backup::history::{self, History, Split};
use berth_types::backup::register::{CHECK_INTERVAL, Register, Rival, Testimony};
use berth_types::backup::{Command, Subject};
use berth_types::core::time::Timestamp;
use tokio::sync::OwnedSemaphorePermit;

use super::vault::Vault;
use crate::api::handlers::Shared;
use crate::background::{Job, Outcome, Settings, WholeRegion, Worker, without_timeout};
use crate::store::backups::{Patience, Store};

const OWNER: &str = "owner";
const REFUSED: &str = "refused";

/// Checks the store at the start of a leader's term, and then at intervals.
pub(super) struct Witness {
    shared: Arc<Shared>,
}

pub(super) async fn register(root: &Store) -> io::Result<Option<Register>> {
    let found = root.call(Request::Read(OWNER.to_owned(), None), Vec::new()).await?;
    Ok(found.map(|bytes| Register::parse(&String::from_utf8_lossy(&bytes))))
}

pub(super) async fn testimony(root: &Store) -> io::Result<Option<Testimony>> {
    let Some(register) = register(root).await? else { return Ok(None) };
    let note = root.call(Request::Read(REFUSED.to_owned(), None), Vec::new()).await?;
    Ok(Some(Testimony { register, refused: note.and_then(|bytes| serde_json::from_slice(&bytes).ok()) }))
}

pub(super) async fn write(root: &Store, register: &Register) -> io::Result<()> {
    root.call(Request::Write(OWNER.to_owned()), vec![register.to_text().into()]).await.map(drop)
}

/// Fails unless this installation may write to the store.
pub(super) async fn check(shared: &Shared, vault: &Vault) -> io::Result<(Register, History)> {
    let found = register(&vault.root).await?;
    let (whole, own) = current(shared).await?;
    let register = own_register(found, &whole, vault)?;
    if register.admits(&own) {
        return Ok((register, own));
    }
    report(shared, vault, &own, Some(register.refusal())).await?;
    Err(io::Error::other(format!(
        "{} has a history that this installation does not know, so this is a copy or was rolled back; \
         `berth backup enable --take-over` continues with this one, and keeps both",
        vault.plan.url
    )))
}

/// Enters a backup with the data of `at` in the state and in the store. Returns the number with which to record it.
pub(super) async fn enter(shared: &Shared, vault: &Vault, at: Timestamp) -> io::Result<u64> {
    let _turn = turn(shared).await;
    let (register, own) = check(shared, vault).await?;
    if shared.parts.consensus.view().level() < history::LEVEL {
        return Ok(own.owner());
    }
    // A process that was rolled back with its memory gets another number when it takes the store over.
    let owner = shared.backup_writer.get_or_init(|| shared.parts.entropy.u64()) ^ own.claim();
    let until = own.next_write(owner, at.max(shared.now()));
    let whole = shared.commit(Command::Extend { owner, until }.into()).await.map_err(io::Error::other)?;
    let register =
        register.continued(&whole.backup_history(), shared.parts.consensus.address(), shared.now());
    write(&vault.root, &register).await?;
    Ok(owner)
}

// === impl Witness ===

impl Worker for Witness {
    type Key = WholeRegion;

    fn new(job: &Job) -> Self {
        Self { shared: Arc::clone(job.handlers.shared()) }
    }

    fn settings(&self) -> Settings {
        Settings::new("backup-witness", CHECK_INTERVAL)
    }

    fn keys(&self, whole: &View, _: Timestamp) -> Vec<WholeRegion> {
        Vec::from_iter(is_compared(whole).then_some(WholeRegion))
    }

    async fn round(&self, _: WholeRegion, _: Timestamp) -> Outcome {
        match Box::pin(self.consult()).await {
            Ok(()) => Outcome::quiescent("the store was compared"),
            // The backups themselves report a store that cannot be used.
            Err(error) => {
                tracing::debug!(%error, "the backup store was not compared");
                Outcome::quiescent("the store cannot be used")
            }
        }
    }
}

impl Witness {
    async fn consult(&self) -> io::Result<()> {
        let shared = &*self.shared;
        let _turn = turn(shared).await;
        let vault = Vault::open_with(shared, &Subject::Installation, Patience::Brief)?;
        let now = shared.now();
        let Some(testimony) = testimony(&vault.root).await? else { return Ok(()) };
        let (whole, own) = current(shared).await?;
        let register = own_register(Some(testimony.register.clone()), &whole, &vault)?;
        report(shared, &vault, &own, testimony.split(&own, now)).await?;
        let address = shared.parts.consensus.address();
        if !register.admits(&own) {
            // The note warns the other copy, keeps its retention off our backups, and lets a rebuild offer them.
            let note = Rival { history: own, address: address.to_owned(), at: now, is_settled: false };
            vault
                .root
                .call(Request::Write(REFUSED.to_owned()), vec![serde_json::to_vec(&note)?.into()])
                .await?;
        } else if !register.history.continues(&own) {
            // A former leader's write has arrived late, or none has. A rebuild would miss the newest backups.
            write(&vault.root, &register.continued(&own, address, now)).await?;
        }
        Ok(())
    }
}

fn is_compared(whole: &View) -> bool {
    whole.level() >= history::LEVEL && whole.backup_plan().is_some_and(|plan| plan.enabled_at.is_some())
}

/// The writes of one controller take turns, so that the store's file never goes back.
async fn turn(shared: &Shared) -> OwnedSemaphorePermit {
    without_timeout(shared.backup_files.lock(OWNER.to_owned())).await
}

async fn current(shared: &Shared) -> io::Result<(View, History)> {
    let whole = shared.installation().await.map_err(io::Error::other)?;
    let own = whole.backup_history();
    Ok((whole, own))
}

fn own_register(found: Option<Register>, whole: &View, vault: &Vault) -> io::Result<Register> {
    let url = &vault.plan.url;
    match found {
        Some(register) if register.cluster_id == whole.cluster_id() => Ok(register),
        Some(_) => Err(io::Error::other(format!("the file `{OWNER}` in {url} names another installation"))),
        None => Err(io::Error::other(format!(
            "{url} has no file `{OWNER}`: it was emptied, or is not mounted on every controller's host"
        ))),
    }
}

async fn report(shared: &Shared, vault: &Vault, own: &History, split: Option<Split>) -> io::Result<()> {
    let whole = shared.parts.consensus.view();
    if !is_compared(&whole) || whole.backups.split == split {
        return Ok(());
    }
    let command = Command::Compare { url: vault.plan.url.clone(), claim: own.claim(), split };
    shared.commit(command.into()).await.map(drop).map_err(io::Error::other)
}
