//! Writes the folder of an import. Only its owner can read the files, because plain variables often hold passwords.

use std::io::{self, Write as _};
use std::path::Path;

use berth_stack::template::Template;
use serde_json::json;

use super::{Draft, SecretValues};
use crate::cmd::deployment::apply::imported::{INDEX_FILE, VALUES_FILE};
use crate::failure::{Failure, OrUsage as _};

const REPORT_FILE: &str = "not-imported.txt";

pub(super) fn check(dir: &Path, may_replace: bool) -> Result<(), Failure> {
    if dir.exists()
        && dir.read_dir().or_usage(|| format!("reading {}", dir.display()))?.next().is_some()
        && !may_replace
    {
        return Err(Failure::usage(format!("{} is not empty", dir.display()))
            .hint("name another folder with `--to`, or replace the files with `--force`"));
    }
    Ok(())
}

/// Returns the paths of the written files.
pub(super) fn write(
    dir: &Path,
    mut draft: Draft,
    report: &str,
    values: Option<SecretValues>,
    may_replace: bool,
) -> Result<Vec<String>, Failure> {
    let mut files = vec![(REPORT_FILE.to_owned(), report.to_owned())];
    for (stack, template) in draft.templates() {
        let (name, text) = (format!("{stack}.json"), format!("{template:#}\n"));
        Template::parse(&text).map_err(|problem| {
            Failure::rejected(format!("{name}: {problem}")).hint("import fewer services with `--service`")
        })?;
        if text.contains("{{resolve:") {
            return Err(Failure::rejected(format!(
                "{name} would contain `{{{{resolve:`, which a template cannot hold as text"
            )));
        }
        draft.index.stacks.push(name.clone());
        files.push((name, text));
    }
    if let Some(values) = values {
        let ignored = match std::fs::read_to_string(dir.join(".gitignore")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text.or_usage(|| "reading .gitignore".to_owned())?,
        };
        if !ignored.lines().any(|line| line == VALUES_FILE) {
            files.push((".gitignore".to_owned(), format!("{VALUES_FILE}\n{ignored}")));
        }
        files.push((VALUES_FILE.to_owned(), format!("{:#}\n", json!(values))));
    }
    // The index comes last, so that an incomplete folder cannot be applied.
    files.push((INDEX_FILE.to_owned(), format!("{:#}\n", json!(draft.index))));
    store(dir, &files, may_replace).or_usage(|| format!("writing to {}", dir.display()))?;
    Ok(files.iter().map(|(name, _)| dir.join(name).display().to_string()).collect())
}

/// Renames the files into place once all are written, so that a full disk replaces nothing and no link is followed.
fn store(dir: &Path, files: &[(String, String)], may_replace: bool) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;
    let mut staged = Vec::new();
    for (name, text) in files {
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        file.write_all(text.as_bytes())?;
        staged.push((file.into_temp_path(), dir.join(name)));
    }
    for (file, path) in staged {
        let renamed = if may_replace { file.persist(path) } else { file.persist_noclobber(path) };
        renamed?;
    }
    Ok(())
}
