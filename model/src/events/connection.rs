//! API destinations, and the connections that hold their credentials.

use berth_proto::events::v1 as pb;
use serde::{Deserialize, Serialize};

use super::event::arn;
use crate::core::arn::Scope;
use crate::core::id::Generation;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// The credentials for an HTTP API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Connection {
    /// Its name.
    pub name: String,
    /// The UUID at the end of its ARN.
    pub id: String,
    /// Counts its changes, from 1.
    pub generation: Generation,
    /// As it was given.
    pub description: Option<String>,
    /// `BASIC`, `API_KEY` or `OAUTH_CLIENT_CREDENTIALS`.
    pub authorization_type: String,
    /// Its parameters without the secret values.
    pub public: Wire<pb::ConnectionAuthParameters>,
    /// All of its parameters, sealed: the Base64 text of the encoded message.
    pub sealed: Vec<u8>,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it was last changed.
    pub updated_at: Timestamp,
}

/// An HTTP endpoint that rules can send events to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiDestination {
    /// Its name.
    pub name: String,
    /// The UUID at the end of its ARN.
    pub id: String,
    /// Counts its changes, from 1.
    pub generation: Generation,
    /// As it was given.
    pub description: Option<String>,
    /// The ARN of its connection, which may have been deleted.
    pub connection_arn: String,
    /// A URL. A target replaces the asterisks in its path.
    pub endpoint: String,
    /// The HTTP method.
    pub method: String,
    /// Requests per second.
    pub rate: u32,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it was last changed.
    pub updated_at: Timestamp,
}

// === impl Connection ===

impl Connection {
    /// The associated data with which the parameters of a connection are sealed.
    pub fn seal_of(name: &str) -> String {
        format!("connection:{name}")
    }

    /// Its ARN.
    pub fn arn(&self, scope: &Scope) -> String {
        arn(scope, &format!("connection/{}/{}", self.name, self.id))
    }
}

// === impl ApiDestination ===

impl ApiDestination {
    /// Its ARN.
    pub fn arn(&self, scope: &Scope) -> String {
        arn(scope, &format!("api-destination/{}/{}", self.name, self.id))
    }
}
