//! The flags that `berth config set` and `berth up` share, and the files that they name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use berth_proto::admin::v1::{ConfigurationChanges, SecretValue};
use berth_proto::ecs::v1::{KeyValuePair, MountPoint, Secret};
use clap::Args;

use crate::cmd::deployment::apply::env_file;
use crate::failure::Failure;
use crate::{input, release, syntax};

/// Settings to add to a service
#[derive(Debug, Args)]
pub(crate) struct SetFlags {
    /// Set the variables of this file, which has the syntax of Compose's .env
    #[arg(long, value_name = "PATH")]
    env_file: Vec<PathBuf>,
    /// Store a secret and pass it as a variable: NAME=VALUE, or NAME to use the local value
    #[arg(long, value_parser = syntax::environment, value_name = "NAME=VALUE")]
    secret: Vec<KeyValuePair>,
    /// Like --secret, with the value from a file; `-` is standard input
    #[arg(long, value_parser = pair, value_name = "NAME=PATH")]
    secret_file: Vec<(String, String)>,
    /// Like --env-file, but store each value as a secret
    #[arg(long, value_name = "PATH")]
    secret_env_file: Vec<PathBuf>,
    /// Pass an existing secret as a variable. SOURCE is SECRET, SECRET:JSON-KEY, /PARAMETER or an ARN
    #[arg(long, value_parser = pair, value_name = "NAME=SOURCE")]
    secret_from: Vec<(String, String)>,
    /// Mount the persistent volume SERVICE_NAME, which is created on first use
    #[arg(short, long, value_parser = mount, value_name = "NAME:PATH[:ro]")]
    volume: Vec<MountPoint>,
    /// A command that must succeed before each deployment, such as a migration. The service remembers it
    #[arg(long, value_name = "COMMAND")]
    release: Option<String>,
    /// How long the release command may take [default: the current value, or 30m]
    #[arg(long, value_parser = release::minutes, value_name = "TIME")]
    release_timeout: Option<i32>,
}

enum Setting {
    Unset,
    Plain(String),
    Secret(String),
    From(String),
}

// === impl SetFlags ===

impl SetFlags {
    pub(super) fn has_env_files(&self) -> bool {
        !self.env_file.is_empty() || !self.secret_env_file.is_empty()
    }

    /// Reads and checks all input, together with the variables to `set` and `unset`. Arguments override files.
    pub(crate) fn read(
        &self,
        set: &[KeyValuePair],
        unset: &[String],
    ) -> Result<ConfigurationChanges, Failure> {
        let mut changes = ConfigurationChanges {
            attach: self.volume.clone(),
            release_command: self
                .release
                .as_deref()
                .map(release::command)
                .transpose()
                .map_err(Failure::usage)?
                .unwrap_or_default(),
            release_timeout_minutes: self.release_timeout,
            ..Default::default()
        };
        let mut variables = BTreeMap::new();
        for (paths, is_secret) in [(&self.env_file, false), (&self.secret_env_file, true)] {
            for (name, value) in env_file(paths).map_err(Failure::usage)? {
                // Secrets Manager stores no empty value.
                let kind = if is_secret && !value.is_empty() { Setting::Secret } else { Setting::Plain };
                variables.insert(name, kind(value));
            }
        }
        let mut given: Vec<(&str, Setting)> =
            unset.iter().map(|name| (name.as_str(), Setting::Unset)).collect();
        given.extend(set.iter().map(|it| (it.name(), Setting::Plain(it.value().to_owned()))));
        given.extend(self.secret.iter().map(|it| (it.name(), Setting::Secret(it.value().to_owned()))));
        given
            .extend(self.secret_from.iter().map(|(name, from)| (name.as_str(), Setting::From(from.clone()))));
        for (name, path) in &self.secret_file {
            given.push((name, Setting::Secret(input::value_of(None, Some(path))?)));
        }
        let mut seen = BTreeSet::new();
        for (name, setting) in given {
            if !seen.insert(name) {
                return Err(Failure::usage(format!("the variable {name:?} is given more than once")));
            }
            variables.insert(name.to_owned(), setting);
        }
        for (name, setting) in variables {
            check(&name, &setting)?;
            match setting {
                Setting::Unset => changes.unset.push(name),
                Setting::Plain(value) => {
                    changes.environment.push(KeyValuePair { name: Some(name), value: Some(value) })
                }
                Setting::Secret(value) => changes.secret_values.push(SecretValue { name, value }),
                Setting::From(source) => {
                    changes.secrets.push(Secret { name: Some(name), value_from: Some(source) })
                }
            }
        }
        Ok(changes)
    }
}

fn check(name: &str, setting: &Setting) -> Result<(), Failure> {
    let problem = match setting {
        Setting::Unset => return Ok(()),
        _ if name.contains(|it: char| it.is_whitespace() || it.is_control()) => "has a space in its name",
        Setting::Plain(value) | Setting::Secret(value) if value.contains('\0') => "contains a NUL character",
        Setting::Secret(value) if value.is_empty() => "is empty, which a secret cannot be",
        Setting::Secret(_) if !name.chars().all(|it| it.is_ascii_alphanumeric() || "_.-".contains(it)) => {
            "is a secret, so its name can have only letters, digits, _, . and -"
        }
        _ => return Ok(()),
    };
    Err(Failure::usage(format!("the variable {name:?} {problem}")))
}

fn mount(text: &str) -> Result<MountPoint, String> {
    let (name, path, is_read_only) = syntax::volume(text)?;
    Ok(MountPoint {
        source_volume: Some(name.to_owned()),
        container_path: Some(path.to_owned()),
        read_only: Some(is_read_only),
    })
}

fn pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, source)| !name.is_empty() && !source.is_empty());
    let (name, source) = pair.ok_or("expected a name, `=` and where its value is")?;
    Ok((name.to_owned(), source.to_owned()))
}
