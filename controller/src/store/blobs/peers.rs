//! Calls to the blob stores of other controllers.
//!
//! Short calls to a controller share one connection. Each transfer has its own connection, because a few slow readers
//! would fill the flow control window of a shared one.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use berth_process::token::Signer;
use berth_proto::blob::v1 as pb;
use berth_proto::blob::v1::blob_peers_client::BlobPeersClient;
use berth_raft::Consensus;
use berth_types::core::digest::Digest;
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::limits::{
    BODY_STALL, CHUNK_BYTES, PEER_TIMEOUT, READ_STALL, STATUS_TIMEOUT, WRITE_LOCK_TIMEOUT, transfer_timeout,
};
use super::wire::{from_outcome, stored, to_blob};
use super::{BlobInfo, ByteStream, Error, UploadId};

type Client = BlobPeersClient<InterceptedService<Channel, Signer>>;

pub(super) struct Peers {
    /// The source of the Raft membership. `None` in unit tests, which have a single controller.
    consensus: Option<Consensus>,
    /// The cached gRPC clients, by peer address.
    clients: Mutex<BTreeMap<String, Client>>,
}

/// A snapshot of the Raft membership, from this controller's point of view.
pub(super) struct PeerGroup {
    pub(super) others: Vec<Peer>,
    is_voter: bool,
}

/// A client for another controller's blob store.
pub(super) struct Peer {
    pub(super) id: u64,
    pub(super) is_voter: bool,
    address: String,
    client: Client,
    consensus: Consensus,
}

/// Splits `content` into chunks that each fit into a gRPC message.
pub(super) fn in_chunks(mut content: ByteStream) -> ByteStream {
    Box::pin(async_stream::try_stream! {
        while let Some(chunk) = content.next().await {
            let mut chunk = chunk?;
            while !chunk.is_empty() {
                yield chunk.split_to(chunk.len().min(CHUNK_BYTES));
            }
        }
    })
}

// === impl Peers ===

impl Peers {
    pub(super) fn new(consensus: Option<Consensus>) -> Self {
        Self { consensus, clients: Mutex::default() }
    }

    pub(super) fn own_id(&self) -> u64 {
        self.consensus.as_ref().map_or(0, |consensus| consensus.id().get())
    }

    pub(super) fn epoch_ms(&self) -> i64 {
        self.consensus.as_ref().map_or(0, |consensus| super::epoch_ms(&consensus.view()))
    }

    pub(super) fn group(&self) -> PeerGroup {
        let Some(consensus) = &self.consensus else {
            return PeerGroup { others: Vec::new(), is_voter: true };
        };
        let (own, others): (Vec<_>, Vec<_>) =
            consensus.members().into_iter().partition(|member| member.id == consensus.id());
        let mut clients = self.clients.lock();
        clients.retain(|address, _| others.iter().any(|member| member.address == *address));
        let others = others.into_iter().map(|member| {
            let connect = || Client::new(consensus.dedicated_channel(&member.address));
            let client = clients.entry(member.address.clone()).or_insert_with(connect).clone();
            let consensus = consensus.clone();
            Peer { id: member.id.get(), is_voter: member.voter, address: member.address, client, consensus }
        });
        PeerGroup { others: others.collect(), is_voter: own.iter().any(|own| own.voter) }
    }

    /// Returns the controller that holds an upload, or `None` if this controller holds it.
    pub(super) fn upload_host(&self, id: UploadId) -> Result<Option<Peer>, Error> {
        if id.controller == self.own_id() {
            return Ok(None);
        }
        let peer = self.group().others.into_iter().find(|peer| peer.id == id.controller);
        peer.map(Some).ok_or(Error::UnknownUpload)
    }
}

// === impl PeerGroup ===

impl PeerGroup {
    pub(super) fn other_voters(&self) -> usize {
        self.others.iter().filter(|peer| peer.is_voter).count()
    }

    /// Returns how many other voters must store a blob to form a majority together with this controller.
    pub(super) fn others_needed(&self) -> usize {
        let own = usize::from(self.is_voter);
        (self.other_voters() + own) / 2 + 1 - own
    }
}

// === impl Peer ===

