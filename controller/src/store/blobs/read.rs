//! Reads a blob from this controller's disk, the S3-compatible store, or another controller.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use berth_process::shutdown::OnError;
use futures::{StreamExt as _, stream};
use tokio::sync::mpsc;

use super::disk::{Disk, OpenBlob, Speed, Trust};
use super::hash::verified_with;
use super::limits::{READ_ATTEMPTS, VERIFY_FIRST_BYTES};
use super::peers::Peer;
use super::{BlobInfo, ByteStream, Error, Store, blocking, file};

/// The sources that a blob read may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadScope {
    Everywhere,
    /// Read only from this controller's disk and the S3 bucket. Used when another controller requests a blob, so that
    /// the request is not forwarded again.
    Local,
    Peers {
        first: Option<u64>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Disk,
    Bucket,
    Peer(u64),
}

// === impl Store ===

impl Store {
    pub(super) async fn read(
        self: &Arc<Self>,
        blob: &BlobInfo,
        range: Range<u64>,
        read_scope: ReadScope,
    ) -> Result<ByteStream, Error> {
        if range.start > range.end || range.end > blob.size {
            return Err(Error::Unavailable(format!("the range {range:?} is outside the blob")));
        }
        if range.is_empty() {
            return Ok(stream::empty().boxed());
        }
        let (mut source, mut content) = self.open(blob, range.clone(), read_scope, None).await?;
        let (store, blob) = (Arc::clone(self), blob.clone());
        Ok(Box::pin(async_stream::try_stream! {
            let (mut at, mut attempts) = (range.start, 0);
            while at < range.end {
                let error = match content.next().await {
                    Some(Ok(chunk)) => {
                        (at, attempts) = (at + chunk.len() as u64, 0);
                        yield chunk;
                        continue;
                    }
                    Some(Err(error)) => error,
                    None => io::ErrorKind::UnexpectedEof.into(),
                };
                attempts += 1;
                // Do not resume after a digest mismatch: an intact remainder would hide that damaged bytes were already
                // sent.
                if attempts >= READ_ATTEMPTS || (error.kind() == io::ErrorKind::InvalidData && at > range.start) {
                    Err(error)?;
                }
                (source, content) = store.reopen(&blob, at..range.end, read_scope, source).await?;
            }
        }))
    }

    pub(super) async fn is_available(&self, blob: &BlobInfo) -> bool {
        if blob.size == 0 || self.has(std::slice::from_ref(blob)).await.map_or(true, |has| has == [true]) {
            return true;
        }
        let group = self.peers.group();
        let needed = group.others_needed();
        let (mut responses, mut denials) = (self.query_peers(group.others, blob), 0);
        while let Some((peer, has)) = responses.recv().await {
            match has {
                Ok(true) => return true,
                Ok(false) => denials += usize::from(peer.is_voter),
                Err(_) => {}
            }
        }
        // The blob is lost only if a majority of the controllers lacks it, because every majority includes a controller
        // that acknowledged storing it.
        denials < needed
    }

    /// Returns which of these blobs this controller can read without its peers.
    pub(super) async fn has(&self, blobs: &[BlobInfo]) -> Result<Vec<bool>, Error> {
        let (disk, wanted) = (Arc::clone(self.disk()?), blobs.to_vec());
        let look =
            move || wanted.iter().map(|blob| Ok(disk.size(&blob.digest)? == Some(blob.size))).collect();
        let mut present: Vec<bool> = blocking(look).await.map_err(Error::disk)?;
        if let Some(bucket) = &self.bucket {
            for (blob, present) in blobs.iter().zip(&mut present) {
                *present = *present || bucket.has(blob).await?;
            }
        }
        Ok(present)
    }

    /// Reopens a blob after a failed read, preferring any other source to the one that failed.
    async fn reopen(
        self: &Arc<Self>,
        blob: &BlobInfo,
        range: Range<u64>,
        read_scope: ReadScope,
        failed: Source,
    ) -> io::Result<(Source, ByteStream)> {
        match Box::pin(self.open(blob, range.clone(), read_scope, Some(failed))).await {
            Ok(opened) => Ok(opened),
            Err(_) => Box::pin(self.open(blob, range, read_scope, None)).await.map_err(io::Error::other),
        }
    }

