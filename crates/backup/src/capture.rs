//! Saves a volume as it was at one instant, while its writers are paused only briefly.
//!
//! 1. The first pass saves the files while they change, and remembers a hash of each block.
//! 2. With the writers paused, the files are listed, and the blocks that differ go into the spool.
//! 3. The second pass saves that listing. It takes each block from the spool, from the file if it still has the same
//!    hash, or else from the first pass.

use std::collections::HashMap;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{MasterKey, Node};
use rustic_core::{Id, TreeId};

use crate::archive::{self, Indexed, Open, Reader};
use crate::backend::OrIo as _;
use crate::blocks::{self, BLOCK_BYTES, Cutoff, Seen, hash};
use crate::entry::{self, Entry, FileId, file_id};
use crate::protocol::{Method, Request, Server, Summary};
use crate::spool::Spool;

/// The writers are paused only if a trial comparison took less than this. The agent ends a pause after 30 seconds.
const LONGEST_COMPARISON: Duration = Duration::from_secs(15);
const TRIALS: usize = 3;

/// Where the content of a file can be found.
#[derive(Default)]
struct Known {
    seen: Seen,
    /// The file's path in the first pass, and its change marker there.
    first: Option<(PathBuf, Timestamp)>,
    /// The blocks that differ from the first pass, with their offsets in the spool. `None` is a block of zeros.
    spooled: HashMap<usize, Option<u64>>,
    /// The offset of the whole file in the spool.
    cloned: Option<u64>,
    was_compared: bool,
}

type Files = HashMap<FileId, Known>;

/// The volume at the instant of the pause.
struct Frozen {
    files: Files,
    spool: Spool,
    repository: Indexed,
    first_tree: TreeId,
}

pub(crate) fn run(
    root: &Path,
    server: &Arc<dyn Server>,
    key: &MasterKey,
    parent: Option<&str>,
) -> io::Result<Summary> {
    let mut spool = Spool::new(root)?;
    let (first, mut files) = first_pass(root, &archive::open(server, key)?, parent)?;
    catch_up(root, &mut files, &mut spool)?;
    server.call(Request::Pause, Vec::new())?;
    let entries = freeze(root, &mut files, &mut spool)?;
    server.call(Request::Resume, Vec::new())?;

    let method = if spool.has_reflinks { Method::Reflink } else { Method::Pause };
    let (repository, first_tree) = (archive::open(server, key)?, archive::tree_id(&first.tree)?);
    let frozen = Arc::new(Frozen { files, spool, repository, first_tree });
    let (shared, salt) = (Arc::clone(&frozen), Id::random().to_hex());
    let items = entries.into_iter().map(move |entry| Ok(Frozen::item(&shared, entry, &salt)));
    let pass = archive::save(&frozen.repository, Some(&first.tree), Box::new(items))?;
    let added_bytes = first.added_bytes + pass.summary.added_bytes;
    pass.error
        .map_or(Ok(Summary { method, added_bytes, ..pass.summary }), |error| Err(io::Error::other(error)))
}

/// Ignores the files that it cannot read. The later steps read them in full, and report errors.
fn first_pass(root: &Path, repository: &Indexed, parent: Option<&str>) -> io::Result<(Summary, Files)> {
    let (cutoff, files) = (Cutoff::take(root)?, Arc::new(Mutex::new(Files::new())));
    // A power cut can undo a timestamp and keep the data, so timestamps count only within one boot.
    let (boot, random) = (fs::read_to_string("/proc/sys/kernel/random/boot_id")?, Id::random().to_hex());
    let shared = Arc::clone(&files);
    let items = entry::walk(root).flatten().map(move |entry| {
        let (mut node, mut record) = (entry.node.clone(), None);
        if node.is_file() {
            let stamp = cutoff.stamp(&node);
            let marker = marker(&node, if stamp.is_some() { &boot } else { &random });
            node.meta.ctime = Some(marker);
            // Of several hard links, only the first is recorded.
            shared.lock().entry(file_id(&node)).or_insert_with(|| {
                record = Some(Arc::clone(&shared));
                let seen = Seen { stamp, hashes: Vec::new() };
                Known { seen, first: Some((entry.path.clone(), marker)), ..Known::default() }
            });
        }
        Ok((entry.path.clone(), node, Box::new(move || read_live(&entry, record)) as Open))
    });
    let pass = archive::save(repository, parent, Box::new(items))?;
    Ok((pass.summary, std::mem::take(&mut *files.lock())))
}

