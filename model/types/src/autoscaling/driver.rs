//! The stored description of each machine driver, as the leader last received it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;

/// The configured drivers, by name.
pub type Drivers = NameMap<Arc<Driver>>;

/// A machine driver that the operator has configured on the controllers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Driver {
    /// The name by which an Auto Scaling group selects the driver.
    pub name: String,
    /// The kind of driver: `local`, `libvirt`, `ssh` or `exec`.
    pub kind: String,
    /// Whether this driver is used by groups that do not name a driver.
    pub is_default: bool,
    /// The machine types that the driver offers. Empty until its `describe` call has succeeded once.
    pub shapes: Vec<Shape>,
    /// The names of the driver's machine images. The first is the default.
    pub images: Vec<String>,
    /// Maps EC2 instance types to the names of the driver's machine types.
    pub instance_types: BTreeMap<String, String>,
    /// Whether the driver's machines run user data. If not, only the `ECS_` settings in the user data take effect.
    pub runs_user_data: bool,
    /// Why the driver's last `describe` or `list` call failed, or why its result was ignored as implausible.
    pub problem: Option<String>,
    /// Machines that have this installation's tags but belong to no group. Maps each machine's token to the time it was
    /// first listed.
    pub orphans: BTreeMap<String, Timestamp>,
}

/// A machine size that a driver offers, comparable to an EC2 instance type.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Shape {
    /// The name of the machine type, which is unique within its driver.
    pub name: String,
    /// 1024 CPU units are one core.
    pub cpu_units: u32,
    pub memory_mib: u32,
    /// The disk size in GiB, or 0 if unknown.
    pub disk_gib: u32,
    pub gpus: u32,
    /// The CPU architecture: `x86_64` or `arm64`.
    pub architecture: String,
    /// The zones that offer this machine type. Empty means every zone.
    pub zones: Vec<String>,
    /// The price, relative to the driver's other machine types.
    pub price: Option<f64>,
    /// The maximum number of machines of this type, if there is a limit.
    pub max: Option<u32>,
}

/// The category of a driver error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorCode {
    /// The provider has no capacity for the requested machine type in the requested zone.
    Capacity,
    /// The quota of machines has been reached.
    Quota,
    /// The driver's credentials were rejected.
    Auth,
    /// The request is invalid, and cannot succeed until the launch template changes.
    Invalid,
    /// The call was rate-limited.
    Throttled,
    /// The machine is in a state that forbids the call.
    Conflict,
    /// The outcome is not known, for example after a timeout.
    Unknown,
}

/// A failed driver call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub code: ErrorCode,
    /// The driver's message.
    pub message: String,
    /// The minimum delay before a retry, in seconds, if the driver specified one.
    pub retry_after_s: Option<u32>,
}

/// Returns the driver called `name`, or the default driver if `name` is `None`. The error is a user-facing message.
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
