//! The name of the volume in a backup file.
//!
//! The name is a comment in a pax global header at the start of the archive. `tar` skips it and the checksum covers it,
//! so agents of any release restore such a file.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write};
use std::path::Path;

use berth_process::volume_archive::{self, TRAILER_BYTES, Trailer};
use ring::digest::{Context, SHA256};

use crate::failure::{Failure, OrUsage as _};

const BLOCK_BYTES: usize = 512;
const COMMENT: &str = " comment=Berth volume ";

struct Hasher(Context);

/// Returns the blocks that name a volume.
pub(super) fn blocks(name: &str) -> io::Result<Vec<u8>> {
    // A pax record starts with its own length, including the digits of that length.
    let rest = format!("{COMMENT}{name}\n");
    let with_digits = |length: usize| rest.len() + length.to_string().len();
    let record = format!("{}{rest}", with_digits(with_digits(rest.len())));
    let mut header = tar::Header::new_ustar();
    header.set_path("pax_global_header")?;
    header.set_entry_type(tar::EntryType::XGlobalHeader);
    header.set_mode(0o644);
    header.set_size(record.len() as u64);
    header.set_cksum();
    let mut blocks = [&header.as_bytes()[..], record.as_bytes()].concat();
    blocks.resize(blocks.len().next_multiple_of(BLOCK_BYTES), 0);
    Ok(blocks)
}

/// Verifies the archive that follows `label` in a file, and extends its checksum to the label.
pub(super) fn seal(mut file: &File, label: &[u8]) -> io::Result<Trailer> {
    let mut whole = Hasher(Context::new(&SHA256));
    whole.0.update(label);
    file.seek(SeekFrom::Start(label.len() as u64))?;
    let received = volume_archive::verify(file, &mut whole)?;
    let trailer = Trailer { archive: volume_archive::finish(whole.0), ..received };
    let end = file.stream_position()?;
    file.seek(SeekFrom::Start(end - TRAILER_BYTES as u64))?;
    file.write_all(&trailer.to_bytes())?;
    Ok(trailer)
}

/// Fails if the file names another volume. Files of earlier releases name none.
pub(super) fn check(file: &Path, volume: &str) -> Result<(), Failure> {
    let mut start = Vec::new();
    let read = File::open(file).and_then(|file| file.take(2 * BLOCK_BYTES as u64).read_to_end(&mut start));
    read.or_usage(|| format!("reading {}", file.display()))?;
    let Some(other) = name(&start).filter(|name| *name != volume) else { return Ok(()) };
    let text = format!("{} is a backup of volume {}, not of {volume}", file.display(), other.escape_debug());
    Err(Failure::usage(text).hint(format!("add --force to replace the data of {volume} with it")))
}

fn name(start: &[u8]) -> Option<&str> {
    let (header, record) = start.split_at_checked(BLOCK_BYTES)?;
    let (_, rest) = str::from_utf8(record).ok()?.split_once(COMMENT)?;
    rest.lines()
        .next()
        .filter(|_| tar::Header::from_byte_slice(header).entry_type().is_pax_global_extensions())
}

// === impl Hasher ===

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_accepted_for_its_own_volume_and_an_unnamed_one_for_any() {
        for label in [blocks("cache").unwrap(), Vec::new()] {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            file.write_all(&label).unwrap();
            let archive = volume_archive::copy(&[7; 2048][..], &mut file).unwrap();
            file.write_all(&Trailer { archive, tree: Some([1; 32]) }.to_bytes()).unwrap();
            let sealed = seal(file.as_file(), &label).unwrap();
            assert_eq!(volume_archive::verify(file.reopen().unwrap(), io::sink()).unwrap(), sealed);
            assert!(check(file.path(), "cache").is_ok());
            assert_eq!(check(file.path(), "db").is_ok(), label.is_empty());
        }
    }

    #[test]
    fn the_label_is_a_valid_pax_record_for_every_length_of_name() {
        for length in 1..=255 {
            let label = blocks(&"a".repeat(length)).unwrap();
            let mut archive = tar::Archive::new(&label[..]);
            let mut entry = archive.entries().unwrap().next().unwrap().unwrap();
            assert_eq!(
                entry.pax_extensions().unwrap().unwrap().next().unwrap().unwrap().key(),
                Ok("comment")
            );
            assert_eq!(name(&label).map(str::len), Some(length));
        }
    }
}
