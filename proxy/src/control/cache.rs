//! The on-disk cache of the last routing table. The proxy serves that table until a controller responds.
//!
//! Updates are appended to the file `routes`, which is rewritten when it has doubled in size. Reading stops at the
//! first record with a wrong checksum, so a crash leaves an older table and never a corrupt one. Controllers of older
//! Berth versions send full tables, which are stored in the file `table` instead.

use std::io;
use std::path::{Path, PathBuf};

use berth_proto::rpc::Portable as _;
use berth_proto::traffic::v1::{CacheRecord, Table};
use prost::Message as _;
use ring::digest::{SHA256, digest};

use self::writer::{FileWrite, Writer};

mod writer;

/// The routing table cache in the data directory.
#[derive(Debug)]
pub(crate) struct TableCache {
    directory: PathBuf,
    writer: Writer,
    /// How many more bytes may be appended before the file is rewritten.
    remaining_bytes: usize,
}

/// The name of the file that holds the id of the last proxy process to use this directory.
const PROXY_ID_FILE: &str = "id";
const FULL_TABLE_FILE: &str = "table";
const UPDATES_FILE: &str = "routes";

/// The number of bytes that may always be appended to the cache file before it is rewritten, even if the file is small.
const MIN_APPEND_BYTES: usize = 1 << 20;

// === impl TableCache ===

impl TableCache {
    pub(crate) fn new(folder: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(folder)?;
        Ok(Self { directory: folder.to_owned(), writer: Writer::default(), remaining_bytes: 0 })
    }

    /// Saves this proxy's id, and returns the id of the previous proxy process, or an empty string.
    pub(crate) fn replace_proxy_id(&self, id: &str) -> String {
        let path = self.directory.join(PROXY_ID_FILE);
        let before = std::fs::read_to_string(&path).unwrap_or_default();
        if let Err(error) = std::fs::write(&path, id) {
            tracing::warn!(%error, path = %path.display(), "cannot save the proxy ID");
        }
        before
    }

    /// Loads one full table or a series of updates. Unreadable data is skipped, because a controller will send the
    /// current table.
    pub(super) fn load(&self) -> Vec<Table> {
        // Prefer the file with the full routing table. If the file of incremental updates exists too, it is stale: an
        // older version of the proxy has run since it was written.
        let path = self.directory.join(FULL_TABLE_FILE);
        if let Ok(bytes) = std::fs::read(&path) {
            return match Table::read(&bytes) {
                Ok(table) => vec![table],
                Err(error) => {
                    tracing::warn!(%error, path = %path.display(), "cannot read the cached configuration");
                    Vec::new()
                }
            };
        }

        let bytes = std::fs::read(self.directory.join(UPDATES_FILE)).unwrap_or_default();
        let mut rest = bytes.as_slice();
        let next = || {
            let record = CacheRecord::decode_length_delimited(&mut rest).ok()?;
            let is_intact = digest(&SHA256, &record.table).as_ref() == record.checksum;
            if is_intact { Table::read(&record.table).ok() } else { None }
        };
        std::iter::from_fn(next).collect()
    }

    /// Appends an update to the cache file. Returns false if the caller has to rewrite the whole cache with
    /// [`Self::store`] instead.
    pub(super) fn append(&mut self, update: &Table) -> bool {
        let Some(room) = self.remaining_bytes.checked_sub(update.encoded_len() + 1) else { return false };
        self.remaining_bytes = room;
        self.writer.write(FileWrite {
            path: self.directory.join(UPDATES_FILE),
            bytes: record(update),
            outdates: None,
        })
    }

    /// Replaces the on-disk cache with this routing table, which is either a full table or one update that has all
    /// entries. A write error is only logged, and the table is still served.
    pub(super) fn store(&mut self, table: &Table) {
        let is_update = table.update.is_some();
        let (name, other, bytes) = if is_update {
            (UPDATES_FILE, FULL_TABLE_FILE, record(table))
        } else {
            (FULL_TABLE_FILE, UPDATES_FILE, table.written())
        };
        self.remaining_bytes = if is_update { bytes.len().max(MIN_APPEND_BYTES) } else { 0 };
        self.writer.write(FileWrite {
            path: self.directory.join(name),
            bytes,
            outdates: Some(self.directory.join(other)),
        });
    }
}

fn record(update: &Table) -> Vec<u8> {
    let table = update.written();
    CacheRecord { checksum: digest(&SHA256, &table).as_ref().to_vec(), table }
        .encode_length_delimited_to_vec()
}
