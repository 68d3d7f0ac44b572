//! The requests and results of driver calls. Their JSON form is the protocol of the `exec` driver.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The tag whose value is the id of the installation that owns a machine.
pub const CLUSTER_TAG: &str = "berth:cluster";

/// The values of [`Description::features`].
pub mod feature {
    /// The machine driver implements the `console` operation.
    pub const CONSOLE: &str = "console";
    /// The driver's machines may carry an interruption [`Notice`](super::Notice).
    pub const NOTICES: &str = "notices";
    /// The driver's machines run the launch template's user data.
    pub const USER_DATA: &str = "userData";
}

/// The result of `describe`: the machine types, images and features that a driver offers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Description {
    /// The name of the driver implementation.
    pub name: String,
    /// The version of the driver implementation.
    #[serde(default)]
    pub version: String,
    /// The available machine types, with one entry per combination of type and zone.
    pub shapes: Vec<Shape>,
    /// The names of the available machine images. The first is the default.
    #[serde(default)]
    pub images: Vec<String>,
    /// The optional features that the driver supports; see [`feature`]. Unknown values are ignored.
    #[serde(default)]
    pub features: Vec<String>,
}

/// A machine size that a driver offers, comparable to an EC2 instance type.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Shape {
    /// The name of the machine type, which is unique within its zone.
    pub name: String,
    /// The number of vCPUs.
    pub cpu: f64,
    #[serde(rename = "memMiB")]
    pub mem_mib: u32,
    /// The disk size in GiB, or 0 if unknown.
    #[serde(default, rename = "diskGiB")]
    pub disk_gib: u32,
    #[serde(default)]
    pub gpus: u32,
    /// The CPU architecture: `x86_64` or `arm64`.
    #[serde(default = "default_architecture")]
    pub arch: String,
    /// The zone that offers this machine type, or `None` if every zone does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The price, relative to the driver's other machine types.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub price: Option<f64>,
    /// The maximum number of machines of this type, if there is a limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
}

/// A request to create one machine.
///
/// Before a backend sees the request, `token` is checked to be 1 to 63 letters, digits and hyphens, not starting with a
/// hyphen. All other text may come from users, and must be quoted.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Create {
    /// The machine's name, which is also the request's idempotency key. The host joins under this name.
    pub token: String,
    /// The Auto Scaling group's name.
    pub group: String,
    /// The name of the machine type (a [`Shape`]).
    pub shape: String,
    /// The zone in which the host joins.
    pub zone: String,
    /// The machine image: one of [`Description::images`], or empty if the driver has no images.
    pub image: String,
    /// The launch template's user data. The `exec` driver sends it as part of the `userData` field that it generates.
    #[serde(skip)]
    pub user_data: Vec<u8>,
    /// The machine's tags, which include [`CLUSTER_TAG`].
    pub tags: BTreeMap<String, String>,
    /// The settings with which the machine joins the installation as a host.
    pub join: Join,
}

/// The arguments of `berth join`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Join {
    /// The controllers' addresses, as HOST:PORT. Empty in a contract check, whose machines do not join.
    pub controllers: Vec<String>,
    /// The fingerprint of the installation's CA, which the host uses to verify the controllers.
    pub ca_pin: String,
    /// The join token, which is a secret.
    pub token: String,
    /// The ECS cluster that the host joins.
    pub cluster: String,
    /// The region that the host joins, or `None` for the installation's default region.
    pub region: Option<String>,
    /// The container instance's attributes.
    pub attributes: BTreeMap<String, String>,
}

/// A machine as reported by its driver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// The identifier that the driver assigned to the machine.
    pub id: String,
    /// The idempotency token with which the machine was created. May be empty if the machine does not exist.
    #[serde(default)]
    pub token: String,
    pub state: State,
    /// The machine's IP address or host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The driver's explanation of the machine's state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The tags with which the machine was created.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// Set if the machine is about to be interrupted, for example for maintenance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice: Option<Notice>,
}

/// The state of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The machine is being created or is booting.
    Starting,
    /// The machine is powered on. It may not have joined yet.
    Running,
    /// The machine is being powered off or deleted.
    Stopping,
    /// The machine is powered off, but not deleted.
    Stopped,
    /// The machine does not exist.
    Gone,
}

/// A warning that a machine will be interrupted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The kind of notice: `interruption` or `maintenance`.
    pub kind: String,
    /// The time of the interruption, in Unix seconds.
    pub deadline: i64,
}

/// The error from a failed driver call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
#[error("{message}")]
pub struct Error {
    pub code: Code,
    /// The error text, which is shown in scaling activities and events.
    #[serde(default)]
    pub message: String,
    /// The minimum number of seconds to wait before retrying.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after: Option<u32>,
}

/// The category of a driver error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Code {
    /// The provider has no capacity for the requested machine type in the requested zone.
    Capacity,
    /// The quota of machines has been reached.
    Quota,
    /// The driver's credentials were rejected.
    Auth,
    /// The request is invalid, so retrying it unchanged cannot succeed.
    Invalid,
    /// The call was rate-limited.
    Throttled,
    /// The machine is in a state that forbids the call.
    Conflict,
    /// The outcome is not known, for example after a timeout.
    #[serde(other)]
    Unknown,
}

// === impl Description ===

impl Description {
    /// Whether the driver has this [`feature`].
    pub fn has(&self, feature: &str) -> bool {
        self.features.iter().any(|name| name == feature)
    }
}

// === impl Create ===

impl Create {
    /// Returns the arguments for `berth join`. They omit the join token: pass it as `BERTH_JOIN_TOKEN`.
    pub fn join_arguments(&self) -> Vec<String> {
        let mut arguments = vec![
            format!("--controllers={}", self.join.controllers.join(",")),
            format!("--ca-pin={}", self.join.ca_pin),
            format!("--host-name={}", self.token),
        ];
        arguments.extend((!self.zone.is_empty()).then(|| format!("--zone={}", self.zone)));
        arguments
            .extend(self.join.attributes.iter().map(|(name, value)| format!("--attribute={name}={value}")));
        arguments
    }
}

// === impl Machine ===

impl Machine {
    /// Creates a `Machine` with no address, reason, tags or notice.
    pub fn new(id: impl Into<String>, token: impl Into<String>, state: State) -> Self {
        let (id, token) = (id.into(), token.into());
        Self { id, token, state, address: None, reason: None, tags: BTreeMap::new(), notice: None }
    }

    /// The result of `get` for a machine that does not exist.
    pub fn gone(id: &str) -> Self {
        Self::new(id, "", State::Gone)
    }

    /// Returns whether the machine is tagged as owned by the installation with the id `cluster`.
    pub fn belongs_to(&self, cluster: &str) -> bool {
        self.tags.get(CLUSTER_TAG).is_some_and(|owner| owner == cluster)
    }
}

// === impl Error ===

impl Error {
    /// Creates an error with no `retry_after`.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), retry_after: None }
    }

    /// Creates an error for a call whose outcome is unknown.
    pub fn unknown(message: impl Into<String>) -> Self {
        Self::new(Code::Unknown, message)
    }
}

// User data and the join token are secrets, so `Debug` leaves them out.
impl fmt::Debug for Create {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { token, shape, zone, image, .. } = self;
        write!(f, "Create({token}, {shape}, {zone}, {image})")
    }
}

impl fmt::Debug for Join {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Join({}, {:?})", self.cluster, self.controllers)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

fn default_architecture() -> String {
    "x86_64".to_owned()
}
