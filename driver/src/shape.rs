//! Shapes as the configuration file has them.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::contract::Shape;

/// `[DRIVER.shapes.NAME]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Table {
    /// vCPUs.
    pub(crate) cpu: f64,
    pub(crate) memory_mib: u32,
    #[serde(default)]
    pub(crate) disk_gib: u32,
    #[serde(default)]
    pub(crate) gpus: u32,
    #[serde(default = "own_architecture")]
    pub(crate) arch: String,
    /// Empty for any zone.
    #[serde(default)]
    pub(crate) zones: Vec<String>,
    pub(crate) price: Option<f64>,
    pub(crate) max: Option<u32>,
}

/// One entry for each shape and zone.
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

/// This computer's architecture, as ECS spells it.
pub(crate) fn own_architecture() -> String {
    std::env::consts::ARCH.replace("aarch64", "arm64")
}
