//! Reads a Compose project into the model that `docker compose config --format json` prints.
//!
//! Each document is parsed, interpolated and converted to long syntax. The documents are then merged, and defaults are
//! filled in. Unknown keys stay in the model, so the caller can report them together with the unsupported ones.
//!
//! This module uses nothing else of the crate but `json::nearest`: the fuzz target compiles the two on their own.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use serde_json::Value;

mod assemble;
mod check;
mod convert;
mod discover;
mod dotenv;
mod finish;
mod interpolate;
mod limits;
mod merge;
mod reader;
mod schema;
mod shell_split;
mod short_syntax;
mod tree;
mod units;
mod yaml;

use reader::Reader;
pub use tree::{entries, items, text};
pub use units::duration;

type Variables = BTreeMap<String, String>;

/// The command-line options that select a Compose project.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The Compose files in merge order; `-` stands for `stdin`. If empty, the files are searched for as Compose does.
    pub files: Vec<PathBuf>,
    pub name: Option<String>,
    pub profiles: Vec<String>,
    /// The services named on the command line, whose profiles are active too.
    pub services: Vec<String>,
    /// The environment files to read instead of `.env`.
    pub env_files: Vec<PathBuf>,
    pub stdin: Option<String>,
    /// The project's folder, if it is not that of the first file.
    pub dir: Option<PathBuf>,
}

/// A loaded Compose project.
#[derive(Clone, Debug, Default)]
pub struct Project {
    /// The project name, normalised as Compose does it.
    pub name: String,
    /// The project name before normalisation.
    pub given_name: String,
    /// Whether no flag, variable or file names the project.
    pub name_is_from_folder: bool,
    pub dir: PathBuf,
    pub model: Value,
    /// The variables for interpolation. The process environment overrides `.env`.
    pub variables: Variables,
    pub warnings: Vec<String>,
    /// Services that were left out because none of their profiles is active.
    pub disabled: Vec<String>,
    /// Services that another one needs to have completed, whether or not that one is `disabled`.
    pub awaited_jobs: BTreeSet<String>,
    /// The sources of bind mounts that were not written as absolute paths, each with its text in the file.
    pub relative_binds: BTreeMap<PathBuf, String>,
}

/// The loader's access to the local machine: the current directory, environment variables and files.
pub struct Host<'a> {
    pub current_dir: PathBuf,
    pub environment: Variables,
    pub read: &'a dyn Fn(&Path) -> io::Result<Vec<u8>>,
}

/// Loads a project from this machine's files and environment.
pub fn load(options: &Options) -> Result<Project, Vec<String>> {
    let environment = local_variables();
    let current_dir =
        std::env::current_dir().map_err(|error| vec![format!("cannot read the current folder: {error}")])?;
    load_from(options, &Host { current_dir, environment, read: &read_file })
}

/// Returns whether there are Compose files to load, be they valid or not.
pub fn is_found(options: &Options) -> bool {
    let Ok(current_dir) = std::env::current_dir() else { return false };
    let host = Host { current_dir, environment: local_variables(), read: &read_file };
    discover::project(options, &mut Reader::new(&host)).is_ok()
}

/// Reads environment files outside a project. What Compose only warns about is an error, because it changes a value.
pub fn env_file(paths: &[PathBuf]) -> Result<Variables, String> {
    let host = Host { current_dir: PathBuf::new(), environment: local_variables(), read: &read_file };
    let mut reader = Reader::new(&host);
    let mut found = Variables::new();
    for path in paths {
        dotenv::File::required(path).read(&[&host.environment], &mut found, &mut reader)?;
        let shown = path.display();
        if let Some((name, _)) = found.iter().find(|(_, value)| value.contains(char::REPLACEMENT_CHARACTER)) {
            return Err(format!("{shown}: the value of {name} is not valid UTF-8; save the file as UTF-8"));
        }
        if let Some(problem) = &reader.first_problem {
            return Err(format!("{shown}: {problem}. Put a value with a literal `$` in single quotes."));
        }
    }
    Ok(found)
}

