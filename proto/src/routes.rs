//! Digests that let a proxy and a controller find which entries of a routing table differ, without sending the entries.
//!
//! Entries fall into buckets by their keys. The proxy sends one digest for each bucket, and the controller replaces the
//! buckets whose digests differ from its own. Neither needs a history, so this works with any controller and after a
//! restore.

/// The number of hash buckets that routing table entries are divided into. Their digests take 4 KiB in total.
pub const BUCKETS: u32 = 512;

/// Returns the bucket of a routing table entry's key.
pub const fn bucket(key: u64) -> u32 {
    (key % BUCKETS as u64) as u32
}

/// Computes the digest of each hash bucket of the routing table from its entries' keys and versions. An empty bucket
/// has the digest 0.
pub fn digests(entries: impl Iterator<Item = (u64, u64)>) -> Vec<u64> {
    let mut digests = vec![0_u64; BUCKETS as usize];
    for (key, version) in entries {
        let digest = &mut digests[bucket(key) as usize];
        *digest = digest.wrapping_add(key.rotate_left(32) ^ version);
    }
    digests
}

/// How long after its last use a target group stays in a proxy's `Activity`. Reports can be lost for this long without
/// hiding a request.
pub const ACTIVITY_WINDOW: std::time::Duration = std::time::Duration::from_secs(30);