impl Peer {
    /// Returns which of these blobs the peer has. A peer whose version predates the blob service has none of them.
    pub(super) async fn has(&self, blobs: &[BlobInfo]) -> Result<Vec<bool>, Error> {
        let mut client = self.client.clone();
        let call = client.has_blobs(pb::HasBlobsRequest { blobs: blobs.iter().map(to_blob).collect() });
        let call = async {
            match call.await {
                // Older controller versions reject a peer's call to an unknown gRPC path with `PermissionDenied`.
                Err(status) if matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) => {
                    Ok(Response::new(pb::HasBlobsResponse {
                        present: vec![false; blobs.len()],
                        is_full: false,
                    }))
                }
                response => response,
            }
        };
        Ok(self.with_timeout(PEER_TIMEOUT, call).await?.present)
    }

    /// Returns whether the peer reports that it has recently lacked the space for a blob.
    pub(super) async fn is_full(&self) -> bool {
        let mut client = self.client.clone();
        let response =
            self.with_timeout(STATUS_TIMEOUT, client.has_blobs(pb::HasBlobsRequest::default())).await;
        response.is_ok_and(|response| response.is_full)
    }

    pub(super) async fn read(&self, blob: &BlobInfo, range: Range<u64>) -> Result<ByteStream, Error> {
        let is_short = range.end - range.start <= CHUNK_BYTES as u64;
        let mut client = if is_short { self.client.clone() } else { self.connect() };
        let request = pb::ReadBlobRequest { blob: Some(to_blob(blob)), start: range.start, end: range.end };
        let mut chunks = match timeout(READ_STALL, client.read_blob(request)).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) if status.code() == Code::NotFound => {
                return Err(Error::Missing(blob.digest.clone()));
            }
            Ok(Err(status)) => return Err(self.unavailable(status.message())),
            Err(_) => return Err(self.unavailable("timed out")),
        };
        Ok(Box::pin(async_stream::try_stream! {
            let _connection = client;
            while let Some(chunk) = timeout(READ_STALL, chunks.message()).await?.map_err(read_error)? {
                yield Bytes::from(chunk.data);
            }
        }))
    }

    pub(super) async fn replicate(&self, blob: &BlobInfo, source_id: u64) -> Result<(), Error> {
        let request =
            pb::ReplicateBlobRequest { blob: Some(to_blob(blob)), controller_id: self.id, source_id };
        let mut client = self.client.clone();
        from_outcome(self.with_timeout(transfer_timeout(blob.size), client.replicate_blob(request)).await?)
            .map(drop)
    }

    pub(super) async fn offset(&self, owner: &str, id: UploadId) -> Result<u64, Error> {
        let mut client = self.client.clone();
        Ok(from_outcome(self.with_timeout(PEER_TIMEOUT, client.describe_upload(upload(owner, id))).await?)?
            .size)
    }

    pub(super) async fn append(
        &self,
        owner: &str,
        id: UploadId,
        at: Option<u64>,
        body: ByteStream,
    ) -> Result<u64, Error> {
        let (progress, broken) = (Arc::new(Notify::new()), Arc::new(Mutex::new(None)));
        let first = pb::UploadRequest { offset: at, ..upload(owner, id) };
        let messages = append_messages(first, body, Arc::clone(&progress), Arc::clone(&broken));
        let mut client = self.connect();
        let stalled =
            async { while timeout(WRITE_LOCK_TIMEOUT + BODY_STALL, progress.notified()).await.is_ok() {} };
        let response = tokio::select! {
            // Not cancel-safe: if cancelled, the other controller sees an interrupted body.
            response = client.append_to_upload(messages) => response,
            // Cancel-safe: `stalled` is only a timer.
            () = stalled => return Err(self.unavailable("timed out")),
        };
        let outcome = response.map_err(|status| self.unavailable(status.message()))?.into_inner();
        match from_outcome(outcome) {
            Err(Error::Body(remote)) => Err(Error::Body(broken.lock().take().unwrap_or(remote))),
            outcome => Ok(outcome?.size),
        }
    }

    pub(super) async fn commit(
        &self,
        owner: &str,
        id: UploadId,
        expected: Option<&Digest>,
    ) -> Result<BlobInfo, Error> {
        let time = WRITE_LOCK_TIMEOUT + 2 * transfer_timeout(self.offset(owner, id).await?);
        let request = pb::UploadRequest { digest: expected.map(Digest::to_string), ..upload(owner, id) };
        let mut client = self.client.clone();
        stored(&from_outcome(self.with_timeout(time, client.commit_upload(request)).await?)?)
    }

    pub(super) async fn abort(&self, owner: &str, id: UploadId) -> Result<(), Error> {
        let mut client = self.client.clone();
        from_outcome(self.with_timeout(PEER_TIMEOUT, client.abort_upload(upload(owner, id))).await?).map(drop)
    }

    fn connect(&self) -> Client {
        Client::new(self.consensus.dedicated_channel(&self.address))
    }

    async fn with_timeout<T>(
        &self,
        time: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Error> {
        let response = timeout(time, call).await.map_err(|_| self.unavailable("timed out"))?;
        response.map(Response::into_inner).map_err(|status| self.unavailable(status.message()))
    }

    fn unavailable(&self, reason: &str) -> Error {
        Error::Unavailable(format!("controller {}: {reason}", self.address))
    }
}

fn upload(owner: &str, id: UploadId) -> pb::UploadRequest {
    pb::UploadRequest { owner: owner.to_owned(), upload_id: id.to_string(), offset: None, digest: None }
}

/// Converts a body to the messages of an append call. Notifies `progress` of every chunk, and stores the error in
/// `broken` if the body is interrupted.
fn append_messages(
    first: pb::UploadRequest,
    body: ByteStream,
    progress: Arc<Notify>,
    broken: Arc<Mutex<Option<io::Error>>>,
) -> impl Stream<Item = pb::AppendRequest> + Send + 'static {
    async_stream::stream! {
        yield pb::AppendRequest { upload: Some(first), ..Default::default() };
        let mut body = in_chunks(body);
        while let Some(chunk) = body.next().await {
            progress.notify_one();
            match chunk {
                Ok(chunk) => yield pb::AppendRequest { data: chunk.to_vec(), ..Default::default() },
                Err(error) => {
                    *broken.lock() = Some(error);
                    return;
                }
            }
        }
        yield pb::AppendRequest { is_last: true, ..Default::default() };
    }
}

fn read_error(status: Status) -> io::Error {
    let kind =
        if status.code() == Code::DataLoss { io::ErrorKind::InvalidData } else { io::ErrorKind::Other };
    io::Error::new(kind, status)
}
