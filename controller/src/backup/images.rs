//! The images and S3 objects in a backup: appends them after the state, and imports them before a restore.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader};
use std::path::Path;
use std::sync::Arc;

use berth_process::backup;
use berth_types::core::digest::Digest;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::store::blobs::{self, BlobInfo, Blobs, ByteStream, Import, StartError, verified};

/// Copies the blobs in `backup` into a data directory that is about to be restored from it.
///
/// This runs before the state is restored, so an interrupted restore starts over. If the file is not a backup of this
/// installation, the restore of the state reports the error.
pub(crate) async fn restore_blobs(
    backup: Option<&Path>,
    data_dir: Option<&Path>,
    cluster_id: &str,
) -> Result<(), StartError> {
    let (Some(path), Some(data_dir)) = (backup, data_dir) else { return Ok(()) };
    if data_dir.join("raft").exists() {
        return Ok(());
    }
    let opened = File::open(path).ok().and_then(|file| backup::open(BufReader::new(file)).ok());
    let Some((header, _, contained)) = opened.filter(|(header, ..)| header.cluster_id == cluster_id) else {
        return Ok(());
    };
    let failed = |source| StartError::File { flag: "--restore", path: path.to_owned(), source };
    let count = import(contained, data_dir).await.map_err(failed)?;
    if header.blobs > 0 {
        info!(restored = count, referenced = header.blobs, "restored the backup's images and S3 objects");
    }
    Ok(())
}

/// Streams the blob section, which follows the state in a backup. A lost blob is skipped, so that it does not make
/// every backup fail.
pub(super) fn section(store: Blobs, referenced: BTreeMap<Digest, u64>) -> ByteStream {
    Box::pin(async_stream::try_stream! {
        let (mut count, mut missing) = (0, 0_u64);
        for (digest, size) in referenced {
            let blob = BlobInfo { digest, size };
            let content = match store.read(&blob, 0..size).await {
                Err(blobs::Error::Missing(_)) => {
                    missing += 1;
                    continue;
                }
                content => content.map_err(io::Error::other)?,
            };
            yield Bytes::from(backup::blob_head(blob.digest.as_str(), size));
            let mut content = verified(content, blob.digest);
            while let Some(chunk) = content.next().await {
                yield chunk?;
            }
            count += 1;
        }
        if missing > 0 {
            warn!(blobs = missing, "the backup lacks blobs that are missing from the blob store");
        }
        yield Bytes::from(backup::end(count));
    })
}

/// Imports the blobs of a backup. It reads the file with blocking I/O on this thread, because nothing else is running
/// yet.
async fn import(contained: backup::Blobs<BufReader<File>>, data_dir: &Path) -> io::Result<u64> {
    let (contained, import, mut count) = (Arc::new(Mutex::new(contained)), Import::new(data_dir), 0);
    loop {
        let Some(digest) = contained.lock().next_blob().map_err(io::Error::other)? else { return Ok(count) };
        let (digest, contained) = (digest.parse().map_err(io::Error::other)?, Arc::clone(&contained));
        let chunks = std::iter::from_fn(move || contained.lock().next_chunk().transpose());
        let content = stream::iter(chunks).map(|chunk| chunk.map(Bytes::from).map_err(io::Error::other));
        Box::pin(import.put(&digest, content.boxed())).await.map_err(|error| match error {
            blobs::Error::Body(error) => error,
            other => io::Error::other(other),
        })?;
        count += 1;
    }
}
