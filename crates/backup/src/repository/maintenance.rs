//! Retention, verification and repair.

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};

use rustic_core::jiff::Span;
use rustic_core::repofile::{IndexFile, IndexId, SnapshotFile, SnapshotId};
use rustic_core::{
    CheckOptions, FileType, Id, KeepOptions, PruneOptions, ReadBackend as _, ReadSubsetOption,
    RepairIndexOptions,
};

use super::{Point, Repository, snapshot};
use crate::archive;
use crate::backend::{self, Backend, OrIo as _};
use crate::protocol::{Method, Request, sha256};

/// Every backup reads all index files and adds some. A prune merges them.
const INDEX_FILES: usize = 64;
const CHECK_ATTEMPTS: usize = 4;

/// For how many days, weeks and months the last backup is kept. Only periods that have a backup count.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retention {
    pub daily: u16,
    pub weekly: u16,
    pub monthly: u16,
}

/// Returns the IDs of the backups that retention does not keep. It always keeps the newest complete one, those of the 24
/// hours before that one, the one with the ID `verified`, and those outside `lifetime_ms`, which ends now. Earlier ones belong
/// to a deleted volume of the same name, and may be the last copy of its data. Later ones were dated by a wrong clock.
pub fn expired(
    points: &[Point],
    retention: Retention,
    verified: &str,
    lifetime_ms: RangeInclusive<i64>,
) -> io::Result<Vec<String>> {
    let mut options = KeepOptions::default().keep_last(1).keep_within(Span::new().hours(24));
    options.keep_daily = Some(retention.daily.into());
    options.keep_weekly = Some(retention.weekly.into());
    options.keep_monthly = Some(retention.monthly.into());
    let now = snapshot(&Point { at_ms: *lifetime_ms.end(), ..Point::default() })?.time;
    let mut ids = Vec::new();
    // Dumps, copies of files and incomplete backups cannot stand in for each other.
    let kind = |point: &Point| {
        if point.lacks.is_empty() { u8::from(point.summary.method == Method::Dump) } else { 2 }
    };
    for wanted in 0..3 {
        let alike = points.iter().filter(|point| kind(point) == wanted && lifetime_ms.contains(&point.at_ms));
        let labelled = alike.map(|point| Ok(SnapshotFile { label: point.id.clone(), ..snapshot(point)? }));
        let judged = options.apply(labelled.collect::<io::Result<_>>()?, &now).or_io()?;
        ids.extend(judged.into_iter().filter(|one| !one.keep).map(|one| one.snapshot.label));
    }
    ids.retain(|id| id != verified);
    Ok(ids)
}

// === impl Repository ===

impl Repository {
    pub fn forget(&self, ids: &[String]) -> io::Result<()> {
        let ids: Vec<SnapshotId> = ids.iter().filter_map(|id| id.parse().ok()).collect();
        self.inner.delete_snapshots(&ids).or_io()
    }

    pub fn has_many_index_files(&self) -> io::Result<bool> {
        Ok(self.inner.list::<IndexId>().or_io()?.count() > INDEX_FILES)
    }

    /// Marks unused data, and deletes what was marked a day ago. A restore may run meanwhile, but no backup.
    pub fn prune(&self) -> io::Result<()> {
        let options = PruneOptions::default();
        self.inner.prune(&options, self.inner.prune_plan(&options).or_io()?).or_io()
    }

    /// Deletes the packs at these paths, except those that an index lists. Unlike a prune, it needs no room in the store.
    pub fn discard(&self, mut paths: BTreeSet<String>) -> io::Result<()> {
        for index in self.inner.stream_files::<IndexFile>().or_io()? {
            let (_, index) = index.or_io()?;
            for pack in index.packs.iter().chain(&index.packs_to_delete) {
                paths.remove(&backend::path(FileType::Pack, &pack.id));
            }
        }
        paths.into_iter().try_for_each(|path| self.server.call(Request::Remove(path), Vec::new()).map(drop))
    }

    /// Downloads, decrypts and checks all data of all backups.
    pub fn verify(&self) -> io::Result<()> {
        self.verify_part(0, 1)
    }

