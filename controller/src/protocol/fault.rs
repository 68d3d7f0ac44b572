//! The error that an AWS client receives, independent of the wire protocol.

use http::StatusCode;
use tonic::Status;

use super::json::ReadError;
use super::sigv4::SignatureError;
use crate::api::error::{self, AwsException};

/// An error response for an AWS client, before it is encoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The name of the AWS exception.
    pub(crate) name: String,
    /// The human-readable message.
    pub(crate) message: String,
    /// The ARNs of the conflicting resources. Only ConflictException has them.
    pub(crate) resource_ids: Vec<String>,
}

// === impl Fault ===

impl Fault {
    pub(crate) fn new(name: impl Into<String>, message: impl Into<String>) -> Self {
        Self { name: name.into(), message: message.into(), resource_ids: Vec::new() }
    }

    /// Returns the fault for an operation that Berth does not support.
    pub(crate) fn not_served(operation: &str) -> Self {
        match operation {
            "" => Self::new(error::UNKNOWN_OPERATION, "Unknown operation."),
            // Terraform's AWS provider before version 5 asks this of every VPC. It accepts only the error of a region
            // without EC2-Classic.
            "DescribeVpcClassicLink" | "DescribeVpcClassicLinkDnsSupport" => Self::new(
                "UnsupportedOperation",
                "The functionality you requested is not available in this region.",
            ),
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

    /// Returns the HTTP status for this exception.
    pub(crate) fn status(&self) -> StatusCode {
        error::http_status(&self.name)
    }

    /// Returns whether this is a client error, which the query protocol reports as a `Sender` fault.
    pub(crate) fn is_client_error(&self) -> bool {
        self.status().is_client_error()
    }
}

impl From<&Status> for Fault {
    fn from(status: &Status) -> Self {
        let AwsException { name, message, resource_ids } = error::aws_exception_of(status);
        Self { name, message, resource_ids }
    }
}

impl From<SignatureError> for Fault {
    fn from(rejection: SignatureError) -> Self {
        Self::new(rejection.name(), rejection.to_string())
    }
}

impl From<ReadError> for Fault {
    fn from(mistake: ReadError) -> Self {
        match mistake {
            ReadError::Malformed(text) => Self::malformed(text),
            ReadError::Constraint(text) => Self::new(error::INVALID_PARAMETER, text),
        }
    }
}
