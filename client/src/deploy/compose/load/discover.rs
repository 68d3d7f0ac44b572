//! Finds a Compose project's files, variables, name and profiles from flags, `COMPOSE_*` variables and the current
//! directory.

use std::path::{Path, PathBuf};

use super::assemble::Source;
use super::reader::{Reader, clean};
use super::{Options, Variables, dotenv, interpolate};

pub(super) const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";
/// The default Compose file names, in Compose's order of preference.
const FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

pub(super) struct ProjectFiles {
    pub files: Vec<PathBuf>,
    pub dir: PathBuf,
    pub variables: Variables,
}

pub(super) struct Name {
    pub given: String,
    pub normalised: String,
    pub is_from_folder: bool,
}

pub(super) fn project(options: &Options, reader: &mut Reader<'_>) -> Result<ProjectFiles, String> {
    let current = &reader.host.current_dir;
    let absolute =
        |path: &Path| if path == Path::new("-") { path.to_owned() } else { clean(&current.join(path)) };
    let folder_of = |files: &[PathBuf]| {
        // Only `-`, which is standard input, is not absolute.
        let first = files.iter().find(|path| path.is_absolute());
        first.and_then(|path| path.parent()).unwrap_or(current).to_owned()
    };
    let mut variables = reader.host.environment.clone();
    let mut env_files = options.env_files.clone();
    if env_files.is_empty() {
        env_files = list(&variables, "COMPOSE_ENV_FILES", ",").map(PathBuf::from).collect();
    }
    let env_files: Vec<PathBuf> = env_files.iter().map(|path| absolute(path)).collect();
    let mut files: Vec<PathBuf> = options.files.iter().map(|path| absolute(path)).collect();

    // `.env` may name the Compose files, and the directory of those files may have a second `.env`.
    let given = options.dir.as_ref().map(|dir| clean(&current.join(dir)));
    let start = given.clone().unwrap_or_else(|| folder_of(&files));
    add_variables(&env_files, &start, &mut variables, reader)?;
    if files.is_empty() {
        let separator = variables.get("COMPOSE_PATH_SEPARATOR").filter(|text| !text.is_empty());
        let named = list(&variables, "COMPOSE_FILE", separator.map_or(":", String::as_str));
        files = named.map(|path| absolute(Path::new(path))).collect();
    }
    if files.is_empty() {
        files = search(&start, reader)?;
    }

    let dir = given.unwrap_or_else(|| folder_of(&files));
    if dir != start && env_files.is_empty() {
        add_variables(&[], &dir, &mut variables, reader)?;
    }
    Ok(ProjectFiles { files, dir, variables })
}

pub(super) fn name(
    options: &Options,
    sources: &[Source],
    dir: &Path,
    variables: &Variables,
    reader: &mut Reader<'_>,
) -> Result<Name, String> {
    let explicit = options.name.iter().chain(variables.get(PROJECT_NAME)).find(|name| !name.is_empty());
    let documents = sources.iter().flat_map(|source| &source.documents);
    let written =
        documents.map(|document| &document.value["name"]).rfind(|name| !name.is_null() && *name != "");
    let is_from_folder = explicit.is_none() && written.is_none();
    let given = match (explicit, written) {
        (Some(name), _) => name.clone(),
        (None, Some(name)) => {
            let template = name.as_str().ok_or("name: expected a string")?;
            interpolate::text(template, &[variables], reader).map_err(|error| format!("name: {error}"))?
        }
        (None, None) => dir.file_name().unwrap_or_default().to_string_lossy().into_owned(),
    };

    let mut name = given.to_lowercase();
    name.retain(|char| char.is_ascii_alphanumeric() || "_-".contains(char));
    match name.trim_start_matches(['_', '-']) {
        "" => {
            // Compose rejects a name without letters or digits, but existing projects are deployed under the fallback
            // name `app`.
            reader.warn(format!("the project name `{given}` has no ASCII letter or digit, so `app` is used"));
            Ok(Name { given, normalised: "app".to_owned(), is_from_folder })
        }
        name if name.len() > 255 => Err("the project name is longer than 255 characters".to_owned()),
        name => Ok(Name { given, normalised: name.to_owned(), is_from_folder }),
    }
}

pub(super) fn profiles(options: &Options, variables: &Variables) -> Vec<String> {
    if options.profiles.is_empty() {
        list(variables, "COMPOSE_PROFILES", ",").map(|name| name.trim().to_owned()).collect()
    } else {
        options.profiles.clone()
    }
}

fn list<'a>(variables: &'a Variables, name: &str, separator: &'a str) -> impl Iterator<Item = &'a str> {
    variables.get(name).map_or("", String::as_str).split(separator).filter(|item| !item.is_empty())
}

/// Adds the variables from `files`, or else from the directory's `.env`. Variables that are already set take
/// precedence.
fn add_variables(
    files: &[PathBuf],
    dir: &Path,
    variables: &mut Variables,
    reader: &mut Reader<'_>,
) -> Result<(), String> {
    let mut found = Variables::new();
    let switch =
        reader.host.environment.get("COMPOSE_DISABLE_ENV_FILE").map(|text| text.to_ascii_lowercase());
    if files.is_empty() && !matches!(switch.as_deref(), Some("1" | "t" | "true")) {
        dotenv::File::optional(&dir.join(".env")).read(&[variables], &mut found, reader)?;
    }
    for path in files {
        dotenv::File::required(path).read(&[variables], &mut found, reader)?;
    }
    found.append(variables);
    *variables = found;
    Ok(())
}

fn search(start: &Path, reader: &mut Reader<'_>) -> Result<Vec<PathBuf>, String> {
    for dir in start.ancestors() {
        if let Some(file) = first_of(dir, FILES, reader)? {
            return Ok(std::iter::once(file).chain(first_of(dir, OVERRIDES, reader)?).collect());
        }
    }
    Err(format!("there is no compose.yaml in {} or its parent folders; name a file with -f", start.display()))
}

fn first_of(folder: &Path, names: [&str; 4], reader: &mut Reader<'_>) -> Result<Option<PathBuf>, String> {
    let mut found = Vec::new();
    for name in names {
        if reader.read_optional(&folder.join(name))?.is_some() {
            found.push(name);
        }
    }
    if let [first, _, ..] = found[..] {
        reader.warn(format!("Found {}. Using {first}.", found.join(" and ")));
    }
    Ok(found.first().map(|name| folder.join(name)))
}
