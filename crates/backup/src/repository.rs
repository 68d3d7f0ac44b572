//! What controllers do with a repository: create it, record and list backups, and store their own files in it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ring::hmac;
use rustic_core::jiff::Timestamp;
use rustic_core::jiff::tz::TimeZone;
use rustic_core::repofile::{Chunker, KeyId, MasterKey, Metadata, Node, NodeType, SnapshotFile, SnapshotId};
use rustic_core::{
    ConfigOptions, Credentials, FileType, KeyOptions, OpenStatus, ReadBackend as _, WriteBackend as _,
};
use serde::{Deserialize, Serialize};

pub use crate::archive::{Open, Reader};
use crate::backend::{Backend, OrIo as _};
pub use crate::download::{Content, is_damage};
use crate::protocol::{CONCURRENT_READS, Method, Server, Summary};
use crate::{archive, download};

mod maintenance;

pub use maintenance::{Retention, expired};

/// The size of a pack. It does not grow with the repository, because several packs are in memory at a time.
const PACK_SIZE: &str = "8MiB";

/// The key that encrypts a repository.
#[derive(Clone, Serialize, Deserialize)]
pub struct Key(pub(crate) MasterKey);

/// How files are cut into the pieces that are stored once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chunking {
    /// Every MiB. This is fast, and suits files that are changed in place or appended to.
    Fixed,
    /// By content, for data that shifts, such as dumps.
    Content,
}

/// One backup. It is stored as JSON in the description of a restic snapshot, so fields can be added but not renamed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Point {
    /// The ID of the snapshot.
    #[serde(skip)]
    pub id: String,
    pub at_ms: i64,
    pub summary: Summary,
    pub pause_ms: u64,
    /// The volumes that were saved at the same instant.
    pub together: Vec<String>,
    /// Why a file is missing. Empty if the backup is complete.
    pub lacks: String,
    /// The number of the installation that wrote it. Backups of version 0.4 have none.
    pub owner: Option<u64>,
    /// The ID of the backup that the data descends from. Empty for the first one.
    pub parent: String,
}

/// A file that a controller saves.
pub struct Item {
    pub path: PathBuf,
    pub size: u64,
    /// Whether the path always has the same content, so that it is read only for the first backup.
    pub is_immutable: bool,
    pub open: Open,
}

pub struct Repository {
    server: Arc<dyn Server>,
    inner: rustic_core::Repository<OpenStatus>,
}

// === impl Key ===

impl Key {
    /// Creates a repository with a random key. Its `config` is written last, so an interrupted attempt can be repeated.
    pub fn generate(server: &Arc<dyn Server>, passphrase: &str) -> io::Result<Self> {
        let backend = Backend::new(server);
        if !backend.list(FileType::Pack).or_io()?.is_empty() {
            return Err(io::Error::other("the repository has data, but its file `config` is missing"));
        }
        // The key of an interrupted attempt would be found first, and decrypt nothing.
        let leftovers = backend.list(FileType::Key).or_io()?;
        leftovers.iter().try_for_each(|id| backend.remove(FileType::Key, id, false)).or_io()?;
        Ok(Self(initialise(server, &Credentials::Password(passphrase.to_owned()), Chunking::Content)?.key()))
    }

    /// Returns the key of a repository, or `None` if there is no repository.
    pub fn unlock(server: &Arc<dyn Server>, passphrase: &str) -> io::Result<Option<Self>> {
        let closed = Backend::new(server).into_repository()?;
        if closed.config_id().or_io()?.is_none() {
            return Ok(None);
        }
        Ok(Some(Self(closed.open(&Credentials::Password(passphrase.to_owned())).or_io()?.key())))
    }

    /// Derives the key of the repository at `path`. It reveals nothing about this key, or about those of other paths.
    #[must_use]
    pub fn derive(&self, path: &str) -> Self {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, &self.0.encrypt), path.as_bytes());
        let (bytes, mut key) = (tag.as_ref(), self.0.clone());
        (key.encrypt, key.mac.k, key.mac.r) =
            (bytes[..32].to_vec(), bytes[32..48].to_vec(), bytes[48..].to_vec());
        Self(key)
    }
}

// === impl Point ===

impl Point {
    /// Whether the volume was a socket or a device, such as Docker's socket, so that there is nothing to restore.
    pub fn has_no_entries(&self) -> bool {
        self.summary.tree == crate::protocol::sha256(b"{\"nodes\":[]}\n")
    }
}

// === impl Repository ===

impl Repository {
    /// Returns `None` if there is no repository.
    pub fn open(server: &Arc<dyn Server>, key: &Key) -> io::Result<Option<Self>> {
        if Backend::new(server).into_repository()?.config_id().or_io()?.is_none() {
            return Ok(None);
        }
        Ok(Some(Self { server: Arc::clone(server), inner: Backend::new(server).open(&key.0)? }))
    }

    /// Opens the repository, and first creates what is missing of it. The passphrase opens it too.
    pub fn create(
        server: &Arc<dyn Server>,
        key: &Key,
        passphrase: &str,
        chunking: Chunking,
    ) -> io::Result<Self> {
        let inner = match Self::open(server, key)? {
            Some(found) => found.inner,
            None => initialise(server, &Credentials::Masterkey(key.0.clone()), chunking)?,
        };
        let repository = Self { server: Arc::clone(server), inner };
        if repository.inner.list::<KeyId>().or_io()?.next().is_none() {
            repository.add_passphrase(passphrase)?;
        }
        Ok(repository)
    }

