//! Limits of hosts and join tokens. A request beyond one is rejected.

use std::time::Duration;

const DAY: u64 = 24 * 60 * 60;

/// Hosts, including revoked ones that are still retained. It is also the highest use count of a token.
pub const HOSTS: u32 = 50_000;
/// Join tokens that have not expired.
pub const TOKENS: usize = 10_000;
/// The lifetime of a token if none is given.
pub const DEFAULT_TOKEN_TTL: Duration = Duration::from_secs(60 * 60);
/// The longest lifetime of a token.
pub const TOKEN_TTL: Duration = Duration::from_secs(366 * DAY);
/// An expired token is listed for at least this long.
pub const TOKEN_RETENTION: Duration = Duration::from_secs(DAY);
/// A revoked host is listed for at least this long, and for as long as its instance is.
pub const REVOKED_RETENTION: Duration = Duration::from_secs(7 * DAY);
/// Covers requests that were signed just before a renewal, and a renewal whose response was lost.
pub const PREVIOUS_KEY_GRACE: Duration = Duration::from_secs(10 * 60);
/// Bytes of a host name or a description.
pub const TEXT_BYTES: usize = 255;
/// Bytes of an Ed25519 public key.
pub const PUBLIC_KEY_BYTES: usize = 32;
