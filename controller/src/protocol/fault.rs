//! What an AWS client gets when it does not get an answer, whatever the codec.

use http::StatusCode;
use tonic::Status;

use super::json::Mistake;
use super::sigv4::Refusal;
use crate::api::error::{self, Refused};

/// An error on its way to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The exception, as AWS names it.
    pub(crate) name: String,
    /// For people.
    pub(crate) message: String,
    /// ARNs of what is in the way; only ConflictException has them.
    pub(crate) resource_ids: Vec<String>,
}

// === impl Fault ===

impl Fault {
    pub(crate) fn new(name: impl Into<String>, message: impl Into<String>) -> Self {
        Self { name: name.into(), message: message.into(), resource_ids: Vec::new() }
    }

    /// An operation that Berth does not have.
    pub(crate) fn not_served(operation: &str) -> Self {
        match operation {
            "" => Self::new(error::UNKNOWN_OPERATION, "Unknown operation."),
            _ => Self::new(
                error::UNKNOWN_OPERATION,
                format!("Berth does not support the operation {operation}."),
            ),
        }
    }

    pub(crate) fn malformed(message: impl Into<String>) -> Self {
        Self::new(error::SERIALIZATION, message)
    }

    pub(crate) fn too_large(limit: usize) -> Self {
        Self::new(error::TOO_LARGE, format!("The request is larger than {limit} bytes."))
    }

    pub(crate) fn too_many(what: &str) -> Self {
        Self::new(error::THROTTLING, format!("Rate exceeded: too many concurrent {what}."))
    }

    /// What the error table says.
    pub(crate) fn status(&self) -> StatusCode {
        error::http_status(&self.name)
    }

    /// Whether the caller is at fault, which the query protocol tells it.
    pub(crate) fn is_of_sender(&self) -> bool {
        self.status().is_client_error()
    }
}

impl From<&Status> for Fault {
    fn from(status: &Status) -> Self {
        let Refused { name, message, resource_ids } = error::refused_of(status);
        Self { name, message, resource_ids }
    }
}

impl From<Refusal> for Fault {
    fn from(refusal: Refusal) -> Self {
        Self::new(refusal.name(), refusal.to_string())
    }
}

impl From<Mistake> for Fault {
    fn from(mistake: Mistake) -> Self {
        match mistake {
            Mistake::Malformed(text) => Self::malformed(text),
            Mistake::Constraint(text) => Self::new(error::INVALID_PARAMETER, text),
        }
    }
}
