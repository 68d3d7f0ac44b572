//! Checksums of sets. A checksum is the sum of the elements' hashes, so it is updated in constant time and does not
//! depend on order.
//!
//! The checksums detect that two copies differ. They are not cryptographic.

use imbl::OrdMap;

use super::arn::fnv128;
use super::id::Ids;

/// Returns the hash of one set element. Agents and controllers both partition entries by this hash, so it must never
/// change.
pub fn hash(bytes: &[u8]) -> u64 {
    // Mix the FNV hash further, because element hashes are added up into a checksum. With plain FNV, changes to the
    // last bytes of two elements could cancel out.
    Ids::from_seed(fnv128(bytes)).short()
}

/// Adds an element's hash to the checksum under `key`, or subtracts it if `is_added` is false. An empty set has no
/// entry in `sums`.
pub fn update<K: Ord + Clone>(sums: &mut OrdMap<K, u64>, key: K, hash: u64, is_added: bool) {
    let sum = sums.get(&key).copied().unwrap_or(0);
    match if is_added { sum.wrapping_add(hash) } else { sum.wrapping_sub(hash) } {
        0 => sums.remove(&key),
        sum => sums.insert(key, sum),
    };
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_hash_is_the_same_in_every_version() {
        assert_eq!(super::hash(b"web.shop"), 3_772_055_470_358_961_863);
    }
}
