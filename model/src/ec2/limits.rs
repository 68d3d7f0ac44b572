//! The limits of EC2, and what happens when each is reached.

/// Rules of a security group in either direction; more are refused. Source: VPC quotas.
pub const RULES_PER_GROUP: usize = 60;

/// Launch templates of a region; another is rejected. Source: EC2 user guide, "Restrictions for launch templates".
pub const LAUNCH_TEMPLATES: usize = 5_000;
/// Versions of one launch template; another is rejected. Source: the same.
pub const TEMPLATE_VERSIONS: usize = 10_000;
/// The encoded `LaunchTemplateData` of one version; a larger one is rejected.
pub const TEMPLATE_DATA_BYTES: usize = 64 << 10;
/// All versions of a region together, because every controller holds them in memory; another is rejected.
pub const ALL_TEMPLATES_BYTES: usize = 32 << 20;
/// User data before it is encoded as base64; more is rejected. Source: EC2 API, `UserData`.
pub const USER_DATA_BYTES: usize = 16 << 10;
/// What decompression and shell variables may add while user data is read; beyond it, it is rejected.
pub const EXPANDED_USER_DATA_BYTES: usize = 256 << 10;
