//! Finds a Copilot workspace and reads its manifests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::template::{self, Environment, Target, Workload};
use crate::cmd::apply::compose::load::read_file;
use crate::failure::{Failure, OrUsage as _};

const SUMMARY: &str = ".workspace";
const MANIFEST: &str = "manifest.yml";
/// The number of directories searched for a workspace: the current one, and as many parents as Copilot searches.
const MAX_SEARCH_DEPTH: usize = 6;
const COMPOSE_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];

/// A Copilot workspace: the `copilot` directory, and the workloads selected for deployment.
#[derive(Debug)]
pub(in crate::cmd::apply) struct Workspace {
    dir: PathBuf,
    /// The paths of the selected workloads. Empty selects all workloads.
    selected: Vec<PathBuf>,
}

/// The manifests of a workspace for one environment.
pub(super) struct Manifests {
    pub(super) application: String,
    pub(super) environment_name: String,
    pub(super) environment: Environment,
    /// Whether the workspace has a manifest for the environment.
    pub(super) has_environment: bool,
    pub(super) workloads: Vec<Workload>,
}

// === impl Workspace ===

impl Workspace {
    /// Finds the workspace that `-f` names. Without `-f`, finds the current directory's workspace if there is no
    /// Compose file, or if `--env` is given.
    pub(in crate::cmd::apply) fn find(
        files: &[String],
        has_environment: bool,
    ) -> Result<Option<Self>, Failure> {
        let absolute = |path: &str| std::path::absolute(path).or_usage(|| format!("finding {path}"));
        let inside = |dir: &Path| {
            [dir.join("copilot"), dir.to_owned()].into_iter().find(|it| it.join(SUMMARY).is_file())
        };
        let whole = |dir| Self { dir, selected: Vec::new() };
        let is_manifest = |file: &String| {
            Path::new(file).is_file() && read(Path::new(file)).is_ok_and(|text| template::is_manifest(&text))
        };
        let found = match files {
            [] if has_environment => {
                absolute(".")?.ancestors().take(MAX_SEARCH_DEPTH).find_map(inside).map(whole)
            }
            [] if std::env::var_os("COMPOSE_FILE").is_some()
                || COMPOSE_FILES.iter().any(|name| Path::new(name).exists()) =>
            {
                None
            }
            [] => inside(&absolute(".")?).map(whole),
            [dir] if Path::new(dir).is_dir() => inside(&absolute(dir)?).map(whole),
            [_, ..] if files.iter().all(is_manifest) => {
                let selected = files.iter().map(|file| absolute(file)).collect::<Result<Vec<_>, _>>()?;
                let own = selected
                    .first()
                    .and_then(|file| file.ancestors().nth(2))
                    .filter(|it| it.join(SUMMARY).is_file());
                Some(Self { dir: own.map_or(absolute("copilot")?, Path::to_owned), selected })
            }
            [_, ..] => None,
        };
        if found.is_none() && has_environment {
            return Err(Failure::usage(
                "--env needs a Copilot workspace, and there is no copilot/.workspace here",
            ));
        }
        Ok(found)
    }

    /// Returns the directory that paths in manifests are relative to.
    pub(super) fn root(&self) -> &Path {
        self.dir.parent().unwrap_or(&self.dir)
    }

    pub(super) fn selects_all(&self) -> bool {
        self.selected.is_empty()
    }

