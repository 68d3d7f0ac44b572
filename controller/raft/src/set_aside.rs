//! Makes room for data that a controller sets aside. What it set aside earlier may be a last copy, so only an operator
//! deletes it.

use std::path::Path;
use std::{fs, io};

/// Frees the name of the directory `path`, by renaming it to `PATH.N` with the lowest unused number.
pub fn vacate(path: &Path) -> io::Result<()> {
    // `remove_dir` removes only an empty directory.
    if !path.try_exists()? || fs::remove_dir(path).is_ok() {
        return Ok(());
    }
    let mut names = (1..=u32::MAX).map(|number| path.with_added_extension(number.to_string()));
    fs::rename(path, names.find(|name| !name.exists()).ok_or(io::ErrorKind::AlreadyExists)?)
}
