//! The messages between a host's volume tool and the controller that holds the repository's credentials.
//!
//! A frame is two little-endian 32-bit lengths, a JSON head and a binary body. The controller sends a [`Job`]. The tool
//! then sends [`Request`]s, whose responses arrive in order, and a failure ends the connection. The head of a response says
//! whether the file exists.

use std::io::{self, Read, Write};

use bytes::{Buf as _, Bytes, BytesMut};
use parking_lot::{Condvar, Mutex};
use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The largest head. It holds the extended attributes of a file.
const HEAD_BYTES: usize = 1 << 20;
/// The largest body. A pack exceeds its usual 8 MiB only for the listing of a huge directory.
const BODY_BYTES: usize = 128 << 20;
const LENGTHS_BYTES: usize = 8;
/// The most requests of a restore that may await their response.
pub const CONCURRENT_READS: usize = 16;
/// [`CONCURRENT_READS`] of version 0.5, whose jobs do not state the number.
pub(crate) const UNSTATED_CONCURRENT_READS: usize = 8;

/// What a volume tool is to do. The body of its frame is the repository's key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Job {
    /// Saves the volume's files. `parent` is the tree of the previous backup.
    Files { parent: Option<String> },
    /// Saves the output of a dump command.
    Dump,
    Restore {
        tree: String,
        /// Whether the controller serves concurrent reads, and knows [`Request::Staged`] and [`Request::Damaged`].
        /// Version 0.4 does not.
        #[serde(default)]
        is_concurrent: bool,
        /// The controller's [`CONCURRENT_READS`]. It ends a restore that has more requests open.
        concurrent_reads: Option<usize>,
    },
}

/// A request for a file of a repository, or for a step of a backup. Paths are relative to the repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Returns the names and sizes of all files below a directory, as JSON pairs.
    List(String),
    /// Returns a file, or the part with this offset and length. The part may extend past the end.
    Read(String, Option<(u32, u32)>),
    Write(String),
    Remove(String),
    /// Returns once the volume's writers are paused.
    Pause,
    Resume,
    /// Returns the next part of the dump, or nothing at its end.
    Dump,
    Done(Summary),
    /// The backup is unpacked. Returns once the other volumes of the restore are, and may replace their files too.
    Staged,
    /// Says why the backup cannot be restored.
    Damaged(String),
}

/// How a backup was made consistent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Method {
    /// The last changes were copied while the writers were paused.
    #[default]
    Pause,
    /// The changed files were cloned while the writers were paused.
    Reflink,
    Dump,
    /// No writer was running.
    Stopped,
    /// One revision of the replicated state.
    Revision,
}

/// The data that a backup has stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Summary {
    /// The ID of the root tree.
    pub tree: String,
    pub method: Method,
    pub bytes: u64,
    /// By how much the repository grew.
    pub added_bytes: u64,
}

/// Serves [`Request`]s. `None` means that the file does not exist.
///
/// After one failure, every request must fail. Otherwise a file that was briefly unreachable could count as damaged.
pub trait Server: Send + Sync + 'static {
    fn call(&self, request: Request, body: Vec<Bytes>) -> io::Result<Option<Bytes>>;
}

/// The controller at the other end of two streams.
///
/// A write returns before its response, so that the next pack travels while the controller stores this one. If it fails,
/// so does the next request, and a backup ends with a request that is not a write.
pub(crate) struct Remote<R, W>(Mutex<Streams<R, W>>);

struct Streams<R, W> {
    input: R,
    output: W,
    has_unconfirmed_write: bool,
}

/// The controller of a restore. Several threads send their requests without waiting for each other.
pub(crate) struct Pipelined<R, W> {
    /// Each stream with the number of frames that have passed.
    input: Mutex<(R, u64)>,
    output: Mutex<(W, u64)>,
    has_read: Condvar,
}

/// Returns the part of a frame that precedes its body.
pub fn head(head: &impl Serialize, body_bytes: usize) -> io::Result<Vec<u8>> {
    let head = serde_json::to_vec(head)?;
    check_lengths(head.len(), body_bytes)?;
    Ok([&(head.len() as u32).to_le_bytes()[..], &(body_bytes as u32).to_le_bytes(), &head].concat())
}

/// Removes the first frame from `buffer`, if it is complete.
pub fn take<T: DeserializeOwned>(buffer: &mut BytesMut) -> io::Result<Option<(T, Bytes)>> {
    let Some(first) = buffer.first_chunk() else { return Ok(None) };
    let (head, body) = lengths(*first)?;
    if buffer.len() < LENGTHS_BYTES + head + body {
        return Ok(None);
    }
    buffer.advance(LENGTHS_BYTES);
    let head = serde_json::from_slice(&buffer.split_to(head))?;
    Ok(Some((head, buffer.split_to(body).freeze())))
}

pub(crate) fn read<T: DeserializeOwned>(input: &mut impl Read) -> io::Result<(T, Bytes)> {
    let interrupted = |error: io::Error| io::Error::other(format!("the transfer was interrupted: {error}"));
    let mut first = [0; LENGTHS_BYTES];
    input.read_exact(&mut first).map_err(interrupted)?;
    let (head, body) = lengths(first)?;
    let mut rest = vec![0; head + body];
    input.read_exact(&mut rest).map_err(interrupted)?;
    Ok((serde_json::from_slice(&rest[..head])?, Bytes::from(rest).slice(head..)))
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA256, bytes))
}

