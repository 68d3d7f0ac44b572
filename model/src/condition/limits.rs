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

/// The most records that one log entry changes. The next round continues.
pub const RECORDS_PER_ROUND: usize = 2_000;

/// The maximum length of the heartbeat's URL and of a silence's selector.
pub const SETTING_BYTES: usize = 2_048;
