//! The last table, on disk: what is served until a controller answers.

use std::fs::{OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use berth_proto::rpc::Portable as _;
use berth_proto::traffic::v1::Table;
use prost::Message as _;

/// Where it is kept.
#[derive(Debug)]
pub(crate) struct Kept(PathBuf);

/// The file with the id of the proxy that was here last.
const LAST: &str = "id";

// === impl Kept ===

impl Kept {
    pub(crate) fn new(folder: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(folder)?;
        Ok(Self(folder.join("table")))
    }

    /// Notes who is here now, and gives who was before.
    pub(crate) fn succeed(&self, id: &str) -> String {
        let path = self.0.with_file_name(LAST);
        let before = std::fs::read_to_string(&path).unwrap_or_default();
        if let Err(error) = std::fs::write(&path, id) {
            tracing::warn!(%error, path = %path.display(), "cannot save the proxy ID");
        }
        before
    }

    /// What was kept last. One that cannot be read is as good as none: a controller has the true one.
    pub(crate) fn load(&self) -> Option<Table> {
        let bytes = std::fs::read(&self.0).ok()?;
        Table::read(&bytes)
            .inspect_err(|error| tracing::warn!(%error, path = %self.0.display(), "cannot read the cached configuration"))
            .ok()
    }

    /// Adds the previous targets to the groups that are being handed over after a restore.
    pub(crate) fn carry_over(&self, mut table: Table) -> Table {
        if table.handovers.is_empty() {
            return table;
        }
        let previous = self.load().unwrap_or_default().target_groups;
        for group in &mut table.target_groups {
            let Some(handover) = table.handovers.get(&group.arn) else { continue };
            let same = previous.iter().find(|old| old.arn == group.arn && old.is_secure == group.is_secure);
            let Some(old) = same.filter(|old| !old.targets.is_empty()) else { continue };
            group
                .targets
                .retain(|target| !handover.restored.contains(target) && !old.targets.contains(target));
            group
                .targets
                .extend(old.targets.iter().filter(|target| !handover.stopping.contains(target)).cloned());
            group.zones.extend(old.zones.clone());
            group.hosts.extend(old.hosts.clone());
        }
        table
    }

    /// Written beside and renamed. What cannot be written is served all the same.
    pub(crate) fn store(&self, table: &Table) {
        let beside = self.0.with_extension("tmp");
        let write = || {
            let mut options = OpenOptions::new();
            // The keys of certificates are in it.
            let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&beside)?;
            file.set_permissions(Permissions::from_mode(0o600))?;
            file.write_all(&table.encode_to_vec())
        };
        if let Err(error) = write().and_then(|()| std::fs::rename(&beside, &self.0)) {
            tracing::warn!(%error, path = %self.0.display(), "cannot cache the configuration");
        }
    }
}
