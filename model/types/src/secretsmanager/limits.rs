//! The limits of Secrets Manager, and what happens when each is reached.
//!
//! Manual section: Secrets Manager.

/// The maximum number of secrets; creating another is rejected.
///
/// Every controller holds all secrets in memory.
pub const SECRETS: usize = 10_000;

/// The maximum number of versions retained per secret. The oldest version without a staging label is removed first,
/// unless a service in its region uses it.
pub const SECRET_VERSIONS: usize = 20;

/// The maximum size of a secret's value; a longer value is rejected. Source: Secrets Manager quotas.
pub const SECRET_BYTES: usize = 65_536;

/// The maximum size of a resource policy; a longer policy is rejected. Source: Secrets Manager quotas.
pub const POLICY_BYTES: usize = 20_480;
