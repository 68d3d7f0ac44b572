//! The limits of Cloud Map, and what happens when each is reached.

/// Namespaces of a region, names in one, and instances that are registered by hand under one; one more is refused. Source: Cloud Map quotas, of
/// which the first can be raised.
pub const NAMESPACES: usize = 500;

/// See [`NAMESPACES`].
pub const NAMES_PER_NAMESPACE: usize = 10_000;

/// See [`NAMESPACES`].
pub const INSTANCES_PER_NAME: usize = 1_000;

/// Attributes of an instance, and of a name. See [`NAMESPACES`].
pub const INSTANCE_ATTRIBUTES: usize = 30;

/// See [`INSTANCE_ATTRIBUTES`].
pub const NAME_ATTRIBUTES: usize = 30;

/// Changes of names that clients can ask about; older ones are forgotten.
pub const OPERATIONS: usize = 2_000;
