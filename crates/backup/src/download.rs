//! Reads the files of a backup. A store is far away, so the data of the next files is requested ahead, in few and
//! concurrent requests.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::{fmt, thread};

use bytes::Bytes;
use parking_lot::Mutex;
use rustic_core::repofile::{BlobType, MasterKey, Node};
use rustic_core::{BlobId, DataId, Id};

use crate::archive::{self, Indexed};
use crate::backend::{Backend, OrIo as _};
use crate::entry::file_id;
use crate::protocol::{CONCURRENT_READS, Server, sha256};

/// A batch is the data whose requests are planned together. It ends at either limit.
const BATCH_BYTES: u64 = 16 << 20;
const BATCH_STEPS: usize = 8_192;
/// The batches that wait for their turn. With the two that are being planned and written, this bounds the memory.
const BATCHES_AHEAD: usize = 2;
/// The most that one request reads, and the longest run of unwanted bytes in it.
const RANGE_BYTES: u32 = 4 << 20;
const GAP_BYTES: u32 = 256 << 10;

/// Writes the content of a saved file.
pub type Content<'a> = &'a mut dyn FnMut(&mut dyn Write) -> io::Result<()>;
type Blobs = io::Result<Vec<(DataId, Bytes)>>;

/// The error for a backup that cannot be read, as opposed to files that cannot be written.
#[derive(Debug)]
struct Damage(String);

enum Step {
    Entry(Box<(PathBuf, Node)>),
    /// The next part of the content of the last entry.
    Blob(DataId),
}

/// A part of a pack, and the blobs in it that are needed.
struct Range {
    pack: Id,
    offset: u32,
    end: u32,
    blobs: Vec<DataId>,
}

/// The steps of a batch, and a channel that closes once all their blobs have arrived.
type Batch = io::Result<(Vec<Step>, Receiver<Blobs>)>;

/// Divides the entries of a backup into batches, and requests their data.
struct Planner<'a> {
    repository: &'a Indexed,
    requests: Sender<(Range, Sender<Blobs>)>,
    batches: SyncSender<Batch>,
    steps: Vec<Step>,
    /// The blobs of this batch and their lengths, by pack and offset.
    wanted: BTreeMap<(Id, u32), (DataId, u32)>,
    bytes: u64,
}

/// The steps of all batches, in order.
struct Steps {
    batches: Receiver<Batch>,
    current: std::vec::IntoIter<Step>,
    blobs: HashMap<DataId, Bytes>,
}

/// Calls `each` for every entry below a tree, depth first. A file with several hard links has content only at the first.
pub(crate) fn read(
    server: &Arc<dyn Server>,
    key: &MasterKey,
    tree: &str,
    concurrent_reads: usize,
    each: &mut dyn FnMut(&Path, &Node, Content<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let backend = Arc::new(Backend::for_drafts(server));
    let repository = backend.open_shared(key).and_then(|it| it.to_indexed().or_io()).map_err(damage)?;
    let ((requests, queue), (batches, planned)) =
        (mpsc::channel::<(Range, Sender<Blobs>)>(), mpsc::sync_channel(BATCHES_AHEAD));
    let (queue, repository) = (Mutex::new(queue), &repository);
    let planner =
        Planner { repository, requests, batches, steps: Vec::new(), wanted: BTreeMap::new(), bytes: 0 };
    thread::scope(|scope| {
        scope.spawn(move || planner.run(tree));
        // The planner reads the trees, and so needs one of the requests.
        for _ in 1..concurrent_reads.clamp(2, CONCURRENT_READS) {
            scope.spawn(|| {
                let next = || queue.lock().recv();
                while let Ok((range, result)) = next() {
                    // Nobody waits for the result if the restore has failed meanwhile.
                    let _ = result.send(range.read(&backend, repository));
                }
            });
        }
        Steps { batches: planned, current: Vec::new().into_iter(), blobs: HashMap::new() }.visit(each)
    })
}

/// Returns whether an error of [`read`] is about the backup. The store's own failures look the same, so rule them out first.
pub fn is_damage(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Damage>())
}

fn damage(cause: impl fmt::Display) -> io::Error {
    io::Error::other(Damage(cause.to_string()))
}

// === impl Planner ===

