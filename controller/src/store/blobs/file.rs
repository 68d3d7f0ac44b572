//! Streams a range of a file through two reused buffers.

use std::collections::VecDeque;
use std::fs::File;
use std::io::IoSliceMut;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rustix::io::{ReadWriteFlags, preadv2};

use super::limits::CHUNK_BYTES;
use super::{ByteStream, blocking};

/// Two buffers are needed, because the consumer may still hold one chunk when it requests the next.
const BUFFERS: usize = 2;

/// Streams a range of a file. The stream fails if the file ends before the range does.
pub(super) fn stream(file: Arc<File>, range: Range<u64>) -> ByteStream {
    Box::pin(async_stream::try_stream! {
        let (mut at, mut lent) = (range.start, VecDeque::<Bytes>::new());
        while at < range.end {
            let length = usize::try_from(range.end - at).map_or(CHUNK_BYTES, |rest| rest.min(CHUNK_BYTES));
            let returned = if lent.len() < BUFFERS { None } else { lent.pop_front() };
            let returned = returned.and_then(|chunk| chunk.try_into_mut().ok());
            let mut buffer = returned.unwrap_or_else(|| BytesMut::zeroed(length));
            buffer.resize(length, 0);
            let cached = read_cached(&file, &mut buffer, at);
            if cached < length {
                let file = Arc::clone(&file);
                let rest = move || file.read_exact_at(&mut buffer[cached..], at + cached as u64).map(|()| buffer);
                buffer = blocking(rest).await?;
            } else if at > range.start {
                // Yield so that Raft's tasks can run. Otherwise, with cached data and a fast client, this stream would
                // never give up its thread.
                tokio::task::yield_now().await;
            }
            at += length as u64;
            let chunk = buffer.freeze();
            lent.push_back(chunk.clone());
            yield chunk;
        }
    })
}

/// Reads only the bytes that are in the page cache. This does not block, so it needs no blocking thread.
fn read_cached(file: &File, buffer: &mut [u8], at: u64) -> usize {
    preadv2(file, &mut [IoSliceMut::new(buffer)], at, ReadWriteFlags::NOWAIT).unwrap_or(0)
}
