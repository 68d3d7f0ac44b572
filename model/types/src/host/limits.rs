//! Limits of hosts and join tokens. A request that exceeds a limit is rejected.
//!
//! Manual section: Hosts.

use std::time::Duration;

// Not in the manual.
const DAY: u64 = 24 * 60 * 60;

/// The maximum number of hosts, including revoked ones that are still retained. Also the maximum number of uses of a
/// join token.
pub const HOSTS: u32 = 50_000;
/// The maximum number of unexpired join tokens.
pub const TOKENS: usize = 10_000;
/// The lifetime of a join token if none is given.
pub const DEFAULT_TOKEN_TTL: Duration = Duration::from_secs(60 * 60);
/// The longest lifetime of a join token.
pub const TOKEN_TTL: Duration = Duration::from_secs(366 * DAY);
/// The minimum time for which an expired join token is listed.
pub const TOKEN_RETENTION: Duration = Duration::from_secs(DAY);
/// The minimum time for which a revoked host is listed. It also stays listed for as long as its container instance is.
pub const REVOKED_RETENTION: Duration = Duration::from_secs(7 * DAY);
// Not in the manual.
/// How long a host's previous key is accepted after a renewal. This covers requests that were signed just before the
/// renewal, and a renewal whose response was lost.
pub const PREVIOUS_KEY_GRACE: Duration = Duration::from_secs(10 * 60);
/// The maximum length of a host name or a token description, in bytes.
pub const TEXT_BYTES: usize = 255;
// Not in the manual.
/// The length of an Ed25519 public key.
pub const PUBLIC_KEY_BYTES: usize = 32;