// === impl Request ===

impl Request {
    /// Returns whether a host may send this request for a file. It may read data, and add data if `may_add`. A file must
    /// be named after its content, so that no write can change what is there. Only controllers write snapshots.
    pub fn is_allowed_for_host(&self, body: &[u8], may_add: bool) -> bool {
        match self {
            Self::List(directory) => directory == "index",
            Self::Read(path, _) => path == "config" || content_id(path).is_some(),
            Self::Write(path) => may_add && content_id(path).is_some_and(|id| id == sha256(body)),
            Self::Remove(_) | Self::Pause | Self::Resume | Self::Dump | Self::Done(_) => false,
            Self::Staged | Self::Damaged(_) => false,
        }
    }
}

// === impl Method ===

impl Method {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Reflink => "reflink",
            Self::Dump => "dump",
            Self::Stopped => "stopped",
            Self::Revision => "revision",
        }
    }
}

// === impl Remote ===

impl<R, W> Remote<R, W> {
    pub(crate) fn new(input: R, output: W) -> Self {
        Self(Mutex::new(Streams { input, output, has_unconfirmed_write: false }))
    }
}

impl<R: Read + Send + 'static, W: Write + Send + 'static> Server for Remote<R, W> {
    fn call(&self, request: Request, body: Vec<Bytes>) -> io::Result<Option<Bytes>> {
        let Streams { input, output, has_unconfirmed_write } = &mut *self.0.lock();
        output.write_all(&head(&request, body.iter().map(Bytes::len).sum())?)?;
        body.iter().try_for_each(|part| output.write_all(part))?;
        output.flush()?;
        let is_write = matches!(request, Request::Write(_));
        if std::mem::replace(has_unconfirmed_write, is_write) {
            read::<bool>(input)?;
        }
        if is_write {
            return Ok(Some(Bytes::new()));
        }
        let (exists, body): (bool, _) = read(input)?;
        Ok(exists.then_some(body))
    }
}

// === impl Pipelined ===

impl<R, W> Pipelined<R, W> {
    pub(crate) fn new(input: R, output: W) -> Self {
        Self { input: Mutex::new((input, 0)), output: Mutex::new((output, 0)), has_read: Condvar::new() }
    }
}

impl<R: Read + Send + 'static, W: Write + Send + 'static> Server for Pipelined<R, W> {
    fn call(&self, request: Request, _: Vec<Bytes>) -> io::Result<Option<Bytes>> {
        let turn = {
            let (output, sent) = &mut *self.output.lock();
            output.write_all(&head(&request, 0)?)?;
            output.flush()?;
            std::mem::replace(sent, *sent + 1)
        };
        let mut input = self.input.lock();
        self.has_read.wait_while(&mut input, |(_, received)| *received != turn);
        let response = read::<bool>(&mut input.0);
        input.1 += 1;
        self.has_read.notify_all();
        response.map(|(exists, body)| exists.then_some(body))
    }
}

/// Returns the ID in the path of a pack or an index file.
fn content_id(path: &str) -> Option<&str> {
    let (directory, id) = path.rsplit_once('/')?;
    let is_id = id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    (is_id && (directory == "index" || directory.strip_prefix("data/") == Some(&id[..2]))).then_some(id)
}

fn lengths(bytes: [u8; LENGTHS_BYTES]) -> io::Result<(usize, usize)> {
    let mut bytes = &bytes[..];
    let (head, body) = (bytes.get_u32_le() as usize, bytes.get_u32_le() as usize);
    check_lengths(head, body).map(|()| (head, body))
}

fn check_lengths(head: usize, body: usize) -> io::Result<()> {
    if head > HEAD_BYTES || body > BODY_BYTES {
        return Err(io::Error::other(format!("a message of {head} and {body} bytes is too large")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_requests_get_their_own_responses() {
        let ((mut requests, output), (input, mut responses)) = (io::pipe().unwrap(), io::pipe().unwrap());
        let server = &Pipelined::new(input, output);
        std::thread::scope(|scope| {
            for name in (0..CONCURRENT_READS).map(|number| number.to_string()) {
                scope.spawn(move || {
                    assert_eq!(server.call(Request::List(name.clone()), Vec::new()).unwrap().unwrap(), name);
                });
            }
            // No response is sent until all requests have arrived.
            let all: Vec<Request> = (0..CONCURRENT_READS).map(|_| read(&mut requests).unwrap().0).collect();
            for request in all {
                let Request::List(name) = request else { panic!("{request:?}") };
                responses.write_all(&[head(&true, name.len()).unwrap(), name.into_bytes()].concat()).unwrap();
            }
        });
    }

    #[test]
    fn the_request_after_a_write_gets_its_own_response_or_the_failure() {
        let after_write = |responses: &[&[u8]]| {
            let frames = responses.iter().flat_map(|body| [head(&true, body.len()).unwrap(), body.to_vec()]);
            let remote = Remote::new(io::Cursor::new(frames.collect::<Vec<_>>().concat()), io::sink());
            remote.call(Request::Write("index/1".to_owned()), Vec::new()).unwrap();
            remote.call(Request::Dump, Vec::new()).ok().flatten()
        };
        assert_eq!(after_write(&[b"", b"rows"]), Some(Bytes::from("rows")));
        assert_eq!(after_write(&[b""]), None);
        assert_eq!(after_write(&[]), None);
    }
}
