//! Finds a Copilot workspace and reads its manifests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::template::{self, Environment, Extensions, Target, Workload};
use crate::cmd::deployment::apply::Apply;
use crate::cmd::deployment::apply::compose::load::read_file;
use crate::failure::{Failure, OrUsage as _};

const SUMMARY: &str = ".workspace";
const MANIFEST: &str = "manifest.yml";
/// The number of directories searched for a workspace: the current one, and as many parents as Copilot searches.
const MAX_SEARCH_DEPTH: usize = 6;
const COMPOSE_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];

/// A Copilot workspace: the `copilot` directory, and the workloads selected for deployment.
#[derive(Debug)]
pub(in crate::cmd::deployment::apply) struct Workspace {
    dir: PathBuf,
    /// The paths of the selected workloads. Empty selects all workloads.
    selected: Vec<PathBuf>,
}

/// The manifests of a workspace for one environment.
pub(super) struct Manifests {
    pub(super) application: String,
    pub(super) environment_name: String,
    pub(super) environment: Environment,
    /// The addons and patches of the environment.
    pub(super) extensions: Extensions,
    /// Whether the workspace has a manifest for the environment.
    pub(super) has_environment: bool,
    pub(super) workloads: Vec<Workload>,
}

// === impl Workspace ===

impl Workspace {
    /// Finds the workspace that `-f` names. Without `-f`, finds the current directory's workspace if there is no
    /// Compose file, or if `--env` is given.
    pub(in crate::cmd::deployment::apply) fn find(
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

    /// Resolves a path of a manifest. As on Windows and macOS, a name may differ in case from the only file that matches.
    pub(super) fn resolve(&self, relative: &Path) -> PathBuf {
        relative.iter().fold(self.root().to_owned(), |dir, name| {
            let is_similar =
                |path: &PathBuf| path.file_name().is_some_and(|own| own.eq_ignore_ascii_case(name));
            match Vec::from_iter(files(&dir).into_iter().filter(is_similar)).as_slice() {
                [only] => only.clone(),
                _ => dir.join(name),
            }
        })
    }

    pub(super) fn selects_all(&self) -> bool {
        self.selected.is_empty()
    }

    /// Reads the manifests, and reports the errors of all of them.
    pub(super) fn load(&self, options: &Apply) -> Result<Manifests, Failure> {
        let application = self.application(options.name.as_deref())?;
        let environment_name = self.environment(options.env.as_deref())?;
        for (what, name) in [("application", &application), ("environment", &environment_name)] {
            template::check_name(name)
                .map_err(|error| Failure::usage(format!("the name of the {what}: {error}")))?;
        }
        let variables: BTreeMap<String, String> = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .collect();
        let read_own = |path: &str| read(&self.resolve(Path::new(path)));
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
        let mut environment = self.record(&path, environment, &mut errors).unwrap_or_default();
        let (extensions, notes) = self.extensions(&environments, options, &mut errors);
        environment.notes.extend(notes);
        let mut workloads: Vec<Workload> = Vec::new();
        let all =
            || with_manifests(&self.dir).into_iter().map(|name| self.dir.join(name).join(MANIFEST)).collect();
        for path in if self.selects_all() { all() } else { self.selected.clone() } {
            let workload = read(&path)
                .map_err(|error| vec![error])
                .and_then(|text| template::workload(&text, target, &environment));
            let (own, notes) = self.extensions(path.parent().unwrap_or(&path), options, &mut errors);
            let workload = workload.and_then(|mut workload| {
                workload.notes.extend(notes);
                own.extend_workload(&mut workload, target, &environment).map_err(|error| vec![error])?;
                match workloads.iter().any(|other| other.name == workload.name) {
                    true => Err(vec![format!("another workload is also named {}", workload.name)]),
                    false => Ok(workload),
                }
            });
            workloads.extend(self.record(&path, workload, &mut errors));
        }
        match errors.as_slice() {
            [] => Ok(Manifests {
                has_environment: text.is_some(),
                application,
                environment_name,
                environment,
                extensions,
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

    pub(super) fn application(&self, given: Option<&str>) -> Result<String, Failure> {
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

    /// Reads the addons and patches in `dir`, and returns them with notes for the user.
    fn extensions(&self, dir: &Path, options: &Apply, errors: &mut Vec<String>) -> (Extensions, Vec<String>) {
        let mut found = Extensions::default();
        for path in [files(&dir.join("addons")), files(&dir.join("overrides"))].concat() {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let result = match (path.starts_with(dir.join("addons")), &*name) {
                (true, name) if name.ends_with(".yml") || name.ends_with(".yaml") => {
                    read(&path).and_then(|text| found.addons.add(name, &text))
                }
                (false, "cfn.patches.yml" | "cfn.patches.yaml") => read(&path)
                    .and_then(|text| template::patches(&text))
                    .map(|patches| found.patches.extend(patches)),
                (false, "cdk.json") => {
                    Err("CDK overrides are not supported: write them as cfn.patches.yml".to_owned())
                }
                (false, name) if name.ends_with(".yml") => {
                    Err("patches must be in cfn.patches.yml".to_owned())
                }
                _ => Ok(()),
            };
            self.record(&path, result.map_err(|error| vec![error]), errors);
        }
        let buckets = if options.unversioned_buckets { found.addons.remove_versioning() } else { Vec::new() };
        (
            found,
            buckets
                .iter()
                .map(|id| format!("the bucket {id} keeps no earlier versions of its objects"))
                .collect(),
        )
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

/// Returns the sorted entries of a directory, which need not exist.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> =
        dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

fn read(path: &Path) -> Result<String, String> {
    let bytes = read_file(path).map_err(|error| format!("{}: {error}", path.display()))?;
    String::from_utf8(bytes).map_err(|_| format!("{} is not UTF-8", path.display()))
}
