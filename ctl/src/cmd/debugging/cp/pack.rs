//! Packs local files into a tar archive, and streams it in chunks.

use std::io::{self, BufWriter, Write};
use std::path::Path;

use tokio::sync::mpsc;

use crate::exec_stream::CHUNK_BYTES;
use crate::failure::{Failure, OrUsage as _};

/// A writer that sends its bytes to a channel, and blocks while the channel is full.
struct ChunkWriter(mpsc::Sender<Vec<u8>>);

/// Packs the file or directory tree at `local`, naming it `name` in the archive. Symbolic links are not followed.
pub(super) fn pack(local: &Path, name: &Path, sender: mpsc::Sender<Vec<u8>>) -> Result<(), Failure> {
    let written = write(local, name, sender);
    match written {
        // The receiver of the archive chunks has stopped, and reports its own error.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.or_usage(|| format!("reading {}", local.display())),
    }
}

fn write(local: &Path, name: &Path, sender: mpsc::Sender<Vec<u8>>) -> io::Result<()> {
    let mut archive = tar::Builder::new(BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(sender)));
    archive.follow_symlinks(false);
    if std::fs::symlink_metadata(local)?.is_dir() {
        archive.append_dir_all(name, local)?;
    } else {
        archive.append_path_with_name(local, name)?;
    }
    archive.into_inner()?.flush()
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = self.0.blocking_send(bytes.to_vec());
        taken.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
