//! A digest of the stored state, by which replicas and replays are compared.

use super::Installation;
use crate::core::canonical;

// === impl Installation ===

impl Installation {
    /// A hash of everything that a snapshot stores, the revision included. It reads the whole state, and copies none of it.
    ///
    /// Fields that are empty, zero or absent do not count, so versions that differ only in new fields agree.
    pub fn digest(&self) -> u128 {
        canonical::digest(&(self, &self.home, &self.regions))
    }
}
