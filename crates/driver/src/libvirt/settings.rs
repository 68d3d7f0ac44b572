//! The `libvirt` driver's table of the configuration file.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::{bootstrap, shape};

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    pub(super) uri: String,
    pub(super) pool: String,
    /// The base images, as names of volumes in the storage pool. The first is the default.
    pub(super) images: Vec<String>,
    pub(super) network: Option<String>,
    pub(super) bridge: Option<String>,
    /// Whether to use KVM. If false, machines use software emulation.
    pub(super) kvm: bool,
    pub(super) shapes: BTreeMap<String, shape::Table>,
    agent_flags: Vec<String>,
    proxy_flags: Vec<String>,
}

// === impl Settings ===

impl Default for Settings {
    fn default() -> Self {
        Self {
            uri: "qemu:///system".to_owned(),
            pool: "default".to_owned(),
            images: Vec::new(),
            network: None,
            bridge: None,
            kvm: true,
            shapes: BTreeMap::new(),
            agent_flags: Vec::new(),
            proxy_flags: Vec::new(),
        }
    }
}

impl Settings {
    pub(super) fn check(&self) -> Result<(), String> {
        if self.images.is_empty() || self.shapes.is_empty() {
            return Err("images and shapes each need at least one entry".to_owned());
        }
        if self.network.is_some() && self.bridge.is_some() {
            return Err("set network or bridge, not both".to_owned());
        }
        let is_plain = |name: &str| {
            name.starts_with(|char: char| char.is_ascii_alphanumeric())
                && name.chars().all(|char| char.is_ascii_alphanumeric() || "-_.+".contains(char))
        };
        let mut names = self.images.iter().chain([&self.pool]).chain(&self.network).chain(&self.bridge);
        if let Some(name) = names.find(|name| !is_plain(name)) {
            return Err(format!("{name:?} is not a letter or digit followed by letters, digits and -_.+"));
        }
        if let Some(name) = self.images.iter().find(|name| name.contains(".berth.")) {
            return Err(format!("image {name}: names with .berth. are reserved for the volumes of machines"));
        }
        let is_unsupported = |it: &shape::Table| it.cpu.fract() != 0.0 || it.gpus != 0 || it.arch != "x86_64";
        if let Some((name, _)) = self.shapes.iter().find(|(_, shape)| is_unsupported(shape)) {
            return Err(format!("shape {name}: cpu must be a whole number, gpus 0 and arch x86_64"));
        }
        self.options().check()
    }

    pub(super) fn options(&self) -> bootstrap::Options {
        bootstrap::Options {
            agent_flags: self.agent_flags.clone(),
            proxy_flags: self.proxy_flags.clone(),
            ..bootstrap::Options::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_rejected_with_a_reason() {
        let check = |images: &str, rest: &str| {
            let text = format!(
                "images = [{images}]\nshapes.s = {{ cpu = 1, memory_mib = 512, arch = 'x86_64' }}\n{rest}"
            );
            toml::from_str::<Settings>(&text).unwrap().check()
        };
        assert_eq!(check("'a.qcow2'", ""), Ok(()));
        let rows = [
            ("", "", "at least one entry"),
            ("'/images/a.qcow2'", "", "is not a letter"),
            ("'a.berth.qcow2'", "", "reserved"),
            ("'a'", "pool = '--all'", "is not a letter"),
            ("'a'", "network = 'n'\nbridge = 'b'", "not both"),
            ("'a'", "shapes.t = { cpu = 0.5, memory_mib = 512 }", "shape t: cpu must"),
        ];
        for (images, rest, expected) in rows {
            let problem = check(images, rest).unwrap_err();
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
