//! One pass over files into a repository, and listing them again.
//!
//! rustic logs and skips a file that it cannot read. A pass returns the first such error, so that no incomplete backup
//! looks complete.

use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rustic_core::repofile::{Chunker, MasterKey, Node, NodeType, SnapshotFile, SnapshotId};
use rustic_core::{
    BackupOptions, ConfigOptions, IndexedFullStatus, LsOptions, ReadSource, ReadSourceEntry, ReadSourceOpen,
    Repository, RusticResult, TreeId,
};

use crate::backend::{Backend, OrIo as _, to_rustic};
use crate::protocol::{Method, Server, Summary};

pub(crate) type Indexed = Repository<IndexedFullStatus>;
pub type Reader = Box<dyn Read + Send>;
/// Opens a file's content. It is not called if the parent has the file with the same size and times.
pub type Open = Box<dyn FnOnce() -> io::Result<Reader> + Send>;
/// Entries in depth-first order, sorted by name.
pub(crate) type Items = Box<dyn Iterator<Item = io::Result<(PathBuf, Node, Open)>> + Send>;

pub(crate) struct Pass {
    pub(crate) summary: Summary,
    /// Why the tree lacks a file.
    pub(crate) error: Option<String>,
}

/// Opens a repository for one pass, with the index as it is now.
pub(crate) fn open(server: &Arc<dyn Server>, key: &MasterKey) -> io::Result<Indexed> {
    Backend::for_drafts(server).open(key)?.to_indexed().or_io()
}

/// Like [`open`], for data that shifts. It is cut by content, also in a repository that was created for files.
pub(crate) fn open_for_dump(server: &Arc<dyn Server>, key: &MasterKey) -> io::Result<Indexed> {
    let (mut repository, mut options) = (Backend::for_drafts(server).open(key)?, ConfigOptions::default());
    options.set_chunker = Some(Chunker::Rabin);
    repository.apply_config(&options).or_io()?;
    repository.to_indexed().or_io()
}

/// Stores the items, but no snapshot. `repository` must come from [`open`].
pub(crate) fn save(repository: &Indexed, parent: Option<&str>, items: Items) -> io::Result<Pass> {
    let mut options = BackupOptions::default();
    if let Some(tree) = parent {
        repository
            .save_snapshots(vec![SnapshotFile { tree: tree_id(tree)?, ..SnapshotFile::default() }])
            .or_io()?;
        let drafts = repository.list::<SnapshotId>().or_io()?;
        options.parent_opts.parents = drafts.map(|id| id.to_hex().to_string()).collect();
    }
    let source = Source { items: Mutex::new(Some(items)), error: Arc::default() };
    let saved = repository.archive(&options, &source, SnapshotFile::default(), &["/".into()]).or_io()?;
    let counts = saved.summary.unwrap_or_default();
    let summary = Summary {
        tree: saved.tree.to_hex().to_string(),
        method: Method::default(),
        bytes: counts.total_bytes_processed,
        added_bytes: counts.data_added_packed,
    };
    Ok(Pass { summary, error: source.error.get().cloned() })
}

pub(crate) fn tree_id(text: &str) -> io::Result<TreeId> {
    text.parse().map_err(|_| io::Error::other("the ID of the tree is not valid"))
}

/// Calls `visit` for every entry below a tree, depth first.
pub(crate) fn visit(
    repository: &Indexed,
    tree: &str,
    visit: &mut dyn FnMut(PathBuf, Node) -> io::Result<()>,
) -> io::Result<()> {
    let root = Node { node_type: NodeType::Dir, subtree: Some(tree_id(tree)?), ..Node::default() };
    let mut entries = repository.ls(&root, &LsOptions::default().recursive(true)).or_io()?;
    entries.try_for_each(|entry| entry.or_io().and_then(|(path, node)| visit(path, node)))
}

struct Source {
    items: Mutex<Option<Items>>,
    error: Arc<OnceLock<String>>,
}

/// A file, before or after it is opened, whose errors are recorded.
struct Watched<T> {
    inner: T,
    path: PathBuf,
    error: Arc<OnceLock<String>>,
}

impl ReadSource for Source {
    type Open = Watched<Open>;
    type Iter = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<Self::Open>>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let first = Arc::clone(&self.error);
        Box::new(self.items.lock().take().into_iter().flatten().filter_map(move |item| {
            let (path, node, inner) = item.map_err(|error| first.set(error.to_string())).ok()?;
            let open = Some(Watched { inner, path: path.clone(), error: Arc::clone(&first) });
            Some(Ok(ReadSourceEntry { path, node, open }))
        }))
    }
}

impl ReadSourceOpen for Watched<Open> {
    type Reader = Watched<Reader>;

    fn open(self) -> RusticResult<Self::Reader> {
        let Self { inner, path, error } = self;
        let opened = inner().inspect_err(|cause| drop(error.set(format!("{}: {cause}", path.display()))));
        Ok(Watched { inner: opened.map_err(to_rustic)?, path, error })
    }
}

impl Read for Watched<Reader> {
    /// Fills the buffer, because rustic's chunker shrinks its buffer for good after a short read.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            let read = self.inner.read(&mut buffer[filled..]);
            match read
                .inspect_err(|cause| drop(self.error.set(format!("{}: {cause}", self.path.display()))))?
            {
                0 => break,
                more => filled += more,
            }
        }
        Ok(filled)
    }
}
