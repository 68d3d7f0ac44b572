//! The `ssh` driver's table of the configuration file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use berth_process::config::NonZeroDuration;
use serde::Deserialize;

use crate::contract::{Create, Shape};
use crate::{bootstrap, shape};

/// The maximum size of a pool. It is limited because `create` and `list` connect to every machine.
const MAX_MACHINES: usize = 256;
/// The default time that a machine may take to boot. It is one minute shorter than the default timeout of `create`.
const BOOT_TIMEOUT: Duration = Duration::from_secs(240);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Settings {
    pub(super) identity_file: PathBuf,
    pub(super) known_hosts: PathBuf,
    #[serde(default)]
    pub(super) ssh_options: Vec<String>,
    #[serde(default)]
    pub(super) run_user_data: bool,
    user: Option<String>,
    power_on: Option<String>,
    power_off: Option<String>,
    boot_timeout: Option<NonZeroDuration>,
    config_dir: Option<String>,
    state_dir: Option<String>,
    #[serde(default)]
    agent_flags: Vec<String>,
    #[serde(default)]
    proxy_flags: Vec<String>,
    shapes: BTreeMap<String, shape::Table>,
    machines: BTreeMap<String, Table>,
}

/// A `[DRIVER.machines.NAME]` table of the configuration file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    host: Option<String>,
    port: Option<u16>,
    user: Option<String>,
    shape: Option<String>,
    zone: Option<String>,
    power_on: Option<String>,
    power_off: Option<String>,
}

/// A machine of the pool, with the driver's defaults applied.
#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) name: String,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) user: String,
    pub(super) power_on: Option<String>,
    pub(super) power_off: Option<String>,
    shape: String,
    /// The machine's zone, or `None` if it can be used for any zone.
    zone: Option<String>,
}

// === impl Settings ===

impl Settings {
    pub(super) fn members(&self) -> Result<Vec<Member>, String> {
        if !(1..=MAX_MACHINES).contains(&self.machines.len()) {
            return Err(format!("a pool has 1 to {MAX_MACHINES} machines"));
        }
        if let Some((name, _)) = self.shapes.iter().find(|(_, it)| it.max.is_some() || !it.zones.is_empty()) {
            return Err(format!("shape {name}: max and zones follow from the machines, and cannot be set"));
        }
        let mut addresses = BTreeSet::new();
        let members = self.machines.iter().map(|(name, table)| {
            let member = self.member(name, table).map_err(|problem| format!("machine {name}: {problem}"))?;
            if !addresses.insert((member.host.clone(), member.port)) {
                return Err(format!("machine {name}: another machine has the same host and port"));
            }
            Ok(member)
        });
        members.collect()
    }

    /// Returns a description of each combination of machine type and zone for which the pool has machines.
    pub(super) fn shapes(&self, members: &[Member]) -> Vec<Shape> {
        let mut shapes = Vec::new();
        for shape in shape::list(&self.shapes) {
            let mut counts = BTreeMap::new();
            for member in members.iter().filter(|member| member.shape == shape.name) {
                *counts.entry(member.zone.clone()).or_insert(0) += 1;
            }
            shapes.extend(counts.into_iter().map(|(zone, count)| Shape {
                zone,
                max: Some(count),
                ..shape.clone()
            }));
        }
        shapes
    }

    pub(super) fn options(&self) -> Result<bootstrap::Options, String> {
        if self
            .config_dir
            .iter()
            .chain(&self.state_dir)
            .any(|path| !path.starts_with('/') || path.ends_with('/'))
        {
            return Err("config_dir and state_dir must start with a slash, and not end with one".to_owned());
        }
        let options = bootstrap::Options {
            config_dir: self.config_dir.clone(),
            state_dir: self.state_dir.clone(),
            agent_flags: self.agent_flags.clone(),
            proxy_flags: self.proxy_flags.clone(),
        };
        options.check().map(|()| options)
    }

    pub(super) fn boot_timeout(&self) -> Duration {
        self.boot_timeout.map_or(BOOT_TIMEOUT, NonZeroDuration::get)
    }

