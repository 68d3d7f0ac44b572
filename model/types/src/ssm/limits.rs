//! The limits of Systems Manager, and what happens when each is reached.
//!
//! Manual section: Systems Manager.

/// The maximum number of parameters. Creating another is rejected. Source: SSM quotas.
pub const PARAMETERS: usize = 10_000;

/// The maximum number of versions retained per parameter. A new version evicts the oldest; if the oldest has a label,
/// the new version is rejected instead. Source: SSM quotas.
pub const PARAMETER_VERSIONS: usize = 100;

/// The maximum number of labels on one parameter version. Adding another is rejected. Source: SSM quotas.
pub const LABELS_PER_PARAMETER_VERSION: usize = 10;

/// The maximum size in bytes of a standard-tier parameter value. Longer values are rejected. Source: SSM quotas.
pub const STANDARD_PARAMETER_BYTES: usize = 4_096;

/// The maximum size in bytes of an advanced-tier parameter value. Longer values are rejected. Source: SSM quotas.
pub const ADVANCED_PARAMETER_BYTES: usize = 8_192;
