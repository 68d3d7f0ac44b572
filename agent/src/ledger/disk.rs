//! Stores the agent's task records on disk, in a sled database with one tree for each kind of record.
//!
//! sled's flush alone does not survive a power loss, so every change is flushed and then the `db` file is synced.
//! Changes that arrive during a sync share the next sync.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use berth_process::sled_snapshot;
use berth_proto::agent::v1 as wire;
use berth_proto::rpc::Portable as _;
use parking_lot::Mutex;
use prost::Message as _;

use super::reserve::DiskReserve;
use super::{Error, LogProgress, PulledImage, Store, StoredRecords, repair};
use crate::disk;
use crate::limits::WRITE_TEST_PERIOD;

/// The size of sled's cache. It is small because most of the agent's database is read only once, at startup.
const CACHE_BYTES: u64 = 4 << 20;
/// The database key that stores the generation of the task manifest. It cannot collide with a task id, so it can share
/// a sled tree with the tasks and be updated atomically with them.
const GENERATION: &[u8] = b"\0generation";
const PROOF: &[u8] = b"proof";
const CONTROLLERS: &[u8] = b"controllers";
const QUARANTINED: &[u8] = b"quarantined";
/// The file with a generation that the database has had. sled takes damage for the end of its log, and then opens with
/// older content.
const SYNCED_GENERATION: &str = "generation";
/// The prefix of the keys that hold image ids. The image reference follows it.
const PULLED_ID: &str = "pulled-id/";

/// Stores the agent's task ledger in a directory on disk.
#[derive(Clone)]
pub struct DiskStore {
    inner: Arc<Inner>,
    /// The file that keeps the instance's identity if the ledger is lost.
    pub(super) identity_file: Option<PathBuf>,
}

struct Inner {
    dir: PathBuf,
    reserve: DiskReserve,
    db: sled::Db,
    instance: sled::Tree,
    manifest: sled::Tree,
    reports: sled::Tree,
    images: sled::Tree,
    logs: sled::Tree,
    sync: Mutex<Sync>,
    /// The number of changes written so far. A writer compares this count with `synced` to see whether another thread's
    /// sync has already covered its change.
    written: std::sync::atomic::AtomicU64,
}

struct Sync {
    file: File,
    synced: u64,
}

type Cause = Box<dyn std::error::Error + Send + std::marker::Sync>;

/// The number of attempts to open a database that another process has locked, and the delay between them.
const ATTEMPTS: u32 = 50;
const RETRY_DELAY: Duration = Duration::from_millis(100);

fn open_when_unlocked(dir: &Path) -> sled::Result<sled::Db> {
    let config = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).flush_every_ms(None);
    for _ in 1..ATTEMPTS {
        match config.open() {
            // sled has no dedicated error for a lock that another process holds, so match the message.
            Err(sled::Error::Io(error)) if error.to_string().contains("could not acquire lock") => {
                std::thread::sleep(RETRY_DELAY);
            }
            Err(sled::Error::Corruption { .. }) if sled_snapshot::remove_broken(dir)? => {}
            opened => return opened,
        }
    }
    config.open()
}

// === impl DiskStore ===