    /// Reads the manifests, and reports the errors of all of them.
    pub(super) fn load(
        &self,
        application: Option<&str>,
        environment: Option<&str>,
    ) -> Result<Manifests, Failure> {
        let (application, environment_name) =
            (self.application(application)?, self.environment(environment)?);
        for (what, name) in [("application", &application), ("environment", &environment_name)] {
            template::check_name(name)
                .map_err(|error| Failure::usage(format!("the name of the {what}: {error}")))?;
        }
        let variables: BTreeMap<String, String> = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .collect();
        let read_own = |path: &str| read(&self.root().join(path));
        let target = Target {
            application: &application,
            environment: &environment_name,
            variables: &variables,
            read: &read_own,
        };
        let (environments, mut errors) = (self.dir.join("environments"), Vec::new());
        let path = environments.join(&environment_name).join(MANIFEST);
        let text = path.exists().then(|| read(&path)).transpose().map_err(Failure::usage)?;
        let environment = template::environment(text.as_deref(), target);
        let environment = self.record(&path, environment, &mut errors).unwrap_or_default();
        errors.extend(self.extensions(&environments));
        let mut workloads: Vec<Workload> = Vec::new();
        let all =
            || with_manifests(&self.dir).into_iter().map(|name| self.dir.join(name).join(MANIFEST)).collect();
        for path in if self.selects_all() { all() } else { self.selected.clone() } {
            let workload = read(&path)
                .map_err(|error| vec![error])
                .and_then(|text| template::workload(&text, target, &environment));
            let workload = workload.and_then(|workload| {
                match workloads.iter().any(|other| other.name == workload.name) {
                    true => Err(vec![format!("another workload is also named {}", workload.name)]),
                    false => Ok(workload),
                }
            });
            workloads.extend(self.record(&path, workload, &mut errors));
            errors.extend(path.parent().into_iter().flat_map(|dir| self.extensions(dir)));
        }
        match errors.as_slice() {
            [] => Ok(Manifests {
                has_environment: text.is_some(),
                application,
                environment_name,
                environment,
                workloads,
            }),
            [only] => Err(Failure::usage(only)),
            all => Err(Failure::usage(format!(
                "the Copilot workspace has {} errors:\n  {}",
                all.len(),
                all.join("\n  ")
            ))),
        }
    }

    fn application(&self, given: Option<&str>) -> Result<String, Failure> {
        let path = self.dir.join(SUMMARY);
        match given {
            Some(name) => Ok(name.to_owned()),
            None if path.exists() => read(&path)
                .and_then(|text| template::application(&text))
                .map_err(|error| Failure::usage(format!("{}: {error}", self.display_path(&path)))),
            None => Err(Failure::usage("the manifest is not in a Copilot workspace")
                .hint("name its application with --name")),
        }
    }

    fn environment(&self, given: Option<&str>) -> Result<String, Failure> {
        match (given, with_manifests(&self.dir.join("environments")).as_slice()) {
            (None, [only]) => Ok(only.clone()),
            (None, []) => {
                Err(Failure::usage("the workspace has no environment").hint("name one, such as `--env test`"))
            }
            (Some(name), []) => Ok(name.to_owned()),
            (Some(name), all) if all.iter().any(|known| known == name) => Ok(name.to_owned()),
            (_, all) => Err(Failure::usage(format!("choose an environment with --env: {}", all.join(", ")))),
        }
    }

    /// Returns an error for each unsupported directory with which Copilot would extend or override a stack.
    fn extensions(&self, dir: &Path) -> Vec<String> {
        let has_files = |path: &PathBuf| path.read_dir().is_ok_and(|mut entries| entries.next().is_some());
        let found = ["addons", "overrides"].map(|name| dir.join(name)).into_iter().filter(has_files);
        let instead = "deploy other resources as a stack of their own, and refer to them with `from_cfn`";
        found.map(|path| format!("{} is not supported: {instead}", self.display_path(&path))).collect()
    }

    fn record<T>(&self, path: &Path, result: Result<T, Vec<String>>, errors: &mut Vec<String>) -> Option<T> {
        result
            .map_err(|found| {
                errors.extend(found.iter().map(|error| format!("{}: {error}", self.display_path(path))))
            })
            .ok()
    }

    fn display_path(&self, path: &Path) -> String {
        path.strip_prefix(self.root()).unwrap_or(path).display().to_string()
    }
}

/// Returns the sorted names of the subdirectories that contain a manifest.
fn with_manifests(dir: &Path) -> Vec<String> {
    let entries =
        dir.read_dir().into_iter().flatten().flatten().filter(|entry| entry.path().join(MANIFEST).is_file());
    let mut names: Vec<String> =
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

fn read(path: &Path) -> Result<String, String> {
    let bytes = read_file(path).map_err(|error| format!("{}: {error}", path.display()))?;
    String::from_utf8(bytes).map_err(|_| format!("{} is not UTF-8", path.display()))
}
