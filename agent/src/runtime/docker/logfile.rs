//! Reads a container's log directly from the files of Docker's `json-file` driver. Docker's logs API reads several
//! times slower than Docker writes, and silently skips files that are rotated away in the meantime.
//!
//! Docker writes to one file and rotates it when it is full: `LOG` becomes `LOG.1`, `LOG.1` becomes `LOG.2`, and the
//! oldest is deleted. An open file stays readable after it is renamed or deleted, so only whole files can be missed,
//! and the reader detects such a gap.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Deserialize;

use super::logs::unix_ns;
use crate::runtime::LogRecord;
use crate::runtime::size::bytes;

/// The number of bytes to read in one batch.
const BATCH_BYTES: usize = 256 << 10;

/// A reader of one container's log files that follows rotation.
pub(super) struct LogFile {
    file: BufReader<File>,
    position: Arc<ReadPosition>,
    /// The current line, which Docker may not have finished writing.
    line: Vec<u8>,
    since_ns: i64,
    /// Whether log data was lost before the next record.
    is_after_gap: bool,
}

/// A reader's position in a container's log files.
pub(super) struct ReadPosition {
    path: PathBuf,
    /// The inode of the file being read, and the number of bytes read from it.
    at: Mutex<(u64, u64)>,
}

/// Returns the maximum number of bytes that Docker retains of a container's log, or `None` if there is no limit.
pub(super) fn max_retained_bytes(config: &HashMap<String, String>) -> Option<u64> {
    let size = config.get("max-size").and_then(|size| bytes(size))?;
    let files = config.get("max-file").map_or(Some(1), |files| files.parse::<u64>().ok())?;
    Some(u64::try_from(size).unwrap_or(u64::MAX).saturating_mul(files))
}

/// One line of a `json-file` log.
#[derive(Deserialize)]
struct Line<'a> {
    #[serde(borrow)]
    log: Cow<'a, str>,
    #[serde(borrow)]
    stream: Cow<'a, str>,
    #[serde(borrow)]
    time: Cow<'a, str>,
}

// === impl LogFile ===

impl LogFile {
    /// Opens a log to read the records written at or after `since_ns`.
    pub(super) fn open(path: &Path, since_ns: i64) -> io::Result<Self> {
        let mut files = files(path)?;
        let is_older = |file: &(File, u64)| written_ns(&file.0).is_some_and(|at| at < since_ns);
        while files.len() > 1 && files.last().is_some_and(is_older) {
            files.pop();
        }
        let (file, inode) = files.pop().ok_or(io::ErrorKind::NotFound)?;
        Ok(Self {
            file: BufReader::with_capacity(BATCH_BYTES, file),
            position: Arc::new(ReadPosition { path: path.to_owned(), at: Mutex::new((inode, 0)) }),
            line: Vec::new(),
            since_ns,
            is_after_gap: false,
        })
    }

    /// Returns a shared handle to this reader's position, which stays current as it reads.
    pub(super) fn position(&self) -> Arc<ReadPosition> {
        Arc::clone(&self.position)
    }

    /// Returns the next batch of records. An empty batch means that the reader has reached the end of the log.
    pub(super) fn read(&mut self) -> io::Result<Vec<LogRecord>> {
        let mut records = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES {
            let length = self.file.read_until(b'\n', &mut self.line)?;
            bytes += length;
            self.position.at.lock().1 += u64::try_from(length).unwrap_or(0);
            if self.line.ends_with(b"\n") {
                let record = self.record();
                records.extend(record);
                self.line.clear();
            } else if length == 0 && !self.advance_to_next_file()? {
                break;
            }
        }
        Ok(records)
    }

    /// Switches to the next file once Docker has rotated the log and the current file is fully read. Returns false if
    /// there is no newer file.
    fn advance_to_next_file(&mut self) -> io::Result<bool> {
        let newer = file_after(&self.position.path, self.position.at.lock().0)?;
        let Some((is_found, (file, inode))) = newer else { return Ok(false) };
        // First read any data that Docker appended to this file before rotating it.
        if !self.file.fill_buf()?.is_empty() {
            return Ok(true);
        }
        self.is_after_gap |= !is_found || !self.line.is_empty();
        self.line.clear();
        self.file = BufReader::with_capacity(BATCH_BYTES, file);
        *self.position.at.lock() = (inode, 0);
        Ok(true)
    }

    fn record(&mut self) -> Option<LogRecord> {
        // Skip lines that are not in Docker's current format. The remaining lines are still usable.
        let line: Line<'_> = serde_json::from_slice(&self.line).ok()?;
        let at_ns = unix_ns(&line.time).unwrap_or_default();
        (at_ns >= self.since_ns).then(|| LogRecord {
            is_stderr: line.stream == "stderr",
            at_ns,
            bytes: Bytes::copy_from_slice(line.log.as_bytes()),
            is_after_gap: std::mem::take(&mut self.is_after_gap),
        })
    }
}

/// Opens all files of a log and returns them with their inodes, newest first.
fn files(path: &Path) -> io::Result<Vec<(File, u64)>> {
    let mut files: Vec<(File, u64)> = Vec::new();
    for number in 0.. {
        let Some(file) = open(path, number)? else { break };
        // A file appears twice if Docker rotates the log during this scan.
        if files.iter().all(|known| known.1 != file.1) {
            files.push(file);
        }
    }
    Ok(files)
}

// === impl ReadPosition ===