impl DiskStore {
    /// Opens the agent's task ledger in `dir` for exclusive use. Waits a few seconds for the lock, because an agent
    /// that was just killed may not have released it yet.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        let open = || -> Result<Inner, Cause> {
            std::fs::create_dir_all(dir)?;
            let reserve = DiskReserve::open(dir);
            let db = open_when_unlocked(dir)?;
            Ok(Inner {
                dir: dir.to_owned(),
                reserve,
                instance: db.open_tree("instance")?,
                manifest: db.open_tree("manifest")?,
                reports: db.open_tree("reports")?,
                images: db.open_tree("images")?,
                logs: db.open_tree("logs")?,
                sync: Mutex::new(Sync { file: File::open(dir.join("db"))?, synced: 0 }),
                written: std::sync::atomic::AtomicU64::new(0),
                db,
            })
        };
        let inner = open().map_err(|source| Error::Open { path: dir.display().to_string(), source })?;
        Ok(Self { inner: Arc::new(inner), identity_file: None })
    }

    /// Gives a new ledger the identity that its predecessor had.
    pub(super) fn restore_proof(&self, proof: &str) -> Result<(), Error> {
        let write = || -> Result<(), Cause> {
            self.inner.instance.insert(PROOF, proof.as_bytes())?;
            self.inner.make_durable()
        };
        write().map_err(|source| Error::Write { what: "the instance identity", source })
    }

    async fn change(
        &self,
        what: &'static str,
        change: impl FnOnce(&Inner) -> Result<(), Cause> + Send + 'static,
    ) -> Result<(), Error> {
        let inner = self.inner.clone();
        let write = move || -> Result<(), Cause> {
            inner.reserve.ensure();
            change(&inner).and_then(|()| inner.make_durable()).inspect_err(|_| inner.await_working_disk())
        };
        let ended = tokio::task::spawn_blocking(write).await;
        ended.map_err(Cause::from).and_then(|result| result).map_err(|source| Error::Write { what, source })
    }
}

#[async_trait]
impl Store for DiskStore {
    fn has_disk_space(&self) -> bool {
        self.inner.reserve.has_space()
    }

    fn load(&self) -> Result<StoredRecords, Error> {
        self.inner.load().map_err(|source| Error::Read { what: "records", source })
    }

    async fn put_proof(&self, proof: &str) -> Result<(), Error> {
        let proof = proof.to_owned();
        let file = self.identity_file.clone();
        self.change("the instance identity", move |inner| {
            if let Some(file) = file {
                repair::write_identity(&file, &proof)?;
            }
            inner.instance.insert(PROOF, proof.as_bytes())?;
            Ok(())
        })
        .await
    }

    async fn put_manifest(
        &self,
        generation: u64,
        changed: Vec<wire::ManifestTask>,
        removed: Vec<String>,
    ) -> Result<(), Error> {
        let write = self.change("a manifest", move |inner| {
            let mut batch = sled::Batch::default();
            removed.iter().for_each(|id| batch.remove(id.as_bytes()));
            changed.iter().for_each(|task| batch.insert(task.task_id.as_bytes(), task.encode_to_vec()));
            batch.insert(GENERATION, &generation.to_be_bytes());
            Ok(inner.manifest.apply_batch(batch)?)
        });
        write.await?;
        // The file may lag behind the database, so it needs no sync, and a failure does no harm.
        let _ = tokio::fs::write(self.inner.dir.join(SYNCED_GENERATION), generation.to_string()).await;
        Ok(())
    }

    async fn put_reports(&self, reports: Vec<Arc<wire::TaskReport>>) -> Result<(), Error> {
        self.change("reports", move |inner| {
            let mut batch = sled::Batch::default();
            reports.iter().for_each(|report| batch.insert(report.task_id.as_bytes(), report.encode_to_vec()));
            Ok(inner.reports.apply_batch(batch)?)
        })
        .await
    }

    async fn remove_reports(&self, task_ids: Vec<String>) -> Result<(), Error> {
        self.change("task removals", move |inner| {
            let mut batch = sled::Batch::default();
            task_ids.iter().for_each(|id| batch.remove(id.as_bytes()));
            Ok(inner.reports.apply_batch(batch)?)
        })
        .await
    }

    async fn put_image(&self, image: PulledImage) -> Result<(), Error> {
        self.change("an image", move |inner| {
            inner.images.insert(image.reference.as_bytes(), serde_json::to_vec(&image)?)?;
            Ok(())
        })
        .await
    }

    async fn remove_image(&self, reference: &str) -> Result<(), Error> {
        let reference = reference.to_owned();
        self.change("an image removal", move |inner| {
            inner.images.remove(reference.as_bytes())?;
            Ok(())
        })
        .await
    }

