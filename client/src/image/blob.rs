//! The bytes of a layer as the registry stores them. All functions in this module do blocking I/O.
//!
//! Compression is deterministic, so the same layer always gets the same digest.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::archive::{Compression, Extent, Layer};

/// The gzip compression level for layers. Level 3 is about twice as fast as gzip's default of 6, and layers are only a
/// few percent larger. Changing the level gives every image a new digest.
const GZIP_LEVEL: u32 = 3;
/// The size of the chunks that are fed to the compressor. It must not change: the compressed bytes, and so the digests,
/// depend on it.
const CHUNK_BYTES: u64 = 256 << 10;

/// The digest and size of a blob, as a manifest lists them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Descriptor {
    pub digest: String,
    pub size: u64,
}

/// A blob's descriptor and the file that holds its bytes.
#[derive(Clone, Debug)]
pub struct Blob {
    pub(super) descriptor: Descriptor,
    file: Arc<File>,
    offset: u64,
}

// === impl Descriptor ===

impl Descriptor {
    pub fn of(bytes: &[u8]) -> Self {
        let mut hashed = HashingWriter::new(io::sink());
        hashed.add(bytes);
        hashed.finish().0
    }
}

// === impl Blob ===

impl Blob {
    pub(super) fn of_bytes(bytes: &[u8]) -> io::Result<Self> {
        let mut file = tempfile::tempfile()?;
        file.write_all(bytes)?;
        Ok(Self { descriptor: Descriptor::of(bytes), file: Arc::new(file), offset: 0 })
    }

    /// Returns the blob of a layer. A compressed layer is used unchanged. An uncompressed layer is verified, and then
    /// compressed into a temporary file.
    pub(super) fn of_layer(archive: Arc<File>, layer: &Layer) -> io::Result<Self> {
        if layer.compression != Compression::None {
            let (descriptor, _) = copy(Section(&archive, layer.extent), io::sink())?;
            return Ok(Self { descriptor, file: archive, offset: layer.extent.offset });
        }
        Self::compress(Section(&archive, layer.extent), &layer.diff_id)
    }

    /// Returns the blob of a layer that Docker has compressed for a push. Docker's gzip differs from ours, so the layer
    /// is compressed again. The image then has the same digest as after `docker save`.
    pub(super) fn of_pushed_layer(file: &File, layer: &Layer) -> io::Result<Self> {
        Self::compress(MultiGzDecoder::new(Section(file, layer.extent)), &layer.diff_id)
    }

    fn compress(layer: impl Read, diff_id: &str) -> io::Result<Self> {
        let target = HashingWriter::new(BufWriter::new(tempfile::tempfile()?));
        let encoder = GzEncoder::new(target, flate2::Compression::new(GZIP_LEVEL));
        let (plain, encoder) = copy(layer, encoder)?;
        if plain.digest != diff_id {
            let problem = format!("it is damaged: its digest is {}", plain.digest);
            return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
        }
        let (descriptor, file) = encoder.finish()?.finish();
        Ok(Self { descriptor, file: Arc::new(file.into_inner()?), offset: 0 })
    }

    /// Reads at most `limit` bytes of the blob, starting at offset `from`.
    pub fn part(&self, from: u64, limit: u64) -> io::Result<Vec<u8>> {
        read(&self.file, self.offset + from, limit.min(self.descriptor.size.saturating_sub(from)))
    }
}

// === impl HashingWriter ===

/// A writer that computes the descriptor of the bytes written through it.
pub(super) struct HashingWriter<W> {
    target: W,
    hash: Context,
    size: u64,
}

impl<W> HashingWriter<W> {
    pub(super) fn new(target: W) -> Self {
        Self { target, hash: Context::new(&SHA256), size: 0 }
    }

