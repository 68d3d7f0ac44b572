//! Loads the configuration file given by `--drivers`, which has one TOML table per machine driver.
//!
//! Unknown keys are errors, because a misspelt limit would create unwanted machines.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use berth_process::config::NonZeroDuration;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::backend::{Backend, Context};
use crate::driver::{Driver, Verb};
use crate::{exec, libvirt, limits, local, ssh, validate};

/// The configured machine drivers. Empty by default.
#[derive(Clone, Debug, Default)]
pub struct Drivers(Arc<[Driver]>);

/// An error from loading the driver configuration file.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{path} is invalid: {problem}")]
    Invalid {
        path: PathBuf,
        /// A description of the problem, including the name of the affected driver.
        problem: String,
    },
}

// === impl Drivers ===

impl Drivers {
    /// Loads the drivers from a configuration file, without running any driver or creating anything.
    pub fn load(file: &Path) -> Result<Self, ConfigError> {
        let unreadable = |source| ConfigError::Read { path: file.to_owned(), source };
        let text = std::fs::read_to_string(file).map_err(unreadable)?;
        let mut base = std::path::absolute(file).map_err(unreadable)?;
        base.pop();
        Self::parse(&text, &base).map_err(|problem| ConfigError::Invalid { path: file.to_owned(), problem })
    }

    /// Creates a set of drivers that run in this process, for simulations. The first driver is the default.
    pub fn in_process(backends: BTreeMap<String, Arc<dyn Backend>>) -> Self {
        let driver = |(position, (name, backend))| Driver {
            name,
            kind: "in-process",
            is_default: position == 0,
            instance_types: BTreeMap::new(),
            timeouts: BTreeMap::new(),
            backend,
        };
        Self(backends.into_iter().enumerate().map(driver).collect())
    }

    /// Returns all drivers, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Driver> {
        self.0.iter()
    }

    pub fn get(&self, name: &str) -> Option<&Driver> {
        self.iter().find(|driver| driver.name == name)
    }

    fn parse(text: &str, base: &Path) -> Result<Self, String> {
        // Build a custom message, because the TOML error's text would quote the line, which may contain a password.
        let tables: BTreeMap<String, toml::Value> = toml::from_str(text).map_err(|error| {
            let before = text.get(..error.span().map_or(0, |span| span.start)).unwrap_or_default();
            format!("line {}: {}", before.split('\n').count(), error.message())
        })?;
        if tables.len() > limits::DRIVERS {
            return Err(format!("it has more than {} drivers", limits::DRIVERS));
        }
        let mut drivers = Vec::new();
        for (name, table) in tables {
            let context = Context { name, base: base.to_owned() };
            drivers
                .push(driver(table, &context).map_err(|problem| format!("[{}]: {problem}", context.name))?);
        }
        if drivers.iter().filter(|driver| driver.is_default).count() > 1 {
            return Err("only one driver can have default = true".to_owned());
        }
        if let [only] = drivers.as_mut_slice() {
            only.is_default = true;
        }
        Ok(Self(drivers.into()))
    }
}

// === impl Driver ===

impl Driver {
    /// Creates an `exec` driver with default settings. A relative `program` path is resolved from the working
    /// directory.
    pub fn program(program: &Path, arguments: Vec<String>) -> Self {
        let name = "check".to_owned();
        let base = std::env::current_dir().unwrap_or_else(|_| "/".into());
        let context = Context { name: name.clone(), base };
        let settings =
            exec::Settings { program: program.to_owned(), arguments, environment: BTreeMap::new() };
        Self {
            name,
            kind: "exec",
            is_default: true,
            instance_types: BTreeMap::new(),
            timeouts: BTreeMap::new(),
            backend: Arc::new(exec::Exec::new(settings, &context)),
        }
    }
}

/// The configuration keys that all kinds of driver share.
#[derive(Deserialize)]
struct Common {
    kind: String,
    #[serde(default)]
    default: bool,
    #[serde(default)]
    instance_types: BTreeMap<String, String>,
    #[serde(default)]
    timeouts: BTreeMap<Verb, NonZeroDuration>,
    #[serde(flatten)]
    rest: toml::Table,
}

