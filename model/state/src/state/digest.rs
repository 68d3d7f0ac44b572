//! A digest of the stored state, by which replicas and replays are compared.

use berth_types::core::canonical;

use super::Installation;

// === impl Installation ===

impl Installation {
    /// Returns a hash of everything that a snapshot stores, including the revision. Reads the whole state without
    /// copying it.
    ///
    /// Fields that are empty, zero or absent are skipped, so Berth versions that differ only in new fields compute the
    /// same digest.
    pub fn digest(&self) -> u128 {
        canonical::digest(&(self, &*self.home, &*self.regions))
    }
}
