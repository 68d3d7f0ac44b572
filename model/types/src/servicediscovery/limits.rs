//! The limits of Cloud Map, and what happens when each is reached.
//!
//! Manual section: Cloud Map.

/// The maximum number of namespaces in a region; creating another is rejected. Source of this and the following limits:
/// Cloud Map quotas. On AWS, the namespace quota is adjustable.
pub const NAMESPACES: usize = 500;

/// The maximum number of services in a namespace; creating another is rejected. Source: Cloud Map quotas.
pub const SERVICES_PER_NAMESPACE: usize = 10_000;

/// The maximum number of manually registered instances per service; registering another is rejected. Source: Cloud Map
/// quotas.
pub const INSTANCES_PER_SERVICE: usize = 1_000;

/// The maximum number of custom attributes of an instance. Source: Cloud Map quotas.
pub const INSTANCE_ATTRIBUTES: usize = 30;

/// The maximum number of attributes of a Cloud Map service. Source: Cloud Map quotas.
pub const SERVICE_ATTRIBUTES: usize = 30;

/// The number of recent operations that clients can query; older ones are deleted.
pub const OPERATIONS: usize = 2_000;