    fn add(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        self.size += bytes.len() as u64;
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn finish(self) -> (Descriptor, W) {
        let hex = hex::encode(self.hash.finish());
        (Descriptor { digest: format!("sha256:{hex}"), size: self.size }, self.target)
    }
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.target.write(bytes)?;
        self.add(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.target.flush()
    }
}

// === impl Section ===

/// Reads the rest of an extent of a file.
struct Section<'a>(&'a File, Extent);

impl Read for Section<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(file, rest) = self;
        let length = buffer.len().min(usize::try_from(rest.size).unwrap_or(usize::MAX));
        file.read_exact_at(&mut buffer[..length], rest.offset)?;
        rest.offset += length as u64;
        rest.size -= length as u64;
        Ok(length)
    }
}

fn copy<W: Write>(mut source: impl Read, target: W) -> io::Result<(Descriptor, W)> {
    let mut hashed = HashingWriter::new(target);
    let mut chunk = Vec::new();
    while source.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0 {
        hashed.write_all(&chunk)?;
        chunk.clear();
    }
    Ok(hashed.finish())
}

/// Reads at an offset without seeking, because several threads share one archive file.
pub(super) fn read(file: &File, offset: u64, size: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(size).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, offset)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blob(padding: usize, content: &[u8], diff_id: &str, compression: Compression) -> io::Result<Blob> {
        let mut archive = tempfile::tempfile().unwrap();
        archive.write_all(&[&vec![1; padding], content, b"next entry"].concat()).unwrap();
        let extent = Extent { offset: padding as u64, size: content.len() as u64 };
        Blob::of_layer(Arc::new(archive), &Layer { diff_id: diff_id.to_owned(), extent, compression })
    }

    #[test]
    fn a_layer_is_compressed_to_the_same_blob_wherever_it_is_in_an_archive() {
        let content: Vec<u8> = (0..70_000_u32).flat_map(|number| (number / 7).to_le_bytes()).collect();
        let diff_id = Descriptor::of(&content).digest;
        let first = blob(0, &content, &diff_id, Compression::None).unwrap();
        assert_eq!(blob(512, &content, &diff_id, Compression::None).unwrap().descriptor, first.descriptor);
        let bytes = [first.part(0, 100).unwrap(), first.part(100, u64::MAX).unwrap()].concat();
        assert_eq!(Descriptor::of(&bytes), first.descriptor);
        assert_eq!(bytes[4..8], [0; 4], "the gzip header has no time");
        let mut unpacked = Vec::new();
        flate2::read::GzDecoder::new(bytes.as_slice()).read_to_end(&mut unpacked).unwrap();
        assert!(unpacked == content);

        let unchanged = blob(512, &bytes, &diff_id, Compression::Gzip).unwrap();
        assert_eq!((unchanged.part(0, u64::MAX).unwrap(), unchanged.descriptor), (bytes, first.descriptor));
    }

    #[test]
    fn a_layer_that_docker_has_compressed_for_a_push_gives_the_same_blob() {
        let content: Vec<u8> = (0..200_000_u32).flat_map(|number| (number / 7).to_le_bytes()).collect();
        let diff_id = Descriptor::of(&content).digest;
        let saved = blob(0, &content, &diff_id, Compression::None).unwrap();

        let mut encoder = GzEncoder::new(tempfile::tempfile().unwrap(), flate2::Compression::fast());
        encoder.write_all(&content).unwrap();
        let file = encoder.finish().unwrap();
        let extent = Extent { offset: 0, size: file.metadata().unwrap().len() };
        let pushed = Blob::of_pushed_layer(&file, &Layer { diff_id, extent, compression: Compression::Gzip });
        assert_eq!(pushed.unwrap().descriptor, saved.descriptor);
    }

    #[test]
    fn a_layer_that_does_not_match_its_digest_is_rejected() {
        let error = blob(0, b"damaged", &Descriptor::of(b"intact").digest, Compression::None).unwrap_err();
        assert!(error.to_string().contains("damaged"), "{error}");
    }
}
