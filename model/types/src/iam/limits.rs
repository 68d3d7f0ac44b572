//! The limits of IAM. A request that would exceed one is rejected with `LimitExceeded`. Unless noted, the source is
//! AWS's page "IAM and AWS STS quotas", and an adjustable quota has its highest value.
//!
//! Manual section: IAM.

use std::time::Duration;

/// The maximum number of access keys of all kinds.
///
/// An installation needs one for each person, tool and pipeline.
pub const ACCESS_KEYS: usize = 1_000;

/// The maximum number of access keys per user.
pub const KEYS_PER_USER: usize = 2;

/// The maximum number of roles (AWS's default quota).
pub const ROLES: usize = 1_000;

/// The maximum number of users.
pub const USERS: usize = 5_000;

/// The maximum number of groups.
pub const GROUPS: usize = 500;

/// The maximum number of groups that a user can belong to.
pub const GROUPS_PER_USER: usize = 10;

/// The maximum number of instance profiles (AWS's default quota).
pub const INSTANCE_PROFILES: usize = 1_000;

/// The maximum number of customer managed policies (AWS's default quota).
pub const POLICIES: usize = 1_500;

/// The maximum number of versions of a managed policy.
pub const POLICY_VERSIONS: usize = 5;

/// The maximum number of managed policies attached to a role.
pub const ATTACHED_POLICIES: usize = 25;

/// The maximum number of managed policies attached to a user.
pub const POLICIES_PER_USER: usize = 20;

/// The maximum number of managed policies attached to a group.
pub const POLICIES_PER_GROUP: usize = 10;

/// The maximum number of identity providers.
pub const IDENTITY_PROVIDERS: usize = 100;

/// The maximum number of audiences in `GetWebIdentityToken`.
pub const TOKEN_AUDIENCES: usize = 10;

/// The maximum size of the claims of a token from `GetWebIdentityToken`.
///
/// Berth's own limit, with which a token fits into the 20,000 characters of `AssumeRoleWithWebIdentity`.
pub const TOKEN_PAYLOAD_BYTES: usize = 12_288;

/// The maximum size of a trust policy, in characters without white space.
pub const TRUST_SIZE: usize = 4_096;

/// The maximum size of a managed policy, in characters without white space.
pub const POLICY_SIZE: usize = 6_144;

/// The maximum total size of a role's inline policies, in characters without white space.
pub const ROLE_INLINE_SIZE: usize = 10_240;

/// The maximum total size of a user's inline policies, in characters without white space.
pub const USER_INLINE_SIZE: usize = 2_048;

/// The maximum total size of a group's inline policies, in characters without white space.
pub const GROUP_INLINE_SIZE: usize = 5_120;

/// The maximum length of a policy in bytes, including white space, as a multiple of its size limit.
///
/// Berth adds this limit because it stores the whole text.
pub const WHITE_SPACE_FACTOR: usize = 4;

/// The maximum number of matching steps in one policy evaluation. Beyond it, the request is denied as too complex.
///
/// Berth's own limit: a user with every policy at its quota needs about 150,000.
pub const EVALUATION_STEPS: usize = 500_000;

/// The maximum number of policy documents in one simulation.
///
/// Berth's own limit.
pub const SIMULATED_POLICIES: usize = 50;

/// The maximum number of results in one page of a simulation, regardless of `MaxItems`.
///
/// Berth's own limit, which bounds the work of a request.
pub const SIMULATION_PAGE: usize = 100;

/// The maximum number of mappings from groups to roles for single sign-on.
///
/// Berth's own limit, like those below.
pub const LOGIN_MAPPINGS: usize = 200;

/// The maximum number of console URLs for single sign-on.
pub const LOGIN_CONSOLE_URLS: usize = 20;

/// The maximum number of login sessions.
pub const LOGIN_SESSIONS: usize = 2_000;

/// The maximum number of login sessions per person. A further login ends the oldest.
pub const LOGIN_SESSIONS_PER_PERSON: usize = 20;

/// How long a login session works while it cannot be refreshed.
pub const LOGIN_GRACE: Duration = Duration::from_secs(3_600);
