//! The limits of Route 53. A request that would exceed one is rejected.

/// Hosted zones. Source: Route 53 quotas.
pub const ZONES: usize = 500;
/// VPCs of a private zone. Source: the same.
pub const VPCS_PER_ZONE: usize = 300;
/// Values of a record set. Source: the same.
pub const VALUES_PER_SET: usize = 400;
/// Weighted or multivalue record sets with one name and type. Source: the same.
pub const SETS_PER_NAME: usize = 100;
/// Changes in a request. Source: the same.
pub const CHANGES_PER_BATCH: usize = 1_000;
/// Characters of all values in a request. Source: the same.
pub const BATCH_CHARACTERS: usize = 32_000;
/// Record sets of all zones together, because every agent holds them in memory.
pub const RECORD_SETS: usize = 10_000;
/// Their names and values together.
pub const RECORD_BYTES: usize = 2 << 20;
