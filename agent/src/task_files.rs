//! Files that the agent creates for containers: secrets and log router files.
//!
//! They are stored in memory, never on disk, in a per-task directory that only root can enter. Containers see them
//! through bind mounts. Writing a file again overwrites it, and the directory is removed when its task has stopped
//! ([`TaskFiles::remove`]).
//!
//! Unpacked archives have such a directory on disk, because they can be large, and `/run` allows no executables.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use berth_proto::ecs::v1 as ecs;

/// The default file mode, which lets any user in the container read a mounted file.
const FILE_MODE: u32 = 0o444;
/// The mode of a task's directory. Only root can enter it, so containers see only what is mounted from it.
const DIR_MODE: u32 = 0o700;
/// The mode of a directory that is mounted into a container, which lets any container user create files in it.
const SHARED_DIR_MODE: u32 = 0o777;
/// The mount points that are usually tmpfs, each with the subdirectory to use.
const TMPFS_LOCATIONS: [(&str, &str); 2] = [("/run", "berth"), ("/dev/shm", "berth")];
/// Linux's file system type number for tmpfs (`TMPFS_MAGIC`).
const TMPFS_MAGIC: u64 = 0x0102_1994;

/// The files of one container instance's tasks.
#[derive(Debug)]
pub struct TaskFiles {
    dir: PathBuf,
    disk_dir: Option<PathBuf>,
}

// === impl TaskFiles ===

impl TaskFiles {
    /// Opens the directory for an instance's task files. Returns `None` if the host has no writable tmpfs.
    #[must_use]
    pub fn open(instance_id: &str) -> Option<Self> {
        let places = TMPFS_LOCATIONS.iter().filter(|(place, _)| is_tmpfs(Path::new(place)));
        let mut dirs = places.map(|(place, name)| Path::new(place).join(name).join(instance_id));
        let dir = dirs.find(|dir| create_private_directory(dir).is_ok())?;
        Some(Self { dir, disk_dir: None })
    }

    /// Keeps unpacked archives in the agent's data directory.
    pub(crate) fn with_disk(self, data_dir: Option<&Path>) -> Self {
        Self { disk_dir: data_dir.and_then(|dir| std::path::absolute(dir.join("task-files")).ok()), ..self }
    }

    /// Creates a task's directory on disk, and returns its path.
    pub(crate) fn on_disk(&self, task_id: &str) -> io::Result<PathBuf> {
        let dir = self
            .disk_dir
            .as_ref()
            .ok_or_else(|| io::Error::other("the agent has no data directory"))?
            .join(task_id);
        create_private_directory(&dir).map(|()| dir)
    }

    /// Returns the path of a task's file or directory, without creating it.
    #[must_use]
    pub fn path(&self, task_id: &str, name: &str) -> PathBuf {
        self.dir.join(task_id).join(name)
    }

    /// Writes a file of a task and returns its path.
    ///
    /// # Errors
    /// If the file cannot be written, for example because the tmpfs is full.
    pub fn write(&self, task_id: &str, name: &str, content: &[u8]) -> io::Result<PathBuf> {
        create_private_directory(&self.dir.join(task_id))?;
        let path = self.path(task_id, name);
        if path.exists() {
            // An agent without root cannot write to the read-only file of an earlier call.
            fs::set_permissions(&path, Permissions::from_mode(FILE_MODE | 0o200))?;
        }
        fs::write(&path, content)?;
        fs::set_permissions(&path, Permissions::from_mode(FILE_MODE))?;
        Ok(path)
    }

    /// Atomically writes a file of a task that only the agent reads.
    pub(crate) fn write_private(&self, task_id: &str, name: &str, content: &[u8]) -> io::Result<()> {
        create_private_directory(&self.dir.join(task_id))?;
        crate::secret_file::write(&self.path(task_id, name), content)
    }

    /// Writes a file of a task with the encoding, mode and owner that `settings` give.
    ///
    /// # Errors
    /// If the content cannot be decoded or written, or the agent may not change the owner.
    pub fn write_as(
        &self,
        task_id: &str,
        name: &str,
        content: String,
        settings: &ecs::DockerFile,
    ) -> io::Result<PathBuf> {
        let content = if settings.base64() {
            BASE64_STANDARD.decode(content).map_err(|_| io::Error::other("the secret is not valid Base64"))?
        } else {
            content.into_bytes()
        };
        let path = self.write(task_id, name, &content)?;
        let [mode, uid, gid] =
            [settings.mode, settings.uid, settings.gid].map(|one| one.map(i32::unsigned_abs));
        fs::set_permissions(&path, Permissions::from_mode(mode.unwrap_or(FILE_MODE)))?;
        if uid.or(gid).is_some() {
            std::os::unix::fs::chown(&path, uid, gid)?;
        }
        Ok(path)
    }

    /// Creates a directory that a container of the task may write to.
    ///
    /// # Errors
    /// If the directory cannot be created.
    pub fn create_directory(&self, task_id: &str, name: &str) -> io::Result<PathBuf> {
        let path = self.path(task_id, name);
        create_private_directory(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(SHARED_DIR_MODE))?;
        Ok(path)
    }

    /// Returns the ids of the tasks that have files.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn tasks(&self) -> io::Result<Vec<String>> {
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
        let on_disk = self.disk_dir.iter().flat_map(fs::read_dir).flatten();
        fs::read_dir(&self.dir)?.chain(on_disk).map(name).collect()
    }

    /// Removes the files of a task. A failure is only logged, and the call can be retried.
    pub fn remove(&self, task_id: &str) {
        for folder in self.disk_dir.iter().chain([&self.dir]).map(|dir| dir.join(task_id)) {
            if let Err(error) = fs::remove_dir_all(&folder)
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!(folder = %folder.display(), error = %error, "cannot remove a task's files");
            }
        }
    }
}

fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(DIR_MODE).create(path)
}

fn is_tmpfs(path: &Path) -> bool {
    rustix::fs::statfs(path)
        .is_ok_and(|about| u64::try_from(about.f_type).is_ok_and(|kind| kind == TMPFS_MAGIC))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_have_the_right_modes_and_are_removed_with_their_task() {
        let scratch = tempfile::tempdir().unwrap();
        let files = TaskFiles { dir: scratch.path().join("instance"), disk_dir: None }
            .with_disk(Some(scratch.path()));
        let first = files.write("t1", "web-0", b"secret").unwrap();
        assert_eq!(files.write("t1", "web-0", b"again").unwrap(), first);
        assert_eq!(fs::read(&first).unwrap(), b"again");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&first), mode(first.parent().unwrap())), (FILE_MODE, DIR_MODE));
        let folder = files.create_directory("t2", "log").unwrap();
        assert_eq!((mode(&folder), mode(folder.parent().unwrap())), (SHARED_DIR_MODE, DIR_MODE));

        assert_eq!(mode(&files.on_disk("t1").unwrap()), DIR_MODE);
        files.remove("t1");
        assert!(!first.exists() && folder.exists());
        assert_eq!(files.tasks().unwrap(), ["t2"]);
    }

    #[test]
    fn other_file_systems_are_not_mistaken_for_tmpfs() {
        assert!(!is_tmpfs(Path::new("/proc")));
        assert!(!is_tmpfs(Path::new("/does-not-exist")));
    }
}