/// Reads a file and hashes its blocks. Its record is blank until the last block is read.
fn read_live(entry: &Entry, files: Option<Arc<Mutex<Files>>>) -> io::Result<Reader> {
    let (id, size) = (file_id(&entry.node), entry.node.meta.size);
    let known = files.as_ref().and_then(|files| files.lock().insert(id, Known::default()));
    let (file, mut known) = (entry.open()?, known.unwrap_or_default());
    Ok(BlockReader::boxed(size, move |index, buffer| {
        blocks::read(&file, index, size, buffer)?;
        known.seen.hashes.push(hash(buffer));
        if let Some(files) = files.as_ref().filter(|_| index + 1 == blocks::count(size)) {
            files.lock().insert(id, std::mem::take(&mut known));
        }
        Ok(())
    }))
}

/// Does the work of the pause in advance, so that little is left, and the rest is in the page cache.
#[expect(clippy::disallowed_methods, reason = "it measures real disk reads, in a process without tokio")]
fn catch_up(root: &Path, files: &mut Files, spool: &mut Spool) -> io::Result<()> {
    let mut took = Duration::ZERO;
    for _ in 0..TRIALS {
        let (cutoff, started) = (Cutoff::take(root)?, Instant::now());
        for entry in entry::walk(root).flatten().filter(|entry| entry.node.is_file()) {
            let known = files.entry(file_id(&entry.node)).or_default();
            if !spool.has_reflinks && !known.seen.is_current(&entry.node) {
                match known.compare(&entry, spool) {
                    Ok(()) => known.seen.stamp = cutoff.stamp(&entry.node),
                    Err(error) if error.kind() == io::ErrorKind::StorageFull => return Err(error),
                    Err(_) => {}
                }
            }
        }
        took = started.elapsed();
        if took < LONGEST_COMPARISON {
            return Ok(());
        }
    }
    Err(io::Error::other(format!(
        "a consistent backup would pause the volume's tasks for about {} s; put the volume on XFS or btrfs, or give \
         its service a dump command",
        took.as_secs()
    )))
}

fn freeze(root: &Path, files: &mut Files, spool: &mut Spool) -> io::Result<Vec<Entry>> {
    let entries = entry::walk(root).collect::<io::Result<Vec<_>>>()?;
    for entry in entries.iter().filter(|entry| entry.node.is_file()) {
        let known = files.entry(file_id(&entry.node)).or_default();
        if known.seen.is_current(&entry.node) {
            continue;
        }
        // Cloning a file first writes its dirty pages to the disk, which takes longer than comparing a small one.
        if spool.has_reflinks && entry.node.meta.size > 4 * BLOCK_BYTES {
            known.cloned = entry.open().and_then(|file| spool.clone_file(&file, entry.node.meta.size)).ok();
        }
        if known.cloned.is_none() {
            known.compare(entry, spool).map_err(|error| entry::at(&entry.path, &error))?;
        }
    }
    Ok(entries)
}

/// Returns the change time to store for a file. rustic reuses a parent's content if that time is equal, and no restore
/// can set it. So its fraction of a second is replaced by a hash of everything else that must be equal.
fn marker(node: &Node, salt: &str) -> Timestamp {
    let changed = node.meta.ctime.unwrap_or_default();
    let fraction = hash(format!("{salt}{changed}{:?}", file_id(node)).as_bytes()) % 1_000_000_000;
    Timestamp::new(changed.as_second(), fraction as i32).unwrap_or_else(|_| Timestamp::now())
}

