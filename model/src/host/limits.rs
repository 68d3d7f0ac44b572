//! Limits of hosts and join tokens. A request that exceeds a limit is rejected.

use std::time::Duration;

const DAY: u64 = 24 * 60 * 60;

/// The maximum number of hosts, including revoked ones that are still retained. Also the maximum number of uses of a
/// join token.
pub const HOSTS: u32 = 50_000;
/// The maximum number of unexpired join tokens.
pub const TOKENS: usize = 10_000;
/// The lifetime of a token if none is given.
pub const DEFAULT_TOKEN_TTL: Duration = Duration::from_secs(60 * 60);
/// The longest lifetime of a token.
pub const TOKEN_TTL: Duration = Duration::from_secs(366 * DAY);
/// An expired token is listed for at least this long.
pub const TOKEN_RETENTION: Duration = Duration::from_secs(DAY);
/// A revoked host stays listed for at least this long, and for as long as its container instance is listed.
pub const REVOKED_RETENTION: Duration = Duration::from_secs(7 * DAY);
/// How long a host's previous key is accepted after a renewal. This covers requests that were signed just before the
/// renewal, and a renewal whose response was lost.
pub const PREVIOUS_KEY_GRACE: Duration = Duration::from_secs(10 * 60);
/// The maximum length of a host name or a token description, in bytes.
pub const TEXT_BYTES: usize = 255;
/// The length of an Ed25519 public key.
pub const PUBLIC_KEY_BYTES: usize = 32;
