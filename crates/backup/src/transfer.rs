//! Copies a volume to another host while its writers run, and the last changes after they have stopped.
//!
//! The target keeps each file under its inode number until the final listing arrives, so renames and deletions in
//! between cost nothing.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256};
use rustic_core::repofile::Node;
use serde::{Deserialize, Serialize};

use crate::blocks::{self, BLOCK_BYTES, Cutoff, Seen};
use crate::entry::{self, Entry, FileId, STAGING, file_id};
use crate::protocol;
use crate::unpack::{Sparse, Unpacker};

/// The line that the target prints when the writers should be stopped.
pub const READY: &str = "ready\n";
/// The most passes while the writers run. A pass that sends less than [`LITTLE_BYTES`] is the last.
const LIVE_PASSES: usize = 4;
const LITTLE_BYTES: u64 = 8 << 20;

#[derive(Serialize, Deserialize)]
enum Message {
    /// The body is the file's block with this index.
    Block(FileId, u32),
    /// The file now has this size and fingerprint.
    Complete(FileId, u64, String),
    /// The file no longer exists.
    Gone(FileId),
    Ready,
    /// An entry of the final listing. The body is its path.
    Entry(Box<Node>),
    /// The SHA-256 of all earlier bodies.
    End(String),
}

struct Sender<'a> {
    output: BufWriter<&'a mut dyn Write>,
    digest: Context,
    sent_bytes: u64,
}

/// Sends the volume. A byte on `input` says that its writers have stopped.
pub fn send(root: &Path, input: &mut dyn Read, output: &mut dyn Write) -> io::Result<()> {
    let output = BufWriter::with_capacity(BLOCK_BYTES as usize, output);
    let mut sender = Sender { output, digest: Context::new(&SHA256), sent_bytes: 0 };
    let mut files: HashMap<FileId, Seen> = HashMap::new();
    for _ in 0..LIVE_PASSES {
        let (cutoff, mut earlier) = (Cutoff::take(root)?, std::mem::take(&mut files));
        for entry in entry::walk(root).flatten().filter(|entry| entry.node.is_file()) {
            let id = file_id(&entry.node);
            let Ok(file) = entry.open() else { continue };
            let seen = files.entry(id).or_insert_with(|| earlier.remove(&id).unwrap_or_default());
            if !seen.is_current(&entry.node) {
                sender.file(&entry, &file, seen)?;
                seen.stamp = cutoff.stamp(&entry.node);
            }
        }
        earlier.into_keys().try_for_each(|id| sender.send(&Message::Gone(id), &[]))?;
        if std::mem::take(&mut sender.sent_bytes) < LITTLE_BYTES {
            break;
        }
    }
    sender.send(&Message::Ready, &[])?;
    sender.output.flush()?;
    input.read_exact(&mut [0])?;
    for entry in entry::walk(root) {
        let entry = entry?;
        if entry.node.is_file() {
            let seen = files.entry(file_id(&entry.node)).or_default();
            if !seen.is_current(&entry.node) {
                sender.file(&entry, &entry.open()?, seen)?;
                seen.stamp = entry.node.meta.ctime.map(|changed| (changed, entry.node.meta.size));
            }
        }
        sender.send(&Message::Entry(Box::new(entry.node)), entry.path.as_os_str().as_bytes())?;
    }
    sender.send(&Message::End(hex::encode(sender.digest.clone().finish())), &[])?;
    sender.output.flush()
}

/// Receives a volume into an empty directory. Prints [`READY`], and at the end the checksum of what was sent.
pub fn receive(staging: &Path, input: &mut dyn Read, output: &mut dyn Write) -> io::Result<()> {
    // No volume has an entry of this name.
    let pool = staging.join(STAGING);
    fs::create_dir(&pool)?;
    let pooled = |(device, inode): FileId| -> PathBuf { pool.join(format!("{device}-{inode}")) };
    let open = |id| File::options().read(true).write(true).create(true).truncate(false).open(pooled(id));
    let mismatch = || io::Error::other("the copied files do not match the checksum of the original");
    let (mut input, mut digest, mut unpacker) =
        (BufReader::new(input), Context::new(&SHA256), Unpacker::new(staging)?);
    loop {
        let (message, body) = protocol::read(&mut input)?;
        digest.update(&body);
        match message {
            Message::Block(id, index) => write_block(&open(id)?, u64::from(index) * BLOCK_BYTES, &body)?,
            Message::Complete(id, size, fingerprint) => {
                let (file, mut written) = (open(id)?, Seen::default());
                file.set_len(size)?;
                written.update(&file, size, &mut |_, _| Ok(()))?;
                if written.fingerprint() != fingerprint {
                    return Err(mismatch());
                }
            }
            Message::Gone(id) => fs::remove_file(pooled(id))?,
            Message::Ready => {
                unpacker.file_system.sync()?;
                output.write_all(READY.as_bytes())?;
                output.flush()?;
            }
            Message::Entry(node) => {
                let mut link = |target: &Path| fs::hard_link(pooled(file_id(&node)), target);
                unpacker.add(Path::new(OsStr::from_bytes(&body)), &node, &mut link)?;
            }
            Message::End(checksum) => {
                fs::remove_dir_all(&pool)?;
                if checksum != hex::encode(digest.finish()) {
                    return Err(mismatch());
                }
                if !unpacker.finish()? {
                    return Err(io::Error::other("the volume is a socket or a device, and cannot be copied"));
                }
                return output.write_all(checksum.as_bytes());
            }
        }
    }
}

fn write_block(file: &File, offset: u64, block: &[u8]) -> io::Result<()> {
    if offset >= file.metadata()?.len() {
        Sparse { file, offset }.write_all(block)
    } else {
        file.write_all_at(block, offset)
    }
}

// === impl Sender ===

impl Sender<'_> {
    fn file(&mut self, entry: &Entry, file: &File, seen: &mut Seen) -> io::Result<()> {
        let (id, size, known) = (file_id(&entry.node), entry.node.meta.size, seen.hashes.len());
        let before = (known > 0).then(|| seen.fingerprint());
        let updated = seen.update(file, size, &mut |index, block| {
            // The target's file grows with zeros.
            if index >= known && blocks::is_zero(block) {
                return Ok(());
            }
            self.send(&Message::Block(id, u32::try_from(index).map_err(io::Error::other)?), block)
        });
        updated.map_err(|error| entry::at(&entry.path, &error))?;
        match seen.fingerprint() {
            same if Some(&same) == before.as_ref() => Ok(()),
            fingerprint => self.send(&Message::Complete(id, size, fingerprint), &[]),
        }
    }

    fn send(&mut self, message: &Message, body: &[u8]) -> io::Result<()> {
        self.digest.update(body);
        self.sent_bytes += body.len() as u64;
        self.output.write_all(&protocol::head(message, body.len())?)?;
        self.output.write_all(body)
    }
}
