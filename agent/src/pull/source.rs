//! Reads the manifests and blobs of one image from the controllers. After a failure it continues on the next controller, at
//! the same offset.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::entropy::Entropy;
use berth_process::token::Signer;
use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::image_pulls_client::ImagePullsClient;
use bytes::Bytes;
use futures::Stream;
use tokio::time::{Instant, timeout};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use crate::limits::{IMAGE_IDLE_TIMEOUT, IMAGE_MESSAGE_BYTES, IMAGE_RETRY_PERIOD};

type Client = ImagePullsClient<InterceptedService<Channel, Signer>>;

/// The controllers from which one pull downloads its image.
pub(super) struct Source {
    clients: Vec<Client>,
    /// Selects the controller to use, and increases with each failover. It starts at a random value, which spreads
    /// hosts over the controllers.
    current: AtomicUsize,
    image_use: wire::ImageUse,
    entropy: Entropy,
}

/// The policy that decides whether a failed request is retried.
pub(super) struct Retry {
    period: Duration,
    first_failure: Option<Instant>,
    backoff: Backoff,
}

/// What a download reads.
pub(super) enum Blob {
    /// A layer or a configuration, by digest.
    OfImage(String),
    Archive(wire::GetArchiveRequest),
}

/// The download of one blob.
struct Download {
    source: Arc<Source>,
    blob: Blob,
    offset: u64,
    size: u64,
    /// The open gRPC stream, and the offset at which it started.
    call: Option<(Streaming<wire::ImageBlobChunk>, u64)>,
}

// === impl Source ===

impl Source {
    pub(super) fn new(
        channels: impl Iterator<Item = Channel>,
        signer: &Signer,
        image_use: wire::ImageUse,
        entropy: Entropy,
    ) -> Self {
        let client = |channel| {
            Client::with_interceptor(channel, signer.clone()).max_decoding_message_size(IMAGE_MESSAGE_BYTES)
        };
        let clients: Vec<_> = channels.map(client).collect();
        let first = usize::try_from(entropy.below(clients.len() as u64)).unwrap_or(0);
        Self { clients, current: AtomicUsize::new(first), image_use, entropy }
    }

    pub(super) async fn manifest(&self, digest: &str) -> Result<wire::GetImageManifestResponse, Status> {
        let request = wire::GetImageManifestRequest {
            image_use: Some(self.image_use.clone()),
            digest: digest.to_owned(),
        };
        let mut retry = Retry::new(IMAGE_RETRY_PERIOD, &self.entropy);
        loop {
            let at = self.current.load(Relaxed);
            // Allow extra time, because a pull-through cache may have to fetch the manifest first.
            match with_timeout(IMAGE_RETRY_PERIOD / 2, self.client(at)?.get_image_manifest(request.clone()))
                .await
            {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => self.fail_over(at, status, &mut retry).await?,
            }
        }
    }

    /// Streams the content of a blob. The container runtime verifies its digest.
    pub(super) fn blob(
        self: Arc<Self>,
        digest: String,
        size: u64,
    ) -> impl Stream<Item = Result<Bytes, Status>> {
        self.download(Blob::OfImage(digest), size)
    }

    pub(super) fn download(
        self: Arc<Self>,
        blob: Blob,
        size: u64,
    ) -> impl Stream<Item = Result<Bytes, Status>> {
        let download = Download { source: self, blob, offset: 0, size, call: None };
        futures::stream::try_unfold(download, |mut download| async move {
            Ok(download.next().await?.map(|bytes| (bytes, download)))
        })
    }

    fn client(&self, at: usize) -> Result<Client, Status> {
        let client = at.checked_rem(self.clients.len()).and_then(|at| self.clients.get(at));
        client.cloned().ok_or_else(|| Status::failed_precondition("no controller address is known"))
    }

    /// Moves to the next controller and waits before a retry. Returns the status as an error if the request should not
    /// be retried.
    async fn fail_over(&self, at: usize, status: Status, retry: &mut Retry) -> Result<(), Status> {
        // Concurrent downloads that fail together advance to the next controller only once.
        let _ = self.current.compare_exchange(at, at.wrapping_add(1), Relaxed, Relaxed);
        if retry.pause(&status).await { Ok(()) } else { Err(status) }
    }
}

// === impl Download ===

impl Download {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let mut retry = Retry::new(IMAGE_RETRY_PERIOD, &self.source.entropy);
        while self.offset < self.size {
            let at = self.source.current.load(Relaxed);
            match with_timeout(IMAGE_IDLE_TIMEOUT, self.receive(at)).await {
                Ok(bytes) if bytes.is_empty() => {}
                Ok(bytes) => {
                    self.offset += bytes.len() as u64;
                    return Ok(Some(bytes));
                }
                Err(status) => {
                    self.call = None;
                    let (image, error) = (&self.source.image_use.image, status.message());
                    tracing::info!(image, offset = self.offset, error, "a layer download was interrupted");
                    self.source.fail_over(at, status, &mut retry).await?;
                }
            }
        }
        Ok(None)
    }

    /// Receives the next chunk of the blob. Returns an empty chunk if the controller sent a heartbeat, or if it ended
    /// the call early because it is busy.
    async fn receive(&mut self, at: usize) -> Result<Bytes, Status> {
        let (chunks, start) = match &mut self.call {
            Some(call) => call,
            call @ None => {
                let (mut client, offset) = (self.source.client(at)?, self.offset);
                let response = match &self.blob {
                    Blob::OfImage(digest) => {
                        let (image_use, digest) = (Some(self.source.image_use.clone()), digest.clone());
                        client.get_image_blob(wire::GetImageBlobRequest { image_use, digest, offset }).await?
                    }
                    Blob::Archive(request) => {
                        client.get_archive(wire::GetArchiveRequest { offset, ..request.clone() }).await?
                    }
                };
                call.insert((response.into_inner(), offset))
            }
        };
        match chunks.message().await? {
            Some(chunk) => Ok(chunk.content.into()),
            None if *start == self.offset => Err(Status::unavailable("the controller sent no data")),
            None => {
                self.call = None;
                Ok(Bytes::new())
            }
        }
    }
}

// === impl Retry ===

impl Retry {
    /// Creates a policy that retries requests for `period` after the first failure.
    pub(super) fn new(period: Duration, entropy: &Entropy) -> Self {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2), entropy.clone());
        Self { period, first_failure: None, backoff }
    }

    /// Waits before the next attempt. Returns false if the request should not be retried.
    pub(super) async fn pause(&mut self, status: &Status) -> bool {
        // `Unimplemented` is not a final error: during an upgrade, another controller may have the service.
        let is_final = matches!(
            status.code(),
            Code::PermissionDenied | Code::NotFound | Code::InvalidArgument | Code::FailedPrecondition
        );
        if is_final || self.first_failure.get_or_insert_with(Instant::now).elapsed() >= self.period {
            return false;
        }
        tokio::time::sleep(self.backoff.next_delay()).await;
        true
    }
}

async fn with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    timeout(limit, call).await.unwrap_or_else(|_| {
        Err(Status::deadline_exceeded(format!("the controller sent nothing for {} seconds", limit.as_secs())))
    })
}
