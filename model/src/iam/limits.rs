//! The limits of IAM, and what happens when each is reached.

/// Access keys; one more is refused. A deployment has one for each of its people, tools and pipelines.
pub const ACCESS_KEYS: usize = 1_000;

/// Roles of IAM; one more is refused. Source: IAM quotas, "Roles per account".
pub const ROLES: usize = 1_000;

/// Policies that are attached to a role; one more is refused. Source: IAM quotas, "Managed policies per role", the highest.
pub const ATTACHED_POLICIES: usize = 25;

/// Identity providers; one more is refused. Source: IAM quotas.
pub const IDENTITY_PROVIDERS: usize = 100;
