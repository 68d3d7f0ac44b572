//! Gives rustic the files of a repository through a [`Server`].

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rustic_core::repofile::MasterKey;
use rustic_core::{
    BytesList, Credentials, ErrorKind, FileType, Id, OpenStatus, ReadBackend, Repository, RepositoryBackends,
    RepositoryOptions, RusticError, RusticResult, WriteBackend,
};

use crate::protocol::{Request, Server};

/// The number of packs of which a part is cached, and the largest part.
const WINDOWS: usize = 4;
const WINDOW_BYTES: u32 = 8 << 20;

pub(crate) struct Backend {
    server: Arc<dyn Server>,
    /// If set, snapshot files stay in memory. rustic writes one for every pass over the files, also if the pass is
    /// inconsistent or has skipped unreadable files.
    drafts: Option<Mutex<BTreeMap<Id, Bytes>>>,
    windows: Mutex<VecDeque<Window>>,
    /// The parts that [`Self::with_range`] has read.
    ranges: Mutex<Vec<Window>>,
}

/// A part of a pack that has been read.
struct Window {
    pack: Id,
    offset: u32,
    bytes: Bytes,
}

/// Converts a result of rustic, whose own error text has many lines.
pub(crate) trait OrIo<T> {
    fn or_io(self) -> io::Result<T>;
}

impl<T> OrIo<T> for RusticResult<T> {
    fn or_io(self) -> io::Result<T> {
        self.map_err(|error| {
            if error.is_incorrect_password() {
                return io::Error::other("the passphrase is wrong");
            }
            io::Error::other(error.display_log().trim_start_matches("Error: ").replace('\n', " "))
        })
    }
}

pub(crate) fn to_rustic(error: io::Error) -> Box<RusticError> {
    RusticError::new(ErrorKind::InputOutput, error.to_string())
}

/// Returns the path of a file in restic's layout.
pub(crate) fn path(kind: FileType, id: &Id) -> String {
    let id = id.to_hex();
    match kind {
        FileType::Config => "config".to_owned(),
        FileType::Pack => format!("data/{}/{}", &id.as_str()[..2], id.as_str()),
        FileType::Index | FileType::Key | FileType::Snapshot => format!("{}/{}", kind.dirname(), id.as_str()),
    }
}

// === impl Backend ===

impl Backend {
    pub(crate) fn new(server: &Arc<dyn Server>) -> Self {
        Self { server: Arc::clone(server), drafts: None, windows: Mutex::default(), ranges: Mutex::default() }
    }

    pub(crate) fn for_drafts(server: &Arc<dyn Server>) -> Self {
        Self { drafts: Some(Mutex::default()), ..Self::new(server) }
    }

    pub(crate) fn into_repository(self) -> io::Result<Repository<()>> {
        Arc::new(self).repository()
    }

    pub(crate) fn open(self, key: &MasterKey) -> io::Result<Repository<OpenStatus>> {
        Arc::new(self).open_shared(key)
    }

    pub(crate) fn open_shared(self: &Arc<Self>, key: &MasterKey) -> io::Result<Repository<OpenStatus>> {
        self.repository()?.open(&Credentials::Masterkey(key.clone())).or_io()
    }

    /// Reads a part of a pack with one request. While `work` runs, rustic gets what lies in that part from memory.
    pub(crate) fn with_range<T>(
        &self,
        pack: Id,
        range: Range<u32>,
        work: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let (offset, length) = (range.start, range.end - range.start);
        let bytes = self.read(&path(FileType::Pack, &pack), Some((offset, length))).or_io()?;
        self.ranges.lock().push(Window { pack, offset, bytes: bytes.clone() });
        let result = work();
        self.ranges.lock().retain(|window| window.bytes.as_ptr() != bytes.as_ptr());
        result
    }

    fn repository(self: &Arc<Self>) -> io::Result<Repository<()>> {
        let options = RepositoryOptions::default().no_cache(true);
        Repository::new(&options, &RepositoryBackends::new(self.clone(), None)).or_io()
    }