// === impl Known ===

impl Known {
    fn compare(&mut self, entry: &Entry, spool: &mut Spool) -> io::Result<()> {
        self.was_compared = true;
        self.seen.update(&entry.open()?, entry.node.meta.size, &mut |index, block| {
            let offset = if blocks::is_zero(block) { None } else { Some(spool.append(block)?) };
            self.spooled.insert(index, offset);
            Ok(())
        })
    }
}

// === impl Frozen ===

impl Frozen {
    fn item(this: &Arc<Self>, entry: Entry, salt: &str) -> (PathBuf, Node, Open) {
        let (this, mut node) = (Arc::clone(this), entry.node.clone());
        if let Some(known) = this.files.get(&file_id(&node)).filter(|_| node.is_file()) {
            let is_untouched = known.spooled.is_empty() && known.cloned.is_none();
            // Another hard link was read at another time, and may have had other content then.
            let is_same = |path: &PathBuf| is_untouched && (*path == entry.path || !known.was_compared);
            let first = known.first.as_ref().filter(|(path, _)| is_same(path));
            node.meta.ctime = Some(first.map_or_else(|| marker(&node, salt), |(_, marker)| *marker));
        }
        (entry.path.clone(), node, Box::new(move || Ok(this.reader(&entry))))
    }

    fn reader(self: Arc<Self>, entry: &Entry) -> Reader {
        let (id, size, live, mut saved) =
            (file_id(&entry.node), entry.node.meta.size, entry.open().ok(), None);
        BlockReader::boxed(size, move |index, buffer| {
            let lost = || io::Error::other("a block was not captured");
            let (known, offset) = (self.files.get(&id).ok_or_else(lost)?, index as u64 * BLOCK_BYTES);
            buffer.resize(blocks::length(index, size), 0);
            match known
                .cloned
                .map(|start| Some(start + offset))
                .or_else(|| known.spooled.get(&index).copied())
            {
                Some(Some(at)) => return self.spool.file.read_exact_at(buffer, at),
                Some(None) => {
                    buffer.fill(0);
                    return Ok(());
                }
                None => {}
            }
            let expected = known.seen.hashes.get(index);
            if let (Some(file), Some(expected)) = (&live, expected)
                && blocks::read(file, index, size, buffer).is_ok()
                && hash(buffer) == *expected
            {
                return Ok(());
            }
            let file = match &mut saved {
                Some(file) => file,
                None => {
                    let (path, _) = known.first.as_ref().ok_or_else(lost)?;
                    let node = self.repository.node_from_path(self.first_tree, path).or_io()?;
                    saved.insert(self.repository.open_file(&node).or_io()?)
                }
            };
            let block = self.repository.read_file_at(file, offset as usize, buffer.len()).or_io()?;
            if block.len() != buffer.len() || expected.is_some_and(|expected| hash(&block) != *expected) {
                return Err(lost());
            }
            buffer.copy_from_slice(&block);
            Ok(())
        })
    }
}

/// Reads the blocks that `fill` produces.
struct BlockReader<F> {
    fill: F,
    remaining: std::ops::Range<usize>,
    block: io::Cursor<Vec<u8>>,
}

impl<F: FnMut(usize, &mut Vec<u8>) -> io::Result<()> + Send + 'static> BlockReader<F> {
    fn boxed(size: u64, fill: F) -> Reader {
        Box::new(Self { fill, remaining: 0..blocks::count(size), block: io::Cursor::default() })
    }
}

impl<F: FnMut(usize, &mut Vec<u8>) -> io::Result<()>> Read for BlockReader<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.block.position() == self.block.get_ref().len() as u64 {
            let Some(index) = self.remaining.next() else { return Ok(0) };
            (self.fill)(index, self.block.get_mut())?;
            self.block.set_position(0);
        }
        self.block.read(buffer)
    }
}
