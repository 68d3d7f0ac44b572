//! Sends blobs to agents, a limited number at a time.
//!
//! Only a download that holds a semaphore permit reads and buffers data. The others wait in order and get heartbeats.
//! While any are waiting, a download ends after a limited part of its blob, and its agent queues again for the rest. A
//! large layer therefore cannot delay small ones.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1::ImageBlobChunk;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, mpsc};
use tokio::time::timeout;
use tonic::Status;

use crate::limits::{
    IMAGE_CHUNK_BYTES, IMAGE_HEARTBEAT, IMAGE_READ_TIMEOUT, IMAGE_SLICE_BYTES, IMAGE_SLOT_IDLE_TIMEOUT,
};
use crate::store::blobs::ByteStream;

type Chunk = Result<ImageBlobChunk, Status>;

/// Starts one blob download and returns its response stream. `open` reads the blob from the requested offset, and may
/// be called twice.
pub(super) fn start<F>(
    open: impl Fn() -> F + Send + Sync + 'static,
    slots: Arc<Semaphore>,
    admitted: OwnedSemaphorePermit,
    shutdown: &Shutdown,
) -> BoxStream<'static, Chunk>
where
    F: Future<Output = Result<ByteStream, Status>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(1);
    let token = shutdown.token().clone();
    // Run in a separate tokio task, so that the download's semaphore permit can be released even while the agent is not
    // reading.
    shutdown.spawn("image download", OnError::Log, async move {
        let download = async {
            if let Err(status) = send(&open, &slots, &sender).await {
                let _ = sender.send(Err(status)).await;
            }
        };
        // Cancel-safe: the agent resumes at the offset that it has reached.
        tokio::select! {
            () = download => {}
            () = sender.closed() => {}
            () = token.cancelled() => {}
        }
        Ok::<(), Infallible>(())
    });
    let chunks = futures::stream::unfold((receiver, admitted), |(mut receiver, admitted)| async move {
        let next = timeout(IMAGE_HEARTBEAT, receiver.recv()).await;
        Some((next.unwrap_or_else(|_| Some(Ok(ImageBlobChunk::default())))?, (receiver, admitted)))
    });
    chunks.boxed()
}

async fn send<F>(open: &impl Fn() -> F, slots: &Semaphore, sender: &mpsc::Sender<Chunk>) -> Result<(), Status>
where
    F: Future<Output = Result<ByteStream, Status>>,
{
    let (mut slot, mut blob) = open_with_slot(open, slots).await?;
    let mut slice_bytes = 0;
    loop {
        let read = timeout(IMAGE_READ_TIMEOUT, blob.next()).await;
        let Some(read) = read.map_err(|_| Status::unavailable("reading the blob timed out"))? else {
            return Ok(());
        };
        let bytes = read.map_err(|error| Status::unavailable(format!("cannot read the blob: {error}")))?;
        for piece in bytes.chunks(IMAGE_CHUNK_BYTES) {
            let chunk = Ok(ImageBlobChunk { content: piece.to_vec() });
            if sender.send_timeout(chunk, IMAGE_SLOT_IDLE_TIMEOUT).await.is_err() {
                return Ok(());
            }
        }
        slice_bytes += bytes.len();
        if slice_bytes >= IMAGE_SLICE_BYTES {
            // The semaphore is fair, so the permit goes to a waiting download if there is one.
            drop(slot);
            let Ok(again) = slots.try_acquire() else { return Ok(()) };
            (slot, slice_bytes) = (again, 0);
        }
    }
}

/// Opens the blob and acquires a download permit. Holds no permit during a slow open, because a pull-through cache can
/// take minutes to fetch a blob.
async fn open_with_slot<'a, F>(
    open: &impl Fn() -> F,
    slots: &'a Semaphore,
) -> Result<(SemaphorePermit<'a>, ByteStream), Status>
where
    F: Future<Output = Result<ByteStream, Status>>,
{
    let slot = slots.acquire().await.expect("the semaphore is never closed");
    let mut opening = pin!(open());
    if let Ok(opened) = timeout(IMAGE_SLOT_IDLE_TIMEOUT, &mut opening).await {
        return Ok((slot, opened?));
    }
    drop(slot);
    let blob = opening.await?;
    if let Ok(slot) = slots.try_acquire() {
        return Ok((slot, blob));
    }
    drop(blob);
    let slot = slots.acquire().await.expect("the semaphore is never closed");
    Ok((slot, open().await?))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;

    use super::*;

    /// Starts the download of a blob of `bytes` bytes that takes `delay` to open.
    fn download(bytes: usize, delay: Duration, slots: &Arc<Semaphore>) -> BoxStream<'static, Chunk> {
        let open = move || async move {
            tokio::time::sleep(delay).await;
            let pieces = (0..bytes / IMAGE_CHUNK_BYTES).map(|_| Ok(Bytes::from(vec![7; IMAGE_CHUNK_BYTES])));
            Ok(futures::stream::iter(pieces).boxed())
        };
        let admitted = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        start(open, slots.clone(), admitted, &Shutdown::new())
    }

    async fn sizes(chunks: BoxStream<'static, Chunk>) -> Vec<usize> {
        chunks.map(|chunk| chunk.unwrap().content.len()).collect().await
    }

    async fn total(chunks: BoxStream<'static, Chunk>) -> usize {
        sizes(chunks).await.into_iter().sum()
    }

    #[tokio::test(start_paused = true)]
    async fn a_download_yields_after_a_slice_only_if_another_is_waiting() {
        let (slots, size) = (Arc::new(Semaphore::new(1)), 3 * IMAGE_SLICE_BYTES);
        let [first, second] = [(); 2].map(|()| total(download(size, Duration::ZERO, &slots)));
        assert_eq!(tokio::join!(first, second), (IMAGE_SLICE_BYTES, size));
    }

    #[tokio::test(start_paused = true)]
    async fn an_agent_that_does_not_read_loses_its_slot() {
        let slots = Arc::new(Semaphore::new(1));
        let stalled = download(IMAGE_SLICE_BYTES, Duration::ZERO, &slots);
        assert_eq!(total(download(IMAGE_SLICE_BYTES, Duration::ZERO, &slots)).await, IMAGE_SLICE_BYTES);
        assert_eq!(total(stalled).await, IMAGE_CHUNK_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_upstream_blocks_no_other_download_and_sends_heartbeats() {
        let (slots, begun) = (Arc::new(Semaphore::new(1)), tokio::time::Instant::now());
        let slow = download(IMAGE_CHUNK_BYTES, 10 * IMAGE_HEARTBEAT, &slots);
        assert_eq!(total(download(IMAGE_CHUNK_BYTES, Duration::ZERO, &slots)).await, IMAGE_CHUNK_BYTES);
        assert!(begun.elapsed() < 2 * IMAGE_SLOT_IDLE_TIMEOUT);
        let sizes = sizes(slow).await;
        assert_eq!((sizes[0], sizes.last()), (0, Some(&IMAGE_CHUNK_BYTES)));
    }
}
