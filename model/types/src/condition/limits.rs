//! Limits of conditions and their messages.

// Manual section: Installation.
/// The maximum number of conditions in one response. The mildest are left out.
pub const LISTED_CONDITIONS: usize = 1_000;

// Manual section: Installation.
/// The maximum number of silences. Further ones are rejected.
pub const SILENCES: usize = 100;

/// The longest silence, so that none is forgotten.
pub const SILENCE_DAYS: u32 = 90;

/// The most characters of a cause, which quotes text from hosts and outside servers.
pub const CAUSE_LENGTH: usize = 700;

/// The size of changed records and their messages at which a round ends. The next round continues. A command may have
/// three times as much, which leaves room for the escapes of JSON.
pub const ROUND_BYTES: u64 = 512 << 10;

/// The maximum length of the heartbeat's URL and of a silence's selector.
pub const SETTING_BYTES: usize = 2_048;
