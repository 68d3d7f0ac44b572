//! The requests and results of driver calls. Their JSON form is the protocol of the `exec` driver.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The tag whose value is the id of the installation that owns a machine.
pub const CLUSTER_TAG: &str = "berth:cluster";

/// The values of [`Description::features`].
pub mod feature {
    /// The driver implements `console`.
    pub const CONSOLE: &str = "console";
    /// Its machines may have a [`Notice`](super::Notice).
    pub const NOTICES: &str = "notices";
    /// Its machines run the launch template's user data.
    pub const USER_DATA: &str = "userData";
}

/// What a driver offers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Description {
    /// The implementation's name.
    pub name: String,
    /// The implementation's version.
    #[serde(default)]
    pub version: String,
    /// One entry for each shape and zone.
    pub shapes: Vec<Shape>,
    /// Image names. The first is the default.
    #[serde(default)]
    pub images: Vec<String>,
    /// See [`feature`]. Unknown values are ignored.
    #[serde(default)]
    pub features: Vec<String>,
}

/// A kind of machine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Shape {
    /// Unique in its zone.
    pub name: String,
    /// vCPUs.
    pub cpu: f64,
    /// Memory.
    #[serde(rename = "memMiB")]
    pub mem_mib: u32,
    /// Zero if unknown.
    #[serde(default, rename = "diskGiB")]
    pub disk_gib: u32,
    /// GPUs.
    #[serde(default)]
    pub gpus: u32,
    /// `x86_64` or `arm64`.
    #[serde(default = "default_architecture")]
    pub arch: String,
    /// `None` for any zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Relative to the driver's other shapes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub price: Option<f64>,
    /// How many machines of it can exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
}

/// A request for one machine.
///
/// Before a backend sees it, `token` is checked to be 1 to 63 letters, digits and hyphens that do not start with a hyphen.
/// All other text may come from users, and must be quoted.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Create {
    /// The machine's name and the idempotency key. The host joins under this name.
    pub token: String,
    /// The Auto Scaling group's name.
    pub group: String,
    /// The name of a [`Shape`].
    pub shape: String,
    /// The zone in which the host joins.
    pub zone: String,
    /// One of [`Description::images`], or empty if there are none.
    pub image: String,
    /// The launch template's user data. `exec` sends it as a part of its own `userData`.
    #[serde(skip)]
    pub user_data: Vec<u8>,
    /// Includes [`CLUSTER_TAG`].
    pub tags: BTreeMap<String, String>,
    /// How the machine becomes a host.
    pub join: Join,
}

/// The arguments of `berth join`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Join {
    /// The controllers' addresses, as HOST:PORT. Empty in a contract check, whose machines do not join.
    pub controllers: Vec<String>,
    /// The pin of the installation's CA.
    pub ca_pin: String,
    /// The join token, which is a secret.
    pub token: String,
    /// The ECS cluster.
    pub cluster: String,
    /// `None` for the installation's own region.
    pub region: Option<String>,
    /// The container instance's attributes.
    pub attributes: BTreeMap<String, String>,
}

/// A machine as its driver sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// The driver's own identifier.
    pub id: String,
    /// The token with which it was created. May be empty if the machine is gone.
    #[serde(default)]
    pub token: String,
    /// Its state.
    pub state: State,
    /// Its IP address or host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Why it is in this state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The tags with which it was created.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// Set if the machine is about to be taken away.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice: Option<Notice>,
}

/// The state of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Being created or booting.
    Starting,
    /// Powered on. It may not have joined yet.
    Running,
    /// Being powered off or deleted.
    Stopping,
    /// Powered off, and not deleted.
    Stopped,
    /// It does not exist.
    Gone,
}

/// A warning that a machine will be interrupted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// `interruption` or `maintenance`.
    pub kind: String,
    /// Unix seconds.
    pub deadline: i64,
}

/// A failed call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
#[error("{message}")]
pub struct Error {
    /// Its class.
    pub code: Code,
    /// Shown in activities and events.
    #[serde(default)]
    pub message: String,
    /// Seconds until the earliest retry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after: Option<u32>,
}

/// The class of a failed call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Code {
    /// This shape is sold out in this zone.
    Capacity,
    /// No more machines are allowed.
    Quota,
    /// The driver's credentials were rejected.
    Auth,
    /// The request cannot succeed until it changes.
    Invalid,
    /// Too many calls.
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
    /// The arguments of `berth join`. The join token is not among them: pass it as `BERTH_JOIN_TOKEN`.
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
    /// A machine without address, reason, tags and notice.
    pub fn new(id: impl Into<String>, token: impl Into<String>, state: State) -> Self {
        let (id, token) = (id.into(), token.into());
        Self { id, token, state, address: None, reason: None, tags: BTreeMap::new(), notice: None }
    }

    /// The result of `get` for a machine that does not exist.
    pub fn gone(id: &str) -> Self {
        Self::new(id, "", State::Gone)
    }

    /// Whether the installation with this id owns it.
    pub fn belongs_to(&self, cluster: &str) -> bool {
        self.tags.get(CLUSTER_TAG).is_some_and(|owner| owner == cluster)
    }
}

// === impl Error ===

impl Error {
    /// An error without a retry time.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), retry_after: None }
    }

    /// An error after which the outcome is not known.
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
