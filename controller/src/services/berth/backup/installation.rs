//! Backs up what the controllers hold. The names and the contents of the files are part of the stored format:
//!
//! * `audit/GROUP-PART`: length-delimited `StoreLogsRequest` messages.
//! * `blobs/XX/DIGEST`: the content of images and S3 objects.
//! * `controller.json`: the keys.
//! * `state.berth-backup`: the replicated state, as `berth backup save` writes it.

use std::io::{self, Cursor, Read};
use std::sync::Arc;

use berth_backup::repository::{Chunking, Item, Point, Reader};
use berth_proto::peer::v1 as peer;
use berth_state::blob::view::referenced;
use berth_types::backup::Subject;
use berth_types::logs::Position;
use bytes::Bytes;
use futures::TryStreamExt as _;
use prost::Message as _;
use tokio::runtime::Handle;

use super::vault::Vault;
use crate::api::handlers::Shared;
use crate::store::audit::{ALLOWED, EVENTS, NOT_ALLOWED};
use crate::store::blobs::{BlobInfo, Blobs, ByteStream, verified};

pub(super) const AUDIT: &str = "audit";
pub(super) const BLOBS: &str = "blobs";
pub(super) const STATE: &str = "state.berth-backup";
/// A file of audit events ends with an event whose key is a multiple of this. The files then stay the same when older
/// events expire, so they are stored only once.
const EVENTS_PER_FILE: u64 = 1_024;
const AUDIT_FILE_BYTES: usize = 16 << 20;

/// Records a backup. One that lacks a lost blob is recorded too, and says so.
pub(super) async fn back_up(shared: &Arc<Shared>, latest: Option<String>) -> io::Result<Point> {
    let vault = Vault::open(shared, &Subject::Installation)?;
    let parent = vault.prepare(shared, Chunking::Content, latest.clone()).await?;
    shared.parts.audit.flush().await;
    let (now, whole) = (shared.now(), shared.installation().await.map_err(io::Error::other)?);
    let state =
        crate::backup::take(Arc::clone(&whole), shared.parts.consensus.generation(), now, None).await?;
    let state = state.content.try_collect::<Vec<Bytes>>().await?.concat();
    let keys = shared.authenticator.keyring().identity().encode();
    let files =
        [file(berth_process::identity::CONTROLLER_FILE.to_owned(), keys), file(STATE.to_owned(), state)];
    let (runtime, store) = (Handle::current(), shared.parts.blobs.clone());
    let audit =
        [EVENTS, ALLOWED, NOT_ALLOWED].map(|group| audit_files(Arc::clone(shared), runtime.clone(), group));
    let saved = vault.with(move |repository| {
        let blobs = referenced(&whole)
            .into_iter()
            .map(move |(digest, size)| blob(&store, &runtime, BlobInfo { digest, size }));
        drop(whole);
        repository
            .save(parent.as_deref(), Box::new(audit.into_iter().flatten().chain(blobs.chain(files).map(Ok))))
    });
    // Reading blobs that the repository already has sends no request for a long time.
    let saved = crate::background::without_timeout(saved).await;
    if saved.is_err() {
        vault.discard_unfinished().await;
    }
    vault.record(shared, Point { at_ms: now.unix_ms(), ..saved? }, latest).await
}

fn file(path: String, content: Vec<u8>) -> Item {
    let size = content.len() as u64;
    Item {
        path: path.into(),
        size,
        is_immutable: false,
        open: Box::new(|| Ok(Box::new(Cursor::new(content)))),
    }
}

fn blob(store: &Blobs, runtime: &Handle, blob: BlobInfo) -> Item {
    let (store, runtime, size) = (store.clone(), runtime.clone(), blob.size);
    let hex = blob.digest.as_str().rsplit(':').next().unwrap_or_default();
    let path = format!("{BLOBS}/{hex:.2}/{}", blob.digest.as_str()).into();
    let open = move || {
        let content = runtime.block_on(store.read(&blob, 0..size)).map_err(io::Error::other)?;
        Ok(Box::new(Blocking {
            runtime,
            content: Box::pin(futures::StreamExt::fuse(verified(content, blob.digest))),
            chunk: Bytes::new(),
        }) as Reader)
    };
    Item { path, size, is_immutable: true, open: Box::new(open) }
}

fn audit_files(
    shared: Arc<Shared>,
    runtime: Handle,
    group_id: u64,
) -> impl Iterator<Item = io::Result<Item>> + Send {
    let mut next = Some(peer::ReadLogEventsRequest { group_id, limit: 1_000, ..Default::default() });
    let pages = std::iter::from_fn(move || {
        let request = next.take()?;
        let page = match runtime.block_on(shared.parts.audit.archive()?.read(request.clone())) {
            Ok(page) => page,
            Err(error) => return Some(vec![Err(io::Error::other(format!("the audit trail: {error}")))]),
        };
        let from = page
            .reached
            .filter(|_| page.is_partial)
            .map(|key| Position::from_message(&key).next().to_message());
        next = from.is_some().then_some(peer::ReadLogEventsRequest { from, ..request });
        Some(page.events.into_iter().map(Ok).collect())
    });
    let (mut events, mut parts) = (pages.flatten(), 0_u32..);
    std::iter::from_fn(move || {
        let mut content = Vec::new();
        for found in events.by_ref() {
            let (stream, event) = match found {
                Ok(found) => (found.stream, found.event.unwrap_or_default()),
                Err(error) => return Some(Err(error)),
            };
            let (at_ms, is_last) = (
                event.ingested_at_ms,
                event.key.is_some_and(|key| key.origin.is_multiple_of(EVENTS_PER_FILE)),
            );
            let request =
                peer::StoreLogsRequest { group_id, stream, at_ms, events: vec![event], ..Default::default() };
            content.extend(request.encode_length_delimited_to_vec());
            if is_last || content.len() >= AUDIT_FILE_BYTES {
                break;
            }
        }
        let part = parts.next().filter(|_| !content.is_empty())?;
        Some(Ok(file(format!("{AUDIT}/{group_id}-{part:08}"), content)))
    })
}

/// Reads a stream on a thread that may block.
struct Blocking {
    runtime: Handle,
    content: ByteStream,
    chunk: Bytes,
}

impl Read for Blocking {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let Some(chunk) = self.runtime.block_on(self.content.try_next())? else { return Ok(0) };
            self.chunk = chunk;
        }
        self.chunk.split_to(self.chunk.len().min(buffer.len())).as_ref().read(buffer)
    }
}
