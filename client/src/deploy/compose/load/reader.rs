//! The state while loading one Compose project: file access, the work budget, and the errors and warnings so far.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use super::Host;
use super::limits::{Budget, FILE_COST, MAX_MESSAGES};
use crate::json::nearest::suggestion;

pub(super) struct Reader<'a> {
    pub host: &'a Host<'a>,
    pub(super) budget: Budget,
    pub errors: Vec<String>,
    pub warnings: Vec<String>,
    /// Unknown keys that resemble known ones. They are shown only if loading fails, because otherwise the caller finds them.
    pub(super) typos: Vec<String>,
    unknown_keys: usize,
    /// The first warning without what was done about it, for a caller that makes it an error.
    pub(super) first_problem: Option<String>,
    pub(super) relative_binds: BTreeMap<PathBuf, String>,
}

/// Removes `.` and `..` from a path without accessing the file system.
pub(super) fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir if cleaned.has_root() || cleaned.file_name().is_some() => {
                cleaned.pop();
            }
            other => cleaned.push(other),
        }
    }
    cleaned
}

// === impl Reader ===

impl<'a> Reader<'a> {
    pub(super) fn new(host: &'a Host<'a>) -> Self {
        Self {
            host,
            budget: Budget::default(),
            errors: Vec::new(),
            warnings: Vec::new(),
            typos: Vec::new(),
            unknown_keys: 0,
            first_problem: None,
            relative_binds: BTreeMap::new(),
        }
    }

    pub(super) fn warn(&mut self, message: String) {
        self.first_problem.get_or_insert_with(|| message.clone());
        add(&mut self.warnings, message);
    }

    pub(super) fn note_unknown_key<'k>(
        &mut self,
        path: &str,
        key: &str,
        known: impl Iterator<Item = &'k str>,
    ) {
        self.unknown_keys += 1;
        if self.unknown_keys > MAX_MESSAGES {
            return;
        }
        let meant = suggestion(key, known);
        if !meant.is_empty() {
            add(&mut self.typos, format!("{path}: unknown key{meant}"));
        }
    }

    /// Warns of a problem, and says in a second sentence what is done instead.
    pub(super) fn warn_with_fallback(&mut self, problem: String, fallback: &str) {
        add(&mut self.warnings, format!("{problem}. {fallback}"));
        self.first_problem.get_or_insert(problem);
    }

    pub(super) fn fail(&mut self, path: &str, message: &str) {
        let message = match self.budget.spend(message.len()) {
            Err(exhausted) => exhausted,
            Ok(()) if path.is_empty() => message.to_owned(),
            Ok(()) => format!("{path}: {message}"),
        };
        add(&mut self.errors, message);
    }

    /// Records the error of `result`, if any, so that loading can continue and find further errors.
    pub(super) fn record<T>(&mut self, path: &str, result: Result<T, String>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(message) => {
                self.fail(path, &message);
                None
            }
        }
    }

    /// Reads a text file. Returns `None` if the file does not exist.
    pub(super) fn read_optional(&mut self, path: &Path) -> Result<Option<String>, String> {
        self.budget.spend(FILE_COST)?;
        match (self.host.read)(path) {
            Ok(bytes) => {
                self.budget.spend(bytes.len())?;
                Ok(Some(decode(&bytes)))
            }
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::IsADirectory) => Ok(None),
            Err(error) => Err(format!("cannot read {}: {error}", path.display())),
        }
    }

    pub(super) fn read_required(&mut self, path: &Path) -> Result<String, String> {
        self.read_optional(path)?.ok_or_else(|| format!("cannot read {}: no such file", path.display()))
    }

    /// Makes a path from a Compose file absolute, relative to `dir`. Expands a leading `~`.
    pub(super) fn absolute(&self, dir: &Path, path: &str) -> Result<String, String> {
        let joined = match path.strip_prefix('~') {
            Some(rest) => {
                let home = self.host.environment.get("HOME").ok_or("cannot expand `~`: HOME is not set")?;
                PathBuf::from(format!("{home}/{rest}"))
            }
            None if path.starts_with('/') => return Ok(path.to_owned()),
            None => dir.join(path),
        };
        clean(&joined).into_os_string().into_string().map_err(|_| "the path is not valid UTF-8".to_owned())
    }
}

fn add(messages: &mut Vec<String>, message: String) {
    if messages.len() < MAX_MESSAGES && !messages.contains(&message) {
        messages.push(message);
    }
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark. Each invalid byte becomes U+FFFD, as it does when Compose passes it
/// to Docker.
fn decode(bytes: &[u8]) -> String {
    let wide = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    match bytes {
        [0xFF, 0xFE, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => wide(rest, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, rest @ ..] | rest => rest
            .utf8_chunks()
            .flat_map(|chunk| {
                chunk.valid().chars().chain(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER))
            })
            .collect(),
    }
}
