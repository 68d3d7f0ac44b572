//! Custom domains. A domain is a further host name of a service's gateway route, served on ports 443 and 80.
//!
//! Its listeners and its certificate are ordinary resources. Its rules are not stored: the routing table derives them
//! from the route's rules, so they cannot differ from those during a deployment.

use serde::{Deserialize, Serialize};

use crate::core::error::ApiError;
use crate::core::id::ServiceKey;

/// The feature level of redirects and routing settings.
pub const ROUTING_LEVEL: u32 = 27;

pub const HTTPS_PORT: u16 = 443;
pub const HTTP_PORT: u16 = 80;
/// The tag of a listener that was created for domains, and is deleted with the last of them.
pub const LISTENER_TAG: &str = "berth:domains";

/// A name at which a service is served over HTTPS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Domain {
    /// The name in lower case, unique in the region. It may begin with `*.`.
    pub name: String,
    pub service: ServiceKey,
    /// The name of the gateway that serves it.
    pub gateway: String,
    /// The ARN of its certificate, which other domains may share.
    pub certificate: String,
    /// Whether `berth apply` removes it when it leaves the file.
    pub is_from_file: bool,
    /// Whether DNS-01 was requested.
    pub has_dns_validation: bool,
    /// The name to which its requests are redirected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redirect_to: Option<String>,
}

// === impl Domain ===

impl Domain {
    /// Returns the error for adding this domain to another service.
    pub fn taken(&self) -> ApiError {
        let (name, ServiceKey { cluster, name: service }) = (&self.name, &self.service);
        ApiError::invalid(format!(
            "The domain {name} belongs to the service {service} in the cluster {cluster}. Remove it there first."
        ))
    }
}
