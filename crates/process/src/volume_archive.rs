//! The format of volume backups and moves: a tar archive followed by one block of checksums.
//!
//! `tar` ignores what follows the end of an archive, so a backup can be unpacked without Berth. The last 512 bytes are
//! `BERTH-VOLUME-1\n\0`, the SHA-256 of all bytes before the block, the digest of the file tree, and zeros.

use std::io::{self, Read, Write};

use ring::digest::{Context, SHA256};

/// The size of the trailer: one tar block.
pub const TRAILER_BYTES: usize = 512;
const MAGIC: &[u8; 16] = b"BERTH-VOLUME-1\n\0";
const BUFFER_BYTES: usize = 256 << 10;

/// A SHA-256 digest.
pub type Digest = [u8; 32];

/// The checksums at the end of an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trailer {
    /// The SHA-256 of the tar archive.
    pub archive: Digest,
    /// The digest that the file tree must have after unpacking. `None` for a live backup.
    pub tree: Option<Digest>,
}

/// Copies a tar archive and returns its checksum, for the trailer that must follow it.
pub fn copy(mut from: impl Read, mut to: impl Write) -> io::Result<Digest> {
    let (mut digest, mut buffer) = (Context::new(&SHA256), vec![0; BUFFER_BYTES]);
    loop {
        let read = from.read(&mut buffer)?;
        if read == 0 {
            return Ok(finish(digest));
        }
        digest.update(&buffer[..read]);
        to.write_all(&buffer[..read])?;
    }
}

/// Copies the tar archive out of a volume archive, and checks it against the trailer.
pub fn verify(mut from: impl Read, mut to: impl Write) -> io::Result<Trailer> {
    let (mut digest, mut buffer, mut held) = (Context::new(&SHA256), vec![0; BUFFER_BYTES], 0);
    loop {
        let read = from.read(&mut buffer[held..])?;
        if read == 0 {
            break;
        }
        // Hold back the last `TRAILER_BYTES` read so far, because they may be the trailer.
        let passed = (held + read).saturating_sub(TRAILER_BYTES);
        digest.update(&buffer[..passed]);
        to.write_all(&buffer[..passed])?;
        buffer.copy_within(passed..held + read, 0);
        held = held + read - passed;
    }
    let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, why);
    let trailer = Trailer::parse(&buffer[..held])
        .ok_or_else(|| invalid("the archive is truncated or is not a volume backup"))?;
    if trailer.archive != finish(digest) {
        return Err(invalid("the archive is damaged: its checksum does not match"));
    }
    Ok(trailer)
}

/// Finishes a SHA-256 computation and returns the digest.
pub fn finish(digest: Context) -> Digest {
    digest.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

// === impl Trailer ===

impl Trailer {
    /// Encodes the trailer as the archive's last block.
    pub fn to_bytes(self) -> Vec<u8> {
        let mut block = [&MAGIC[..], &self.archive, &self.tree.unwrap_or_default()].concat();
        block.resize(TRAILER_BYTES, 0);
        block
    }

    /// The archive's checksum in hexadecimal.
    pub fn checksum(&self) -> String {
        hex::encode(self.archive)
    }

    fn parse(block: &[u8]) -> Option<Self> {
        let (archive, rest) = block.strip_prefix(MAGIC)?.split_first_chunk()?;
        let tree = Some(*rest.first_chunk()?).filter(|tree| *tree != Digest::default());
        Some(Self { archive: *archive, tree }).filter(|trailer| trailer.to_bytes() == block)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn intact_archives_verify_and_truncated_or_changed_ones_do_not() {
        let mut random = StdRng::seed_from_u64(1);
        for length in (0..200).map(|step| step * 13 + 1).chain([BUFFER_BYTES - 1, 2 * BUFFER_BYTES + 7]) {
            let mut content = vec![0_u8; length];
            random.fill(&mut content[..]);
            let mut file = Vec::new();
            let trailer = Trailer {
                archive: copy(&content[..], &mut file).unwrap(),
                tree: (length % 2 == 0).then(|| random.random()),
            };
            file.extend(trailer.to_bytes());

            let (head, tail) = file.split_at(random.random_range(0..file.len()));
            let mut unpacked = Vec::new();
            assert_eq!(verify(head.chain(tail), &mut unpacked).unwrap(), trailer);
            assert!(unpacked == content);
            assert!(verify(head, io::sink()).is_err());
            file[random.random_range(0..length)] ^= 1;
            assert!(verify(&file[..], io::sink()).unwrap_err().to_string().contains("checksum"));
        }
    }
}