    async fn put_pulled_id(&self, reference: &str, id: Option<&str>) -> Result<(), Error> {
        let (key, id) = (format!("{PULLED_ID}{reference}"), id.map(str::to_owned));
        self.change("an image id", move |inner| {
            match id {
                Some(id) => inner.instance.insert(key.as_bytes(), id.into_bytes())?,
                None => inner.instance.remove(key.as_bytes())?,
            };
            Ok(())
        })
        .await
    }

    async fn put_quarantined(&self, task_ids: Vec<String>) -> Result<(), Error> {
        self.change("the quarantined tasks", move |inner| {
            inner.instance.insert(QUARANTINED, serde_json::to_vec(&task_ids)?)?;
            Ok(())
        })
        .await
    }

    async fn put_controllers(&self, addresses: Vec<String>) -> Result<(), Error> {
        self.change("the controller addresses", move |inner| {
            inner.instance.insert(CONTROLLERS, serde_json::to_vec(&addresses)?)?;
            Ok(())
        })
        .await
    }

    async fn put_logs(&self, changed: Vec<LogProgress>, gone: Vec<LogProgress>) -> Result<(), Error> {
        self.change("log positions", move |inner| {
            let mut batch = sled::Batch::default();
            gone.iter().for_each(|progress| batch.remove(progress.key().as_bytes()));
            for progress in changed {
                batch.insert(progress.key().as_bytes(), serde_json::to_vec(&progress)?);
            }
            Ok(inner.logs.apply_batch(batch)?)
        })
        .await
    }
}

// === impl Inner ===

impl Inner {
    /// Blocks until the ledger's disk takes writes again. A failed write ends the agent, and the next process could not
    /// open the ledger on a broken disk. So this process stays, and reports the disk meanwhile.
    fn await_working_disk(&self) {
        while disk::test_write(&self.dir, &|_| true).err().and_then(disk::breakage).is_some() {
            std::thread::sleep(WRITE_TEST_PERIOD);
        }
    }

    fn make_durable(&self) -> Result<(), Cause> {
        use std::sync::atomic::Ordering::SeqCst;
        let mine = self.written.fetch_add(1, SeqCst) + 1;
        let mut sync = self.sync.lock();
        if sync.synced >= mine {
            return Ok(());
        }
        let covered = self.written.load(SeqCst);
        self.db.flush()?;
        sync.file.sync_data()?;
        sync.synced = covered;
        Ok(())
    }

    fn load(&self) -> Result<StoredRecords, Cause> {
        let mut stored = StoredRecords::default();
        if let Some(proof) = self.instance.get(PROOF)? {
            stored.proof = String::from_utf8(proof.to_vec())?;
        }
        if let Some(task_ids) = self.instance.get(QUARANTINED)? {
            stored.quarantined = serde_json::from_slice(&task_ids)?;
        }
        if let Some(addresses) = self.instance.get(CONTROLLERS)? {
            stored.controllers = serde_json::from_slice(&addresses)?;
        }
        for record in self.instance.scan_prefix(PULLED_ID) {
            let (key, id) = record?;
            let reference = String::from_utf8(key[PULLED_ID.len()..].to_vec())?;
            stored.pulled_ids.insert(reference, String::from_utf8(id.to_vec())?);
        }
        for record in &self.manifest {
            let (key, value) = record?;
            if *key == *GENERATION {
                stored.generation = u64::from_be_bytes(value.as_ref().try_into()?);
            } else {
                stored.tasks.push(wire::ManifestTask::read(&value)?);
            }
        }
        let synced = std::fs::read_to_string(self.dir.join(SYNCED_GENERATION)).unwrap_or_default();
        if synced.parse().is_ok_and(|synced: u64| stored.generation < synced) {
            return Err(format!("it has lost the manifests up to generation {synced}").into());
        }
        for record in &self.reports {
            stored.reports.push(wire::TaskReport::read(&record?.1)?);
        }
        for record in &self.images {
            stored.images.push(serde_json::from_slice(record?.1.as_ref())?);
        }
        for record in &self.logs {
            stored.logs.push(serde_json::from_slice(record?.1.as_ref())?);
        }
        Ok(stored)
    }
}