    /// Lets a passphrase open the repository. Returns the paths of the key files that were there before. Deleting only those
    /// leaves a key file even if two callers do it at once.
    pub fn add_passphrase(&self, passphrase: &str) -> io::Result<Vec<String>> {
        // Deriving a key from a passphrase takes 128 MiB, and the first backups of all volumes start together.
        static ONE_AT_A_TIME: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
        let (_turn, files) = (ONE_AT_A_TIME.lock(), Backend::new(&self.server));
        let earlier = files.list(FileType::Key).or_io()?;
        let id = self.inner.add_key(passphrase, &KeyOptions::default()).or_io()?;
        if crate::protocol::sha256(&files.read_full(FileType::Key, &id).or_io()?) != id.to_hex().as_str() {
            files.remove(FileType::Key, &id, false).or_io()?;
            return Err(io::Error::other("the store has damaged the new key file"));
        }
        Ok(earlier.iter().map(|id| crate::backend::path(FileType::Key, id)).collect())
    }

    /// Returns the backups, oldest first. Snapshots that are unreadable, or that Berth did not write, are left out.
    pub fn points(&self) -> io::Result<Vec<Point>> {
        let snapshots = self.inner.stream_files::<SnapshotFile>().or_io()?.flatten();
        let mut points: Vec<Point> = snapshots
            .filter_map(|(id, snapshot)| {
                Some(Point {
                    id: id.to_hex().to_string(),
                    ..serde_json::from_str(&snapshot.description?).ok()?
                })
            })
            .collect();
        points.sort_by_key(|point| point.at_ms);
        Ok(points)
    }

    /// Returns the tree of the backup with this ID, if it can be read.
    pub fn tree_of(&self, id: &str) -> Option<String> {
        Some(self.inner.get_file::<SnapshotFile>(&id.parse().ok()?).ok()?.tree.to_hex().to_string())
    }

    /// Makes stored data a backup, and returns it with its ID.
    pub fn record(&self, point: Point) -> io::Result<Point> {
        let mut snapshot = snapshot(&point)?;
        (snapshot.tree, snapshot.hostname) = (archive::tree_id(&point.summary.tree)?, "berth".to_owned());
        snapshot.paths.add("/".to_owned());
        snapshot.tags.add(point.summary.method.as_str().to_owned());
        snapshot.description = Some(serde_json::to_string(&point)?);
        // rustic does not return the ID of the file that it writes.
        let before: Vec<SnapshotId> = self.inner.list().or_io()?.collect();
        self.inner.save_snapshots(vec![snapshot]).or_io()?;
        let id = self.inner.list::<SnapshotId>().or_io()?.find(|id| !before.contains(id));
        let id =
            id.ok_or_else(|| io::Error::other("the store does not list the snapshot that was written"))?;
        Ok(Point { id: id.to_hex().to_string(), ..point })
    }

    /// Stores files, which must be sorted by path. The returned backup has no time yet, and is not recorded.
    pub fn save(
        &self,
        parent: Option<&str>,
        items: Box<dyn Iterator<Item = io::Result<Item>> + Send>,
    ) -> io::Result<Point> {
        let now = Timestamp::now();
        let items = items.map(move |item| {
            let Item { path, size, is_immutable, open } = item?;
            let mtime = Some(if is_immutable { Timestamp::UNIX_EPOCH } else { now });
            let meta = Metadata { mode: Some(0o600), size, mtime, ..Metadata::default() };
            let node = Node::new_node(path.file_name().unwrap_or_default(), NodeType::File, meta);
            Ok((path, node, open))
        });
        let pass = archive::save(&self.indexed()?, parent, Box::new(items))?;
        let summary = Summary { method: Method::Revision, ..pass.summary };
        Ok(Point { summary, lacks: pass.error.unwrap_or_default(), ..Point::default() })
    }

    /// Calls `each` for every regular file of a backup.
    pub fn read(
        &self,
        point: &Point,
        each: &mut dyn FnMut(&Path, Content<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        download::read(
            &self.server,
            &self.inner.key(),
            &point.summary.tree,
            CONCURRENT_READS,
            &mut |path, node, content| {
                if node.is_file() { each(path, content) } else { Ok(()) }
            },
        )
    }

    fn indexed(&self) -> io::Result<archive::Indexed> {
        archive::open(&self.server, &self.inner.key())
    }
}

fn initialise(
    server: &Arc<dyn Server>,
    credentials: &Credentials,
    chunking: Chunking,
) -> io::Result<rustic_core::Repository<OpenStatus>> {
    let mut options = ConfigOptions::default();
    options.set_chunker = (chunking == Chunking::Fixed).then_some(Chunker::FixedSize);
    (options.set_datapack_size, options.set_datapack_growfactor) = (PACK_SIZE.parse().ok(), Some(0));
    options.set_treepack_growfactor = Some(0);
    Backend::new(server).into_repository()?.init(credentials, &KeyOptions::default(), &options).or_io()
}

/// Returns a snapshot with only the time of a backup.
fn snapshot(point: &Point) -> io::Result<SnapshotFile> {
    let time = Timestamp::from_millisecond(point.at_ms).map_err(io::Error::other)?.to_zoned(TimeZone::UTC);
    Ok(SnapshotFile { time, ..SnapshotFile::default() })
}
