//! Locates the binaries under test.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;

static SELECTED: Mutex<Option<PathBuf>> = Mutex::new(None);

/// Makes [`path`] look in this folder from now on, for a benchmark that compares two builds.
pub fn select(folder: Option<PathBuf>) {
    *SELECTED.lock() = folder;
}

/// Returns the path of a workspace binary: in `BERTH_BIN_DIR` if that is set, otherwise in the target directory of the
/// running executable.
///
/// # Errors
/// If the binary does not exist. `cargo test` builds only the binaries of the test's own package, while `make test`
/// builds all of them.
pub fn path(name: &str) -> Result<PathBuf> {
    let path = binary_dir()?.join(name);
    ensure!(
        path.is_file(),
        "{} is missing: run `cargo build --workspace` first, or `make test`",
        path.display()
    );
    Ok(path)
}

fn binary_dir() -> Result<PathBuf> {
    if let Some(folder) =
        SELECTED.lock().clone().or_else(|| std::env::var_os("BERTH_BIN_DIR").map(PathBuf::from))
    {
        return Ok(folder);
    }
    let own = std::env::current_exe().context("find the file of this program")?;
    let folder = profile_dir(&own).context("this program lies outside a target folder")?;
    Ok(folder.to_owned())
}

/// Returns the directory that Cargo puts binaries into, given the running executable. A test is below it, in
/// `build/PACKAGE/HASH/out`, while a binary such as `berth-bench` is directly in it.
fn profile_dir(own: &Path) -> Option<&Path> {
    let dir = own.parent()?;
    if dir.file_name()? == "out" { dir.ancestors().nth(4) } else { Some(dir) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_binary_directory_is_found_from_tests_and_binaries() {
        let rows = [
            ("/a/target/debug/build/berth-tests/01/out/e2e-01", "/a/target/debug"),
            ("/a/target/release/build/berth-tests/01/out/api-01", "/a/target/release"),
            ("/a/target/debug/berth-soak", "/a/target/debug"),
            ("/a/target/release/berth-bench", "/a/target/release"),
        ];
        for (own, dir) in rows {
            assert_eq!(profile_dir(Path::new(own)), Some(Path::new(dir)), "{own}");
        }
    }
}
