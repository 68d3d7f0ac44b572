//! The blob gRPC service that other controllers call. It never forwards a call, so calls cannot loop.

use std::io;
use std::sync::Arc;

use berth_proto::blob::v1 as pb;
use berth_proto::blob::v1::blob_peers_server::BlobPeers;
use berth_types::core::digest::Digest;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status, Streaming};

use super::limits::BLOBS_PER_CALL;
use super::read::ReadScope;
use super::wire::{from_blob, sized, to_outcome};
use super::{ByteStream, Error, Store, UploadId, peers};

/// The `BlobPeers` service.
pub struct Service(pub(super) Arc<Store>);

type Outcome = Result<Response<pb::Outcome>, Status>;

// === impl Service ===

impl BlobPeers for Service {
    type ReadBlobStream = BoxStream<'static, Result<pb::BlobChunk, Status>>;

    async fn read_blob(
        &self,
        request: Request<pb::ReadBlobRequest>,
    ) -> Result<Response<Self::ReadBlobStream>, Status> {
        let pb::ReadBlobRequest { blob, start, end } = request.into_inner();
        let content = self.0.read(&from_blob(blob)?, start..end, ReadScope::Local).await.map_err(status)?;
        let chunks = peers::in_chunks(content).map(|chunk| match chunk {
            Ok(chunk) => Ok(pb::BlobChunk { data: chunk.to_vec() }),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Err(Status::data_loss(error.to_string()))
            }
            Err(error) => Err(Status::unavailable(error.to_string())),
        });
        // End the stream at shutdown, because the server waits for open calls to finish. The client reads the rest of
        // the blob from another source.
        Ok(Response::new(chunks.take_until(self.0.shutdown.token().clone().cancelled_owned()).boxed()))
    }

    async fn has_blobs(
        &self,
        request: Request<pb::HasBlobsRequest>,
    ) -> Result<Response<pb::HasBlobsResponse>, Status> {
        let blobs = request.into_inner().blobs;
        if blobs.len() > BLOBS_PER_CALL {
            return Err(Status::invalid_argument("too many blobs in one request"));
        }
        let blobs = blobs.into_iter().map(Some).map(from_blob).collect::<Result<Vec<_>, _>>()?;
        let is_full = self.0.disk.as_ref().is_some_and(|disk| disk.is_full());
        Ok(Response::new(pb::HasBlobsResponse {
            is_full,
            present: self.0.has(&blobs).await.map_err(status)?,
        }))
    }

    async fn replicate_blob(&self, request: Request<pb::ReplicateBlobRequest>) -> Outcome {
        let request = request.into_inner();
        if request.controller_id != self.0.peers.own_id() {
            return Err(Status::failed_precondition("the request is for a different controller"));
        }
        let blob = from_blob(request.blob)?;
        respond(self.0.ensure_local_copy(&blob, Some(request.source_id)).await.map(|()| sized(blob.size)))
    }

    async fn describe_upload(&self, request: Request<pb::UploadRequest>) -> Outcome {
        let upload = request.into_inner();
        respond(self.0.offset(&upload.owner, id(&upload)?).await.map(sized))
    }

    async fn append_to_upload(&self, request: Request<Streaming<pb::AppendRequest>>) -> Outcome {
        let mut messages = request.into_inner();
        let upload = messages.message().await?.and_then(|first| first.upload).unwrap_or_default();
        respond(self.0.append(&upload.owner, id(&upload)?, upload.offset, body(messages)).await.map(sized))
    }

    async fn commit_upload(&self, request: Request<pb::UploadRequest>) -> Outcome {
        let upload = request.into_inner();
        let expected = upload.digest.as_deref().map(str::parse::<Digest>).transpose();
        let expected = expected.map_err(|_| Status::invalid_argument("not a digest"))?;
        let stored = self.0.commit(&upload.owner, id(&upload)?, expected.as_ref()).await;
        respond(stored.map(|blob| pb::Outcome { digest: blob.digest.to_string(), ..sized(blob.size) }))
    }

    async fn abort_upload(&self, request: Request<pb::UploadRequest>) -> Outcome {
        let upload = request.into_inner();
        respond(self.0.abort(&upload.owner, id(&upload)?).await.map(|()| sized(0)))
    }
}

/// Returns the blob content from the messages of an append call that follow the first message.
fn body(mut messages: Streaming<pb::AppendRequest>) -> ByteStream {
    Box::pin(async_stream::try_stream! {
        loop {
            let message = messages.message().await.map_err(io::Error::other)?;
            let message = message.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
            if message.is_last {
                break;
            }
            yield Bytes::from(message.data);
        }
    })
}

fn id(upload: &pb::UploadRequest) -> Result<UploadId, Status> {
    upload.upload_id.parse().map_err(|_| Status::invalid_argument("not an upload id"))
}

fn respond(result: Result<pb::Outcome, Error>) -> Outcome {
    Ok(Response::new(to_outcome(result)))
}

fn status(error: Error) -> Status {
    match error {
        Error::Missing(_) => Status::not_found(error.to_string()),
        Error::Unavailable(reason) => Status::unavailable(reason),
        other => Status::unavailable(other.to_string()),
    }
}
