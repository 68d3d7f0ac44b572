//! EventBridge API destinations, and the connections that hold their credentials.

use berth_proto::events::v1 as pb;
use serde::{Deserialize, Serialize};

use super::event::arn;
use crate::core::arn::Scope;
use crate::core::id::Generation;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// An EventBridge connection: the credentials for an HTTP API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Connection {
    pub name: String,
    /// The UUID at the end of the connection's ARN.
    pub id: String,
    /// A counter that starts at 1 and increases with every change to the connection.
    pub generation: Generation,
    pub description: Option<String>,
    /// The authorisation type: `BASIC`, `API_KEY` or `OAUTH_CLIENT_CREDENTIALS`.
    pub authorization_type: String,
    /// The authorisation parameters, with the secret values removed.
    pub public: Wire<pb::ConnectionAuthParameters>,
    /// All authorisation parameters, including secrets: the Base64 text of the encoded message, encrypted with the
    /// installation's encryption key.
    pub sealed: Vec<u8>,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
}

/// An HTTP endpoint that rules can send events to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiDestination {
    pub name: String,
    /// The UUID at the end of the API destination's ARN.
    pub id: String,
    /// A counter that starts at 1 and increases with every change to the API destination.
    pub generation: Generation,
    pub description: Option<String>,
    /// The ARN of the connection that holds the credentials. The connection may have been deleted.
    pub connection_arn: String,
    /// The URL to call. A rule's target supplies the values for the asterisks in its path.
    pub endpoint: String,
    /// The encrypted URL. If it is set, `endpoint` has only the host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sealed_endpoint: Vec<u8>,
    pub method: String,
    /// The rate limit, in requests per second.
    pub rate: u32,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
}

// === impl Connection ===

impl Connection {
    /// Returns the associated data (AAD) for encrypting the parameters of the named connection.
    pub fn associated_data(name: &str) -> String {
        format!("connection:{name}")
    }

    pub fn arn(&self, scope: &Scope) -> String {
        arn(scope, &format!("connection/{}/{}", self.name, self.id))
    }
}

// === impl ApiDestination ===

impl ApiDestination {
    /// Returns the associated data (AAD) for encrypting the URL.
    pub fn associated_data(&self) -> String {
        format!("api-destination:{}", self.name)
    }

    pub fn arn(&self, scope: &Scope) -> String {
        arn(scope, &format!("api-destination/{}/{}", self.name, self.id))
    }
}
