//! Measures how much disk space a directory tree takes.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;

/// The time for all trees of one report, which must arrive before the caller's timeout.
const PATIENCE: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    pub bytes: u64,
    /// The newest modification, in Unix seconds.
    pub modified_s: i64,
}

/// Measures trees until its time is up.
#[derive(Debug)]
pub struct Survey {
    deadline: Instant,
    problem: Option<String>,
}

/// Quotes a path for the command that deletes its tree.
pub fn quoted(path: &str) -> String {
    format!("'{}'", path.replace('\'', r"'\''"))
}

impl Survey {
    pub fn start() -> Self {
        Self { deadline: Instant::now() + PATIENCE, problem: None }
    }

    /// Follows no symbolic link, and enters no other file system. Blocks.
    pub fn measure(&mut self, root: &Path) -> Footprint {
        let (mut total, mut device, mut open) = (Footprint::default(), None, Vec::new());
        let mut next = Some(root.to_owned());
        loop {
            if Instant::now() >= self.deadline {
                self.problem = Some(format!(
                    "there are too many files to count in {PATIENCE:?}, so some sizes are too low"
                ));
                return total;
            }
            // A file may vanish at any time.
            if let Some(path) = next.take()
                && let Ok(found) = fs::symlink_metadata(&path)
                && found.dev() == *device.get_or_insert_with(|| found.dev())
            {
                total.bytes += found.blocks() * 512 / if found.is_dir() { 1 } else { found.nlink().max(1) };
                total.modified_s = total.modified_s.max(found.mtime());
                match found.is_dir().then(|| fs::read_dir(&path)) {
                    Some(Ok(entries)) => open.push(entries),
                    Some(Err(error)) => {
                        self.problem = Some(format!("cannot read {}: {error}", path.display()))
                    }
                    None => {}
                }
            }
            let Some(entries) = open.last_mut() else { return total };
            match entries.next() {
                Some(Ok(entry)) => next = Some(entry.path()),
                _ => drop(open.pop()),
            }
        }
    }

    /// Returns why some sizes are too low, or nothing.
    pub fn finish(self) -> String {
        self.problem.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_counts_once_whatever_links_to_it() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        fs::create_dir_all(path("a/b")).unwrap();
        fs::write(path("a/b/file"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(path("a/b/file"), path("copy")).unwrap();
        std::os::unix::fs::symlink(root.path(), path("a/loop")).unwrap();
        let mut survey = Survey::start();
        assert_eq!(survey.measure(root.path()).bytes >> 20, 1);
        survey.deadline = Instant::now();
        survey.measure(root.path());
        assert!(survey.finish().contains("too low"));
    }
}