    async fn open(
        self: &Arc<Self>,
        blob: &BlobInfo,
        range: Range<u64>,
        read_scope: ReadScope,
        avoided: Option<Source>,
    ) -> Result<(Source, ByteStream), Error> {
        let may_use = |source| Some(source) != avoided && !matches!(read_scope, ReadScope::Peers { .. });
        let mut failure = Error::Missing(blob.digest.clone());
        if may_use(Source::Disk) {
            match self.open_local(self.disk()?, blob, range.clone()).await {
                Ok(Some(content)) => return Ok((Source::Disk, content)),
                Ok(None) => {}
                Err(error) => failure = Error::Unavailable(format!("disk error: {error}")),
            }
        }
        if let Some(bucket) = self.bucket.as_ref().filter(|_| may_use(Source::Bucket)) {
            match bucket.read(blob, range.clone()).await {
                Ok(content) => return Ok((Source::Bucket, content)),
                Err(Error::Missing(_)) => {}
                Err(error) => failure = error,
            }
        }
        let first = match read_scope {
            ReadScope::Local => return Err(failure),
            ReadScope::Everywhere => None,
            ReadScope::Peers { first } => first,
        };
        let mut others = self.peers.group().others;
        others.retain(|peer| Some(Source::Peer(peer.id)) != avoided);
        if let Some(peer) = others.iter().position(|peer| Some(peer.id) == first).map(|at| others.remove(at))
        {
            match peer.read(blob, range.clone()).await {
                Ok(content) => return Ok((Source::Peer(peer.id), content)),
                Err(error) => failure = error,
            }
        }
        // Read from the first peer that reports having the blob, since that peer is neither down nor frozen.
        let mut responses = self.query_peers(others, blob);
        while let Some((peer, has)) = responses.recv().await {
            let opened = match has {
                Ok(true) => peer.read(blob, range.clone()).await,
                Ok(false) => continue,
                Err(error) => Err(error),
            };
            match opened {
                Ok(content) => return Ok((Source::Peer(peer.id), content)),
                Err(Error::Missing(_)) => {}
                Err(error) => failure = error,
            }
        }
        // Lookups that the shutdown cancelled do not prove that the blob is missing.
        Err(if self.shutdown.token().is_cancelled() { Error::stopping() } else { failure })
    }

    /// Queries each peer for whether it has `blob`, and yields the results as they arrive. The calls are never
    /// cancelled, because a server closes a connection that has many cancelled calls.
    fn query_peers(&self, peers: Vec<Peer>, blob: &BlobInfo) -> mpsc::Receiver<(Peer, Result<bool, Error>)> {
        let (sender, responses) = mpsc::channel(peers.len().max(1));
        for peer in peers {
            let (sender, blob) = (sender.clone(), blob.clone());
            self.spawn("blob lookup", OnError::Log, async move {
                let has = peer.has(&[blob]).await.map(|has| has == [true]);
                let _ = sender.try_send((peer, has));
            });
        }
        responses
    }

    async fn open_local(
        self: &Arc<Self>,
        disk: &Arc<Disk>,
        blob: &BlobInfo,
        range: Range<u64>,
    ) -> io::Result<Option<ByteStream>> {
        if let Some(draft) = self.transfers.offered(blob) {
            return Ok(Some(file::stream(draft, range)));
        }
        let Some(opened) = disk.open_blob(&blob.digest).await? else { return Ok(None) };
        let verify_first = match opened.trust {
            Trust::Verified => false,
            Trust::Unknown => opened.size <= VERIFY_FIRST_BYTES || opened.size != blob.size,
            Trust::Suspect => true,
        };
        if verify_first && !disk.verify(&blob.digest, &opened, Speed::Full).await? || opened.size != blob.size
        {
            return Ok(None);
        }
        let content = file::stream(Arc::clone(&opened.file), range.clone());
        let is_unverified = opened.trust == Trust::Unknown && !verify_first;
        if is_unverified && range == (0..blob.size) && disk.claim_verification(&blob.digest) {
            return Ok(Some(self.verifying(content, disk, blob, opened)));
        }
        Ok(Some(content))
    }

    /// Wraps a blob's stream to verify its digest while it is served.
    fn verifying(
        self: &Arc<Self>,
        content: ByteStream,
        disk: &Arc<Disk>,
        blob: &BlobInfo,
        open_blob: OpenBlob,
    ) -> ByteStream {
        let (store, disk, digest) = (Arc::clone(self), Arc::clone(disk), blob.digest.clone());
        verified_with(content, digest.clone(), move |is_intact| async move {
            if is_intact {
                return disk.confirm(&digest, &open_blob);
            }
            // Check and delete the file in a separate task, which survives a client disconnect. Wait for it, so that
            // the client's retry does not find the damaged file.
            let (done, deleted) = tokio::sync::oneshot::channel();
            store.spawn("blob verification", OnError::Log, async move {
                let _ = done.send(disk.verify(&digest, &open_blob, Speed::Full).await);
            });
            let _ = deleted.await;
        })
    }
}
