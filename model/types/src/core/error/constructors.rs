//! Constructors of API errors, including those with the messages of ECS.

use super::{ApiError, Exception};

// === impl ApiError ===

impl ApiError {
    pub fn new(exception: Exception, message: impl Into<String>) -> Self {
        Self { exception, message: message.into(), resource_ids: Vec::new() }
    }

    /// Attaches the ARNs of the conflicting resources to this error.
    pub fn about(self, resource_ids: Vec<String>) -> Self {
        Self { resource_ids, ..self }
    }

    /// Creates an `InvalidParameterException`.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Exception::InvalidParameter, message)
    }

    /// Creates a `ClientException`.
    pub fn client(message: impl Into<String>) -> Self {
        Self::new(Exception::Client, message)
    }

    /// Creates a `ClusterNotFoundException` with ECS's message.
    pub fn cluster_not_found() -> Self {
        Self::new(Exception::ClusterNotFound, "Cluster not found.")
    }

    /// Creates the `ClusterNotFoundException` for a cluster that was deleted but can still be described.
    pub fn cluster_inactive() -> Self {
        Self::new(Exception::ClusterNotFound, "The referenced cluster was inactive.")
    }

    /// Creates a `ServiceNotFoundException` with ECS's message.
    pub fn service_not_found() -> Self {
        Self::new(Exception::ServiceNotFound, "Service not found.")
    }

    /// Creates a `ServiceNotActiveException` with ECS's message.
    pub fn service_not_active() -> Self {
        Self::new(Exception::ServiceNotActive, "Service was not ACTIVE.")
    }
}
