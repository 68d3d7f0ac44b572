//! Reads the blobs (images and S3 objects) that follow the state in a backup, as a stream. Each blob is `DIGEST SIZE\n`
//! followed by its content, and `END COUNT\n` ends the list.

use std::io::{BufRead, Read as _, Seek, SeekFrom};

use ring::digest::{Context, SHA256, SHA512};

use super::{Error, read_line};

const END: &str = "END";
const CHUNK_BYTES: u64 = 256 << 10;

/// A streaming reader of a backup's blobs. Each blob is verified against its digest when its end is reached.
pub struct Blobs<R> {
    /// The remaining input. `None` after the last blob, and for a backup without images.
    input: Option<R>,
    current: Option<CurrentBlob>,
    count: u64,
}

struct CurrentBlob {
    hex: String,
    left: u64,
    hash: Context,
}

/// Returns the `DIGEST SIZE` line that precedes the content of a blob.
#[must_use]
pub fn blob_head(digest: &str, size: u64) -> Vec<u8> {
    format!("{digest} {size}\n").into_bytes()
}

/// Returns the `END COUNT` line that follows the last of `count` blobs.
#[must_use]
pub fn end(count: u64) -> Vec<u8> {
    blob_head(END, count)
}

/// Returns the number in the `END COUNT` line at the end of `input`.
pub(super) fn read_count(input: &mut (impl BufRead + Seek)) -> Result<u64, Error> {
    let (length, mut tail) = (input.seek(SeekFrom::End(0))?, Vec::new());
    input.seek(SeekFrom::Start(length.saturating_sub(end(u64::MAX).len() as u64)))?;
    input.read_to_end(&mut tail)?;
    let tail = String::from_utf8_lossy(&tail);
    tail.rsplit_once(END).and_then(|(_, count)| count.trim().parse().ok()).ok_or(Error::Checksum)
}

// === impl Blobs ===

impl<R: BufRead> Blobs<R> {
    pub(super) fn new(input: Option<R>) -> Self {
        Self { input, current: None, count: 0 }
    }

    /// Skips the rest of the current blob. Returns the digest of the next blob, or `None` after the last.
    pub fn next_blob(&mut self) -> Result<Option<String>, Error> {
        while self.next_chunk()?.is_some() {}
        let Some(input) = &mut self.input else { return Ok(None) };
        let line = read_line(input)?.ok_or(Error::Checksum)?;
        let (name, number) = line.split_once(' ').ok_or(Error::Checksum)?;
        let number: u64 = number.parse().map_err(|_| Error::Checksum)?;
        let (algorithm, hex) = match name.split_once(':') {
            Some(("sha256", hex)) => (&SHA256, hex),
            Some(("sha512", hex)) => (&SHA512, hex),
            None if name == END && number == self.count && input.fill_buf()?.is_empty() => {
                self.input = None;
                return Ok(None);
            }
            _ => return Err(Error::Checksum),
        };
        self.current = Some(CurrentBlob { hex: hex.to_owned(), left: number, hash: Context::new(algorithm) });
        self.count += 1;
        Ok(Some(name.to_owned()))
    }

    /// Returns the next chunk of the current blob, or `None` at its end.
    pub fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, Error> {
        if let Some(ended) = self.current.take_if(|current| current.left == 0) {
            return if hex::encode(ended.hash.finish()) == ended.hex {
                Ok(None)
            } else {
                Err(Error::Checksum)
            };
        }
        let (Some(input), Some(current)) = (&mut self.input, &mut self.current) else { return Ok(None) };
        let length = current.left.min(CHUNK_BYTES);
        let mut chunk = Vec::with_capacity(usize::try_from(length).unwrap_or(0));
        if input.take(length).read_to_end(&mut chunk)? as u64 != length {
            return Err(Error::Checksum);
        }
        current.left -= length;
        current.hash.update(&chunk);
        Ok(Some(chunk))
    }

    /// Verifies all remaining blobs, and returns the total number of blobs in the backup.
    pub fn verify(mut self) -> Result<u64, Error> {
        while self.next_blob()?.is_some() {}
        Ok(self.count)
    }
}
