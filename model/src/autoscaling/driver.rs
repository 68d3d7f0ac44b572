//! What the leader last learned from each machine driver.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::time::Timestamp;

/// The configured drivers, by name.
pub type Drivers = OrdMap<String, Arc<Driver>>;

/// A driver that the operator has configured on the controllers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Driver {
    /// The name by which a group selects it.
    pub name: String,
    /// `local`, `libvirt`, `ssh` or `exec`.
    pub kind: String,
    /// Whether groups use it when they name none.
    pub is_default: bool,
    /// Empty until `describe` has succeeded once.
    pub shapes: Vec<Shape>,
    /// Image names. The first is the default.
    pub images: Vec<String>,
    /// Shape names by EC2 instance type.
    pub instance_types: BTreeMap<String, String>,
    /// Whether its machines run user data. Otherwise only the `ECS_` settings in it have an effect.
    pub runs_user_data: bool,
    /// Why its last `describe` or `list` failed or was not believed.
    pub problem: Option<String>,
    /// Machines with this installation's tags that no group knows: when each was first reported, by token.
    pub orphans: BTreeMap<String, Timestamp>,
}

/// A kind of machine.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Shape {
    /// Unique in its driver.
    pub name: String,
    /// 1024 units are one core.
    pub cpu_units: u32,
    /// Memory.
    pub memory_mib: u32,
    /// Zero if unknown.
    pub disk_gib: u32,
    /// GPUs.
    pub gpus: u32,
    /// `x86_64` or `arm64`.
    pub architecture: String,
    /// Where it is offered. Empty for any zone.
    pub zones: Vec<String>,
    /// Relative to the driver's other shapes.
    pub price: Option<f64>,
    /// How many machines of it can exist.
    pub max: Option<u32>,
}

/// The class of a failed driver call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorCode {
    /// This shape is sold out in this zone.
    Capacity,
    /// No more machines are allowed.
    Quota,
    /// The driver's credentials were rejected.
    Auth,
    /// The request cannot succeed until the template changes.
    Invalid,
    /// Too many calls.
    Throttled,
    /// The machine is in a state that forbids the call.
    Conflict,
    /// The outcome is not known, for example after a timeout.
    Unknown,
}

/// A failed driver call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Its class.
    pub code: ErrorCode,
    /// The driver's message.
    pub message: String,
    /// The earliest retry that the driver allows.
    pub retry_after_s: Option<u32>,
}

/// The driver with this name, or the default one. The error is a sentence for the caller.
pub fn select<'a>(drivers: &'a Drivers, name: Option<&str>) -> Result<&'a Driver, String> {
    if drivers.is_empty() {
        return Err("No machine driver is configured. Start the controllers with --drivers FILE.".to_owned());
    }
    let names = || drivers.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    let found = match name {
        Some(name) => drivers.get(name),
        None => drivers.values().find(|driver| driver.is_default || drivers.len() == 1),
    };
    found.map(AsRef::as_ref).ok_or_else(|| match name {
        Some(name) => format!("There is no machine driver {name:.255}. The drivers are: {}.", names()),
        None => format!("Select a machine driver with the tag berth:driver. The drivers are: {}.", names()),
    })
}