impl Planner<'_> {
    fn run(mut self, tree: &str) {
        let (repository, mut linked) = (self.repository, HashSet::new());
        let walked = archive::visit(repository, tree, &mut |path, node| {
            let is_first_link = node.meta.links < 2 || linked.insert(file_id(&node));
            let content = node.content.clone().filter(|_| is_first_link).unwrap_or_default();
            self.add(Step::Entry(Box::new((path, node))))?;
            content.into_iter().try_for_each(|id| self.add(Step::Blob(id)))
        });
        if let Err(error) = walked.and_then(|()| self.end_batch()) {
            let _ = self.batches.send(Err(error));
        }
    }

    fn add(&mut self, step: Step) -> io::Result<()> {
        if let Step::Blob(id) = step {
            let entry = self.repository.get_index_entry(&id);
            let entry = entry.map_err(|_| io::Error::other(format!("the index lacks the data {id}")))?;
            let place = entry.location;
            if self.wanted.insert((*entry.pack, place.offset), (id, place.length)).is_none() {
                self.bytes += u64::from(place.uncompressed_length.map_or(place.length, u32::from));
            }
        }
        self.steps.push(step);
        if self.bytes >= BATCH_BYTES || self.steps.len() >= BATCH_STEPS { self.end_batch() } else { Ok(()) }
    }

    fn end_batch(&mut self) -> io::Result<()> {
        let mut ranges: Vec<Range> = Vec::new();
        for ((pack, offset), (id, length)) in std::mem::take(&mut self.wanted) {
            let end = offset.saturating_add(length);
            let is_near = |last: &&mut Range| {
                last.pack == pack
                    && offset.saturating_sub(last.end) <= GAP_BYTES
                    && end - last.offset <= RANGE_BYTES
            };
            match ranges.last_mut().filter(is_near) {
                Some(last) => {
                    last.end = last.end.max(end);
                    last.blobs.push(id);
                }
                None => ranges.push(Range { pack, offset, end, blobs: vec![id] }),
            }
        }
        let (results, arrived) = mpsc::channel();
        let abandoned = || io::Error::other("the restore has ended");
        for range in ranges {
            self.requests.send((range, results.clone())).map_err(|_| abandoned())?;
        }
        drop(results);
        self.bytes = 0;
        self.batches.send(Ok((std::mem::take(&mut self.steps), arrived))).map_err(|_| abandoned())
    }
}

// === impl Range ===

impl Range {
    /// Downloads, decrypts and checks the blobs.
    fn read(self, backend: &Backend, repository: &Indexed) -> Blobs {
        let decode = |id: &DataId| {
            let blob = repository.get_blob_cached(&BlobId::from(**id), BlobType::Data).or_io()?;
            if sha256(&blob) != id.to_hex().as_str() {
                return Err(io::Error::other(format!("the data {id} does not match its digest")));
            }
            Ok((*id, blob))
        };
        backend.with_range(self.pack, self.offset..self.end, || self.blobs.iter().map(decode).collect())
    }
}

// === impl Steps ===

impl Steps {
    fn visit(mut self, each: &mut dyn FnMut(&Path, &Node, Content<'_>) -> io::Result<()>) -> io::Result<()> {
        while let Some(step) = self.next()? {
            // A blob is left over if `each` did not ask for the content.
            let Step::Entry(entry) = step else { continue };
            let ((path, node), mut cause) = (*entry, None);
            let visited = each(&path, &node, &mut |to| {
                self.copy(&node, to).inspect_err(|error| cause = is_damage(error).then(|| error.to_string()))
            });
            // `each` may have wrapped the error.
            visited.map_err(|error| cause.map_or(error, damage))?;
        }
        Ok(())
    }

    fn copy(&mut self, node: &Node, to: &mut dyn Write) -> io::Result<()> {
        let mut size = 0;
        for _ in node.content.iter().flatten() {
            let blob = match self.next()? {
                Some(Step::Blob(id)) => self.blobs.get(&id),
                _ => None,
            };
            let blob = blob.ok_or_else(|| damage(format!("a part of {} is missing", node.name)))?;
            to.write_all(blob)?;
            size += blob.len() as u64;
        }
        if size == node.meta.size { Ok(()) } else { Err(damage(format!("{} has the wrong size", node.name))) }
    }

    fn next(&mut self) -> io::Result<Option<Step>> {
        loop {
            if let Some(step) = self.current.next() {
                return Ok(Some(step));
            }
            let Ok(batch) = self.batches.recv() else { return Ok(None) };
            let (steps, arrived) = batch.map_err(damage)?;
            self.blobs.clear();
            for blobs in arrived {
                self.blobs.extend(blobs.map_err(damage)?);
            }
            self.current = steps.into_iter();
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Damage {}