fn local_variables() -> Variables {
    std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
        .collect()
}

/// Loads a project from the files and environment of `host`.
pub(crate) fn load_from(options: &Options, host: &Host<'_>) -> Result<Project, Vec<String>> {
    let mut reader = Reader::new(host);
    let loaded = project(options, &mut reader);
    match reader.record("", loaded) {
        Some(project) if reader.errors.is_empty() => Ok(Project { warnings: reader.warnings, ..project }),
        // A mistyped key or an unset variable is often the cause of an error.
        _ => Err([reader.typos, reader.errors, reader.warnings].concat()),
    }
}

/// Returns whether `text` is a Compose file, as opposed to a manifest file of AWS requests, in which `services` is a list.
pub fn is_compose(text: &str) -> bool {
    let is_project = |document: &yaml::Document| {
        document.value["services"].is_object() || document.value["include"].is_array()
    };
    yaml::parse(text, &mut limits::Budget::default()).is_ok_and(|documents| documents.iter().any(is_project))
}

/// Parses the first YAML document of `text`, reading every scalar except null as a string.
pub fn parse_as_text(text: &str) -> Result<Value, String> {
    let documents = yaml::parse_with(text, yaml::Scalars::Text, &mut limits::Budget::default())?;
    Ok(documents.into_iter().next().unwrap_or_default().value)
}

/// Reads a file of bounded size.
pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(limits::FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > limits::FILE_BYTES {
        return Err(io::Error::other(format!("the file is larger than {} MiB", limits::FILE_BYTES >> 20)));
    }
    Ok(bytes)
}

// === impl Project ===

impl Project {
    /// Returns the model with `$` escaped, so that it can be read again as a Compose file.
    pub fn printable(&self) -> Value {
        escaped(&self.model)
    }
}

fn escaped(value: &Value) -> Value {
    match value {
        Value::String(text) => text.replace('$', "$$").into(),
        Value::Array(list) => list.iter().map(escaped).collect(),
        Value::Object(map) => map.iter().map(|(key, value)| (key.clone(), escaped(value))).collect(),
        other => other.clone(),
    }
}

fn project(options: &Options, reader: &mut Reader<'_>) -> Result<Project, String> {
    let discover::ProjectFiles { files, dir, mut variables } = discover::project(options, reader)?;
    let mut sources = Vec::new();
    for path in files {
        sources.push(if path == Path::new("-") {
            assemble::Source::parse("standard input".into(), options.stdin.as_deref().unwrap_or(""), reader)?
        } else {
            assemble::Source::read(path, reader)?
        });
    }

    let name = discover::name(options, &sources, &dir, &variables, reader)?;
    variables.insert(discover::PROJECT_NAME.to_owned(), name.normalised.clone());
    let scope = assemble::Scope { dir: &dir, variables: &variables, parents: &[] };
    let mut model = assemble::model(sources, scope, reader)?;
    model["name"] = name.normalised.clone().into();

    let mut profiles = discover::profiles(options, &variables);
    for key in &options.services {
        profiles.extend(items(&model["services"][key]["profiles"]).map(|name| text(name).to_owned()));
    }
    // This comes before `select`, so that the services of inactive profiles count too.
    let migrations = finish::migrations(&model);
    let disabled = finish::select(&mut model, &profiles);
    finish::services(&mut model, &dir, &variables, reader);
    finish::resources(&mut model, reader);
    convert::omit_defaults(&mut model, &schema::PROJECT);

    // Skip the consistency check after an error: the invalid value was dropped, which would only cause follow-up
    // errors.
    if reader.errors.is_empty() {
        check::project(&model, &disabled, reader);
    }

    let relative_binds = std::mem::take(&mut reader.relative_binds);
    Ok(Project {
        name: name.normalised,
        given_name: name.given,
        name_is_from_folder: name.is_from_folder,
        dir,
        model,
        variables,
        warnings: Vec::new(),
        disabled,
        awaited_jobs: migrations,
        relative_binds,
    })
}

#[cfg(test)]
mod tests;
