//! The limits of Secrets Manager, and what happens when each is reached.

/// Secrets; one more is refused. All of them are in every controller's memory.
pub const SECRETS: usize = 10_000;

/// Values that a secret remembers; the oldest without a stage goes first.
pub const SECRET_VERSIONS: usize = 20;

/// Bytes of the value of a secret; a longer one is refused. Source: Secrets Manager quotas.
pub const SECRET_BYTES: usize = 65_536;

/// Bytes of a resource policy; a longer one is rejected. Source: Secrets Manager quotas.
pub const POLICY_BYTES: usize = 20_480;