impl ReadPosition {
    /// Returns the number of bytes written after this position. If the file being read was deleted, that is the size of
    /// all remaining files.
    pub(super) fn unread(&self) -> io::Result<u64> {
        let (inode, read) = *self.at.lock();
        let mut unread = 0;
        for number in 0.. {
            let Some((file, found)) = open(&self.path, number)? else { break };
            let written = file.metadata()?.len();
            if found == inode {
                return Ok(unread + written.saturating_sub(read));
            }
            unread += written;
        }
        Ok(unread)
    }
}

/// Finds the next newer log file after the one with `inode`. Returns whether the file with `inode` still exists,
/// together with the newer file, or `None` if there is no newer file. The search starts at the newest file, so during a
/// concurrent rotation it may see a file twice but never skips one.
fn file_after(path: &Path, inode: u64) -> io::Result<Option<(bool, (File, u64))>> {
    let mut next = None;
    for number in 0.. {
        match open(path, number)? {
            Some(file) if file.1 == inode => return Ok(next.map(|next| (true, next))),
            Some(file) => next = Some(file),
            None => break,
        }
    }
    Ok(next.map(|next| (false, next)))
}

fn open(path: &Path, number: u32) -> io::Result<Option<(File, u64)>> {
    let name = match number {
        0 => path.to_owned(),
        number => PathBuf::from(format!("{}.{number}", path.display())),
    };
    match File::open(name) {
        Ok(file) => {
            let inode = file.metadata()?.ino();
            Ok(Some((file, inode)))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn written_ns(file: &File) -> Option<i64> {
    let written = file.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
    i64::try_from(written.as_nanos()).ok()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;

    use super::*;

    /// A fake `json-file` log that rotates through at most three files.
    struct Docker {
        dir: tempfile::TempDir,
    }

    impl Docker {
        fn path(&self, number: u32) -> PathBuf {
            let suffix = if number == 0 { String::new() } else { format!(".{number}") };
            self.dir.path().join(format!("c-json.log{suffix}"))
        }

        fn write(&self, second: u32, text: &str) {
            let line =
                format!(r#"{{"log":"{text}\n","stream":"stdout","time":"2026-11-21T20:00:{second:02}.5Z"}}"#);
            let file = fs::OpenOptions::new().create(true).append(true).open(self.path(0));
            writeln!(file.unwrap(), "{line}").unwrap();
        }

        fn rotate(&self) {
            let _ = fs::remove_file(self.path(2));
            let _ = fs::rename(self.path(1), self.path(2));
            fs::rename(self.path(0), self.path(1)).unwrap();
            fs::write(self.path(0), "").unwrap();
        }
    }

    fn read(file: &mut LogFile) -> Vec<(String, bool)> {
        let records = file.read().unwrap();
        let text = |record: &LogRecord| String::from_utf8_lossy(&record.bytes).trim_end().to_owned();
        records.iter().map(|record| (text(record), record.is_after_gap)).collect()
    }

    fn whole(texts: &[&str]) -> Vec<(String, bool)> {
        texts.iter().map(|text| ((*text).to_owned(), false)).collect()
    }

    #[test]
    fn a_reader_follows_rotations_without_losing_lines() {
        let docker = Docker { dir: tempfile::tempdir().unwrap() };
        docker.write(1, "one");
        let mut file = LogFile::open(&docker.path(0), 0).unwrap();
        assert_eq!(read(&mut file), whole(&["one"]));
        assert_eq!(read(&mut file), []);
        docker.write(2, "two");
        docker.rotate();
        docker.write(3, "three");
        docker.rotate();
        docker.write(4, "four");
        assert_eq!(read(&mut file), whole(&["two", "three", "four"]));
    }

    #[test]
    fn unread_bytes_are_counted_across_all_files() {
        let docker = Docker { dir: tempfile::tempdir().unwrap() };
        docker.write(1, "one");
        let mut file = LogFile::open(&docker.path(0), 0).unwrap();
        let (place, line) = (file.position(), fs::metadata(docker.path(0)).unwrap().len());
        assert_eq!(place.unread().unwrap(), line);
        assert_eq!(read(&mut file), whole(&["one"]));
        assert_eq!(place.unread().unwrap(), 0);
        docker.write(2, "two");
        docker.rotate();
        docker.write(3, "333");
        docker.write(4, "444");
        assert_eq!(place.unread().unwrap(), 3 * line);
        assert_eq!(read(&mut file).len(), 3);
        assert_eq!(place.unread().unwrap(), 0);
        let config = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        assert_eq!(max_retained_bytes(&config(&[("max-size", "2m"), ("max-file", "3")])), Some(6 << 20));
        assert_eq!(max_retained_bytes(&config(&[])), None);
    }

    #[test]
    fn files_deleted_before_being_read_are_reported_as_a_gap() {
        let docker = Docker { dir: tempfile::tempdir().unwrap() };
        docker.write(1, "one");
        let mut file = LogFile::open(&docker.path(0), 0).unwrap();
        assert_eq!(read(&mut file), whole(&["one"]));
        for second in 2..=6 {
            docker.rotate();
            docker.write(second, &format!("{second}"));
        }
        let read = read(&mut file);
        assert_eq!(read, [("4".to_owned(), true), ("5".to_owned(), false), ("6".to_owned(), false)]);
    }

    #[test]
    fn a_reopened_log_resumes_at_the_given_time() {
        let docker = Docker { dir: tempfile::tempdir().unwrap() };
        docker.write(1, "one");
        docker.rotate();
        docker.write(2, "two");
        let since = unix_ns("2026-11-21T20:00:02Z").unwrap();
        assert_eq!(read(&mut LogFile::open(&docker.path(0), since).unwrap()), whole(&["two"]));
        assert_eq!(read(&mut LogFile::open(&docker.path(0), 0).unwrap()), whole(&["one", "two"]));
    }
}
