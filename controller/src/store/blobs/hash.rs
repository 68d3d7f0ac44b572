//! Computes and verifies the digests of streamed content.

use std::io;

use berth_types::core::digest::{Algorithm, Digest};
use bytes::Bytes;
use futures::StreamExt as _;
use ring::digest::{Context, SHA256, SHA512};

use super::{ByteStream, blocking};

/// The maximum number of already received chunks that one blocking job hashes.
const READY_CHUNKS: usize = 8;

#[derive(Clone)]
pub(super) struct Hasher {
    algorithm: Algorithm,
    context: Box<Context>,
}

/// Passes `content` through. If it does not match `digest`, the stream yields an `InvalidData` error instead of the
/// last chunk.
pub(crate) fn verified(content: ByteStream, digest: Digest) -> ByteStream {
    verified_with(content, digest, |_| std::future::ready(()))
}

/// Verifies `content` as [`verified`] does, and calls `report` with whether the digest matched, before yielding the
/// last chunk or the error.
pub(super) fn verified_with<F: Future<Output = ()> + Send + 'static>(
    content: ByteStream,
    digest: Digest,
    report: impl FnOnce(bool) -> F + Send + 'static,
) -> ByteStream {
    Box::pin(async_stream::try_stream! {
        let (mut content, mut hasher) = (content.ready_chunks(READY_CHUNKS), Hasher::new(digest.algorithm()));
        let mut withheld = None;
        while let Some(chunks) = content.next().await {
            let chunks = chunks.into_iter().collect::<io::Result<Vec<Bytes>>>()?;
            hasher = hasher.update_blocking(chunks.clone()).await?;
            for chunk in chunks.into_iter().filter(|chunk| !chunk.is_empty()) {
                if let Some(earlier) = withheld.replace(chunk) {
                    yield earlier;
                }
            }
        }
        let is_intact = hasher.finish() == digest;
        report(is_intact).await;
        if !is_intact {
            Err(damaged(&digest))?;
        }
        if let Some(last) = withheld {
            yield last;
        }
    })
}

/// Reads all of `content` and returns its digest.
pub(super) async fn digest_of(mut content: ByteStream, algorithm: Algorithm) -> io::Result<Digest> {
    let mut hasher = Hasher::new(algorithm);
    while let Some(chunk) = content.next().await {
        hasher = hasher.update_blocking(vec![chunk?]).await?;
    }
    Ok(hasher.finish())
}

pub(super) fn damaged(digest: &Digest) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the stored content of {digest} is damaged"))
}

// === impl Hasher ===

impl Hasher {
    pub(super) fn new(algorithm: Algorithm) -> Self {
        let context = Context::new(match algorithm {
            Algorithm::Sha256 => &SHA256,
            Algorithm::Sha512 => &SHA512,
        });
        Self { algorithm, context: Box::new(context) }
    }

    /// Hashes `bytes`. This is CPU-intensive, so do not call it on the async runtime's threads.
    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.context.update(bytes);
    }

    pub(super) fn finish(self) -> Digest {
        Digest::new(self.algorithm, self.context.finish().as_ref())
    }

    async fn update_blocking(mut self, chunks: Vec<Bytes>) -> io::Result<Self> {
        blocking(move || {
            chunks.iter().for_each(|chunk| self.update(chunk));
            Ok(self)
        })
        .await
    }
}
