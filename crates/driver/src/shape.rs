//! Machine types (called shapes) as defined in the driver configuration file.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::contract::Shape;

/// A `[DRIVER.shapes.NAME]` table of the configuration file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Table {
    /// The number of vCPUs.
    pub(crate) cpu: f64,
    pub(crate) memory_mib: u32,
    #[serde(default)]
    pub(crate) disk_gib: u32,
    #[serde(default)]
    pub(crate) gpus: u32,
    #[serde(default = "own_architecture")]
    pub(crate) arch: String,
    /// The zones that offer this machine type. Empty means every zone.
    #[serde(default)]
    pub(crate) zones: Vec<String>,
    pub(crate) price: Option<f64>,
    pub(crate) max: Option<u32>,
}

/// Expands the configured machine types into one entry per combination of type and zone.
pub(crate) fn list(tables: &BTreeMap<String, Table>) -> Vec<Shape> {
    let entries = tables.iter().flat_map(|(name, table)| {
        let any_zone = table.zones.is_empty().then_some(None);
        table.zones.iter().cloned().map(Some).chain(any_zone).map(move |zone| Shape {
            name: name.clone(),
            cpu: table.cpu,
            mem_mib: table.memory_mib,
            disk_gib: table.disk_gib,
            gpus: table.gpus,
            arch: table.arch.clone(),
            zone,
            price: table.price,
            max: table.max,
        })
    });
    entries.collect()
}

/// Returns this computer's CPU architecture, spelled as ECS does.
pub(crate) fn own_architecture() -> String {
    std::env::consts::ARCH.replace("aarch64", "arm64")
}
