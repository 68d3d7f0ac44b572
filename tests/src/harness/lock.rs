//! Lock files for what all users of a machine share, such as ports and the task network.
//!
//! Any user can lock a file that another has created, so one user's run neither breaks nor disturbs that of another.
//! `tests/runner.py` uses the same folder.

use std::fs::{File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Context as _, Result};

/// Opens the lock file with this name, without locking it.
///
/// # Errors
/// If the file can be neither created nor read.
pub fn open(name: &str) -> Result<File> {
    let folder = std::env::temp_dir().join("berth-test-locks");
    if std::fs::create_dir(&folder).is_ok() {
        std::fs::set_permissions(&folder, Permissions::from_mode(0o777))
            .with_context(|| format!("open {} to all users", folder.display()))?;
    }
    let path = folder.join(name);
    // A lock needs no write access. Creating only new files also follows no link that another user has put there.
    let opened = match File::create_new(&path) {
        Ok(file) => file.set_permissions(Permissions::from_mode(0o644)).map(|()| file),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => File::open(&path),
        Err(error) => Err(error),
    };
    opened.with_context(|| format!("open {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt as _;
    use std::process::Command;

    use super::*;

    const NOBODY: u32 = 65_534;

    #[test]
    fn another_user_waits_for_a_lock_and_then_gets_it() {
        let name = format!("users-{}", std::process::id());
        let path = std::env::temp_dir().join("berth-test-locks").join(&name);
        let can_lock = || {
            let mut flock = Command::new("flock");
            if rustix::process::geteuid().is_root() {
                flock.uid(NOBODY).gid(NOBODY);
            }
            flock.arg("--nonblock").arg(&path).arg("true").status().unwrap().success()
        };
        let lock = open(&name).unwrap();
        lock.lock().unwrap();
        assert!(!can_lock());
        lock.unlock().unwrap();
        assert!(can_lock());
        std::fs::remove_file(path).unwrap();
    }
}
