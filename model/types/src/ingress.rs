//! Ingress: which hosts clients are sent to, and the program that tells the provider or DNS (docs/design/ingress.md).

use std::sync::Arc;

use berth_proto::admin::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::id::{Generation, InstanceId};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

pub mod limits;

/// The encryption context of the program's token.
pub const SEAL_CONTEXT: &str = "ingress token";

/// The attribute in which an agent lists its host's public addresses, separated by spaces.
pub const PUBLIC_ADDRESSES: &str = "berth.public-addresses";

/// The attribute of a host whose public ports other hosts do not check: those in its value, such as `22/2222`, or else all.
pub const SKIP_PUBLIC_CHECKS: &str = "berth.skip-public-checks";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    pub settings: Arc<Settings>,
    /// Desired state: the hosts for the program. The first holds the floating IP.
    pub chosen: Vec<InstanceId>,
    /// Incremented when the settings or the chosen hosts change.
    pub generation: Generation,
    /// The generation for which the program last ran, with or without success.
    pub attempted: Generation,
    /// Observed state: the hosts of the last successful run, and when they last changed.
    pub published: Vec<InstanceId>,
    pub published_at: Timestamp,
    /// How many runs in a row have failed, and the error of the last.
    pub failures: u32,
    pub error: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    pub program: Option<Wire<pb::IngressProgram>>,
    pub sealed_token: Vec<u8>,
    pub trusted: Wire<pb::TrustedProxies>,
}

/// A change that was decided on this generation of the tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Command {
    pub generation: Generation,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    Configure(Settings),
    Choose(Vec<InstanceId>),
    RecordSuccess,
    RecordFailure(String),
}

impl Tables {
    pub fn is_empty(&self) -> bool {
        self.generation == 0
    }
}