fn driver(table: toml::Value, context: &Context) -> Result<Driver, String> {
    if !validate::is_token(&context.name.replace('_', "-")) {
        return Err("a driver's name must be 1 to 63 letters, digits, hyphens and underscores".to_owned());
    }
    let toml::Value::Table(table) = table else {
        return Err("expected a table, such as [NAME] followed by kind = \"exec\"".to_owned());
    };
    let Common { kind, default, instance_types, timeouts, rest } = settings(table)?;
    let (kind, backend): (_, Arc<dyn Backend>) = match kind.as_str() {
        "exec" => ("exec", Arc::new(exec::Exec::new(settings(rest)?, context))),
        "local" => ("local", Arc::new(local::Local::new(settings(rest)?, context)?)),
        "ssh" => ("ssh", Arc::new(ssh::Ssh::new(settings(rest)?, context)?)),
        "libvirt" => ("libvirt", Arc::new(libvirt::Libvirt::new(settings(rest)?, context)?)),
        other => return Err(format!("kind must be local, libvirt, ssh or exec, not {other:?}")),
    };
    let timeouts = timeouts.into_iter().map(|(verb, timeout)| (verb, timeout.get())).collect();
    Ok(Driver { name: context.name.clone(), kind, is_default: default, instance_types, timeouts, backend })
}

fn settings<T: DeserializeOwned>(table: toml::Table) -> Result<T, String> {
    table.try_into().map_err(|error: toml::de::Error| validate::line(&error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn parse(text: &str) -> Result<Drivers, String> {
        Drivers::parse(text, Path::new("/etc"))
    }

    #[test]
    fn each_table_is_a_driver() {
        let text = "[b]\nkind = 'local'\n[a]\nkind = 'exec'\nprogram = 'x'\ndefault = true\ntimeouts.create = '15m'\n\
                    instance_types = { 't3.micro' = 'tiny' }";
        let drivers = parse(text).unwrap();
        let all: Vec<_> = drivers.iter().map(|one| (one.name(), one.kind(), one.is_default())).collect();
        assert_eq!(all, [("a", "exec", true), ("b", "local", false)]);
        let a = drivers.get("a").unwrap();
        assert_eq!(
            [Verb::Create, Verb::List].map(|verb| a.timeout(verb)),
            [900, 60].map(Duration::from_secs)
        );
        assert_eq!(a.instance_types()["t3.micro"], "tiny");
        assert!(parse("[b]\nkind = 'local'").unwrap().get("b").unwrap().is_default());
    }

    #[test]
    fn a_configuration_error_names_its_driver() {
        let rows = [
            ("kind = 'exec'", "[kind]: expected a table"),
            ("[a]\nkind = 'aws'", "[a]: kind must be"),
            ("[a]\nkind = 'exec'", "missing field `program`"),
            ("[a]\nkind = 'local'\nmaks = 1", "unknown field `maks`"),
            ("[a]\nkind = 'local'\ntimeouts.stop = '1s'", "unknown variant `stop`"),
            ("[a]\nkind = 'local'\ntimeouts.get = '0s'", "timeouts.get"),
            ("[a]\nkind = 'local'\nsubnet = '10.0.0.0/16'", "subnet must"),
            ("[a]\nkind = 'local'\nshapes.s = { cpu = 0, memory_mib = 512 }", "shape s: cpu must"),
            ("['../a']\nkind = 'local'", "a driver's name"),
            ("a = { kind = 'local', default = true }\nb = { kind = 'local', default = true }", "only one"),
            ("[a]\npassword = 'hunter2", "line 2: "),
        ];
        for (text, expected) in rows {
            let problem = parse(text).unwrap_err();
            assert!(problem.contains(expected) && !problem.contains("hunter2"), "{text}: {problem}");
        }
    }
}