    /// Checks that no file of any backup is missing, and reads one of `parts` equal parts of the data.
    pub fn verify_part(&self, part: u32, parts: u32) -> io::Result<()> {
        let keys = Backend::new(&self.server).list(FileType::Key).or_io()?;
        if keys.is_empty() || !self.damaged(FileType::Key)?.is_empty() {
            return Err(io::Error::other("the key file that the passphrase opens is missing or damaged"));
        }
        let options = CheckOptions::default()
            .read_data(true)
            .read_data_subset(ReadSubsetOption::IdSubSet((part, parts)));
        let mut results = despite_panics(|| self.inner.check(options))?.or_io()?;
        // No backup needs a pack that is marked for deletion, and rustic's second prune forgets the size of one that an
        // interrupted backup has left.
        results.0.retain(|(_, error)| !error.to_string().contains("marked to delete: true"));
        if results.is_ok().is_ok() {
            return Ok(());
        }
        // Warnings are about the leftovers of interrupted backups. rustic does not export the type of a level.
        results.0.retain(|(level, _)| format!("{level:?}") == "Error");
        let first = results.0.first().map(|(_, error)| error.to_string()).unwrap_or_default();
        // rustic recommends its own repair, which must not run beside Berth's backups.
        let line = first.lines().next().and_then(|line| line.split(" To repair").next()).unwrap_or_default();
        Err(io::Error::other(format!("the backups are damaged: {line}")))
    }

    /// Moves damaged files, and the snapshots that need them, to the folder `damaged`. Later backups then store the
    /// affected data again, instead of referring to it. Nothing else may use the repository meanwhile.
    pub fn repair(&self) -> io::Result<()> {
        for kind in [FileType::Key, FileType::Pack] {
            self.damaged(kind)?.iter().try_for_each(|id| self.set_aside(kind, id))?;
        }
        for id in self.inner.list::<IndexId>().or_io()? {
            if self.inner.get_file::<IndexFile>(&id).is_err() {
                self.set_aside(FileType::Index, &id)?;
            }
        }
        self.inner.repair_index(&RepairIndexOptions::default().read_all(true), false).or_io()?;
        let indexed = self.indexed()?;
        for id in self.inner.list::<SnapshotId>().or_io()? {
            let whole = self.inner.get_file::<SnapshotFile>(&id).or_io().and_then(|snapshot| {
                archive::visit(&indexed, &snapshot.tree.to_hex(), &mut |_, node| {
                    node.content
                        .iter()
                        .flatten()
                        .try_for_each(|id| indexed.get_index_entry(id).map(drop).or_io())
                })
            });
            if whole.is_err() {
                self.set_aside(FileType::Snapshot, &id)?;
            }
        }
        Ok(())
    }

    /// Returns the files whose content does not match their name.
    fn damaged(&self, kind: FileType) -> io::Result<Vec<Id>> {
        let (backend, mut damaged) = (Backend::new(&self.server), Vec::new());
        for id in backend.list(kind).or_io()? {
            if sha256(&backend.read_full(kind, &id).or_io()?) != id.to_hex().as_str() {
                damaged.push(id);
            }
        }
        Ok(damaged)
    }

    fn set_aside(&self, kind: FileType, id: &Id) -> io::Result<()> {
        let (path, content) =
            (backend::path(kind, id), Backend::new(&self.server).read_full(kind, id).or_io()?);
        self.server.call(Request::Write(format!("damaged/{path}")), vec![content])?;
        self.server.call(Request::Remove(path), Vec::new()).map(drop)
    }
}

/// rustic's check gives its threads 100 ms to end, and panics if a busy machine needs longer. It only reads, so it is repeated.
fn despite_panics<T>(check: impl Fn() -> T) -> io::Result<T> {
    (0..CHECK_ATTEMPTS).find_map(|_| catch_unwind(AssertUnwindSafe(&check)).ok()).ok_or_else(|| {
        io::Error::other("the check of the backups did not finish; the machine may be overloaded")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_panics_is_repeated_a_few_times() {
        for (panics, has_result) in [(CHECK_ATTEMPTS - 1, true), (CHECK_ATTEMPTS, false)] {
            let attempts = std::cell::Cell::new(0);
            let result = despite_panics(|| assert!(attempts.replace(attempts.get() + 1) >= panics));
            assert_eq!(result.is_ok(), has_result);
        }
    }
}