    fn member(&self, name: &str, table: &Table) -> Result<Member, String> {
        let only_shape = self.shapes.keys().next().filter(|_| self.shapes.len() == 1);
        let shape = table.shape.as_ref().or(only_shape).filter(|shape| self.shapes.contains_key(*shape));
        let either =
            |own: &Option<String>, shared: &Option<String>| own.as_ref().or(shared.as_ref()).cloned();
        let member = Member {
            name: name.to_owned(),
            host: table.host.as_deref().unwrap_or(name).to_owned(),
            port: table.port.unwrap_or(22),
            user: either(&table.user, &self.user).unwrap_or_else(|| "root".to_owned()),
            power_on: either(&table.power_on, &self.power_on),
            power_off: either(&table.power_off, &self.power_off),
            shape: shape.ok_or("shape must name one of the driver's shapes")?.clone(),
            zone: table.zone.clone(),
        };
        let is_plain = |text: &&String| {
            (1..=128).contains(&text.len())
                && !text.starts_with('-')
                && text.chars().all(|char| char.is_ascii_alphanumeric() || "-_.:".contains(char))
        };
        if let Some(text) =
            [&member.name, &member.host, &member.user].into_iter().find(|text| !is_plain(text))
        {
            return Err(format!(
                "{text:?} is not 1 to 128 letters, digits and -_.: that do not start with a hyphen"
            ));
        }
        if member.power_off.is_some() && member.power_on.is_none() {
            return Err("power_off needs power_on".to_owned());
        }
        Ok(member)
    }
}

// === impl Member ===

impl Member {
    pub(super) fn matches(&self, request: &Create) -> bool {
        self.shape == request.shape
            && self.zone.as_ref().is_none_or(|zone| request.zone.is_empty() || *zone == request.zone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> Settings {
        let start = "identity_file = 'key'\nknown_hosts = 'hosts'\nshapes.s = { cpu = 2, memory_mib = 512 }";
        toml::from_str(&format!("{start}\n{text}")).unwrap()
    }

    #[test]
    fn zones_and_limits_of_shapes_follow_from_the_machines() {
        let settings = settings(
            "shapes.unused = { cpu = 1, memory_mib = 512 }
             shapes.t = { cpu = 1, memory_mib = 512 }
             machines.a = { shape = 's', zone = 'x' }
             machines.b = { shape = 's', zone = 'y' }
             machines.c = { shape = 's', zone = 'y' }
             machines.d = { shape = 't', zone = 'x' }
             machines.e = { shape = 't' }",
        );
        let members = settings.members().unwrap();
        let shapes = settings.shapes(&members);
        let shapes: Vec<_> = shapes.iter().map(|it| (it.name.as_str(), it.zone.as_deref(), it.max)).collect();
        assert_eq!(
            shapes,
            [
                ("s", Some("x"), Some(1)),
                ("s", Some("y"), Some(2)),
                ("t", None, Some(1)),
                ("t", Some("x"), Some(1))
            ]
        );
        let request = Create { shape: "s".to_owned(), zone: "y".to_owned(), ..Create::default() };
        let suited: Vec<_> =
            members.iter().filter(|it| it.matches(&request)).map(|it| it.host.as_str()).collect();
        assert_eq!(suited, ["b", "c"]);
    }

    #[test]
    fn invalid_settings_are_rejected_with_a_reason() {
        let rows = [
            ("machines = {}", "1 to 256 machines"),
            ("machines.a.shape = 'big'", "machine a: shape must"),
            ("machines.a.host = '-oProxyCommand'", "do not start with a hyphen"),
            ("machines.'a/b'.host = 'c'", "\"a/b\" is not"),
            ("machines.a = {}\nmachines.b.host = 'a'", "machine b: another machine"),
            ("power_off = 'true'\nmachines.a = {}", "power_off needs power_on"),
            ("shapes.t = { cpu = 1, memory_mib = 512, max = 1 }\nmachines.a = {}", "shape t: max and zones"),
            ("state_dir = '/'\nmachines.a = {}", "state_dir must"),
            ("agent_flags = ['--zone a']\nmachines.a = {}", "contains a space"),
        ];
        for (text, expected) in rows {
            let settings = settings(text);
            let problem = settings.members().and_then(|_| settings.options()).unwrap_err();
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
