//! The limits of Systems Manager, and what happens when each is reached.

/// Parameters; one more is refused. Source: SSM quotas.
pub const PARAMETERS: usize = 10_000;

/// Values that a parameter remembers; the oldest goes first. One that has a label stays, and the next value is refused.
/// Source: SSM quotas.
pub const PARAMETER_VERSIONS: usize = 100;

/// Labels of one version of a parameter; one more is refused. Source: SSM quotas.
pub const LABELS_PER_PARAMETER_VERSION: usize = 10;

/// Bytes of the value of a parameter of the standard tier; a longer one is refused. Source: SSM quotas.
pub const STANDARD_PARAMETER_BYTES: usize = 4_096;

/// Bytes of the value of a parameter of the advanced tier; a longer one is refused. Source: SSM quotas.
pub const ADVANCED_PARAMETER_BYTES: usize = 8_192;
