//! The limits of IAM. A request that would exceed one is rejected with `LimitExceeded`. Unless noted, the source is
//! AWS's page "IAM and AWS STS quotas", and an adjustable quota has its highest value.

/// Access keys of all kinds. An installation has one for each of its people, tools and pipelines.
pub const ACCESS_KEYS: usize = 1_000;

/// Access keys of one user.
pub const KEYS_PER_USER: usize = 2;

/// Roles: the default quota.
pub const ROLES: usize = 1_000;

/// Users.
pub const USERS: usize = 5_000;

/// Groups.
pub const GROUPS: usize = 500;

/// Groups of one user.
pub const GROUPS_PER_USER: usize = 10;

/// Instance profiles: the default quota.
pub const INSTANCE_PROFILES: usize = 1_000;

/// Customer managed policies: the default quota.
pub const POLICIES: usize = 1_500;

/// Versions of one managed policy.
pub const POLICY_VERSIONS: usize = 5;

/// Managed policies of one role.
pub const ATTACHED_POLICIES: usize = 25;

/// Managed policies of one user.
pub const POLICIES_PER_USER: usize = 20;

/// Managed policies of one group.
pub const POLICIES_PER_GROUP: usize = 10;

/// Identity providers.
pub const IDENTITY_PROVIDERS: usize = 100;

/// Characters of a trust policy. This and the following sizes do not count white space.
pub const TRUST_SIZE: usize = 4_096;

/// Characters of a managed policy.
pub const POLICY_SIZE: usize = 6_144;

/// Characters of all inline policies of a role.
pub const ROLE_INLINE_SIZE: usize = 10_240;

/// Characters of all inline policies of a user.
pub const USER_INLINE_SIZE: usize = 2_048;

/// Characters of all inline policies of a group.
pub const GROUP_INLINE_SIZE: usize = 5_120;

/// With white space, a policy may have this many times its size in bytes. Berth's own limit, because the text is stored.
pub const WHITE_SPACE_FACTOR: usize = 4;

/// Steps of one evaluation, after which the request is denied. Berth's own limit: a user with every policy at its quota
/// needs about 150,000.
pub const EVALUATION_STEPS: usize = 500_000;

/// Documents in one simulation. Berth's own limit.
pub const SIMULATED_POLICIES: usize = 50;

/// Results in one page of a simulation, whatever `MaxItems` is. Berth's own limit, which bounds the work of a request.
pub const SIMULATION_PAGE: usize = 100;