    fn drafts(&self, kind: FileType) -> Option<&Mutex<BTreeMap<Id, Bytes>>> {
        self.drafts.as_ref().filter(|_| kind == FileType::Snapshot)
    }

    fn call(&self, request: Request) -> RusticResult<Option<Bytes>> {
        self.server.call(request, Vec::new()).map_err(to_rustic)
    }

    fn read(&self, path: &str, range: Option<(u32, u32)>) -> RusticResult<Bytes> {
        let found = self.call(Request::Read(path.to_owned(), range))?;
        found.ok_or_else(|| to_rustic(io::Error::other(format!("{path} is missing"))))
    }
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        "the backup store".to_owned()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        if let Some(drafts) = self.drafts(kind) {
            return Ok(drafts.lock().iter().map(|(id, bytes)| (*id, bytes.len() as u32)).collect());
        }
        if kind == FileType::Config {
            let found = self.call(Request::Read("config".to_owned(), None))?;
            return Ok(found.iter().map(|bytes| (Id::default(), bytes.len() as u32)).collect());
        }
        let listed = self.call(Request::List(kind.dirname().to_owned()))?.unwrap_or_default();
        let files: Vec<(String, u64)> =
            serde_json::from_slice(&listed).map_err(|error| to_rustic(error.into()))?;
        Ok(files.into_iter().filter_map(|(name, size)| Some((name.parse().ok()?, size as u32))).collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        match self.drafts(kind) {
            Some(drafts) => Ok(drafts.lock().get(id).cloned().unwrap_or_default()),
            None => self.read(&path(kind, id), None),
        }
    }

    /// Reads further ahead the longer a pack is read in order. One request for each directory would take hours.
    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        _: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        if let Some(part) = self.ranges.lock().iter().find_map(|window| window.part(id, offset, length)) {
            return Ok(part);
        }
        let mut wanted = length;
        if let Some(window) = self.windows.lock().iter().find(|it| it.pack == *id && it.offset <= offset) {
            if let Some(part) = window.part(id, offset, length) {
                return Ok(part);
            }
            let held = window.bytes.len();
            if (offset - window.offset) as usize <= 2 * held {
                wanted = (held as u32).saturating_mul(4).min(WINDOW_BYTES).max(length);
            }
        }
        let path = path(kind, id);
        let bytes = self.read(&path, Some((offset, wanted)))?;
        if bytes.len() < length as usize {
            return Err(to_rustic(io::Error::other(format!("{path} is truncated"))));
        }
        let mut windows = self.windows.lock();
        windows.retain(|window| window.pack != *id);
        windows.truncate(WINDOWS - 1);
        windows.push_front(Window { pack: *id, offset, bytes: bytes.clone() });
        Ok(bytes.slice(..length as usize))
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        path(kind, id)
    }
}

impl WriteBackend for Backend {
    fn write_bytes(&self, kind: FileType, id: &Id, _: bool, content: BytesList) -> RusticResult<()> {
        // The configuration is not stored, because the settings of one pass must not become those of the repository.
        if kind == FileType::Config && self.drafts.is_some() {
            return Ok(());
        }
        if let Some(drafts) = self.drafts(kind) {
            drafts.lock().insert(*id, content.slice().concat().into());
            return Ok(());
        }
        self.server.call(Request::Write(path(kind, id)), content.into_vec()).map(drop).map_err(to_rustic)
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        self.call(Request::Remove(path(kind, id))).map(drop)
    }
}

// === impl Window ===

impl Window {
    fn part(&self, pack: &Id, offset: u32, length: u32) -> Option<Bytes> {
        let start = offset.checked_sub(self.offset)? as usize;
        let end = start + length as usize;
        (self.pack == *pack && end <= self.bytes.len()).then(|| self.bytes.slice(start..end))
    }
}
