//! The limits of Route 53. A request that would exceed one is rejected.
//!
//! Manual section: Route 53.

/// The maximum number of hosted zones. Source: Route 53 quotas.
pub const ZONES: usize = 500;
/// The maximum number of VPCs associated with a private zone. Source: Route 53 quotas.
pub const VPCS_PER_ZONE: usize = 300;
/// The maximum number of values in a record set. Source: Route 53 quotas.
pub const VALUES_PER_SET: usize = 400;
/// The maximum number of weighted or multivalue record sets with the same name and type. Source: Route 53 quotas.
pub const SETS_PER_NAME: usize = 100;
/// The maximum number of changes in one request. Source: Route 53 quotas.
pub const CHANGES_PER_BATCH: usize = 1_000;
/// The maximum total length of the values in one request, in characters. Source: Route 53 quotas.
pub const BATCH_CHARACTERS: usize = 32_000;
/// The maximum number of record sets across all zones.
///
/// It is limited because every agent holds them in memory.
pub const RECORD_SETS: usize = 10_000;
/// The maximum total size of the names and values of all record sets.
pub const RECORD_BYTES: usize = 2 << 20;
