//! The source of randomness for ids, secrets, jitter and random placement.
//!
//! A process creates one [`Entropy`] at startup and passes it to every component that needs it, so that one seed
//! determines every random choice in a simulation.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, RngExt as _, SeedableRng};

/// A source of random numbers. Clones of a seeded source draw from the same sequence.
#[derive(Clone)]
pub struct Entropy(Source);

#[derive(Clone)]
enum Source {
    System,
    Seeded(Arc<Mutex<StdRng>>),
}

// === impl Entropy ===

impl Entropy {
    /// Returns a per-thread generator seeded by the operating system. Suitable for keys and secrets.
    pub fn system() -> Self {
        Self(Source::System)
    }

    /// Creates a deterministic generator. For tests and simulations only: its output is predictable from the seed.
    pub fn seeded(seed: u64) -> Self {
        Self(Source::Seeded(Arc::new(Mutex::new(StdRng::seed_from_u64(seed)))))
    }

    /// Returns 64 random bits.
    pub fn u64(&self) -> u64 {
        self.with(|rng| rng.next_u64())
    }

    /// Returns 128 random bits, enough for an id that never collides in practice.
    pub fn u128(&self) -> u128 {
        let mut bytes = [0; 16];
        self.fill(&mut bytes);
        u128::from_le_bytes(bytes)
    }

    /// Fills `bytes` with random data.
    pub fn fill(&self, bytes: &mut [u8]) {
        self.with(|rng| rng.fill_bytes(bytes));
    }

    /// Returns a uniformly random number in `0..bound`, or 0 if `bound` is 0.
    pub fn below(&self, bound: u64) -> u64 {
        if bound == 0 {
            return 0;
        }
        self.with(|rng| rng.random_range(0..bound))
    }

    fn with<T>(&self, draw: impl FnOnce(&mut dyn Rng) -> T) -> T {
        match &self.0 {
            Source::System => draw(&mut rand::rng()),
            Source::Seeded(rng) => draw(&mut *rng.lock()),
        }
    }
}

impl fmt::Debug for Entropy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.0 {
            Source::System => "Entropy(system)",
            Source::Seeded(_) => "Entropy(seeded)",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_gives_the_same_numbers() {
        let draw = |entropy: Entropy| (entropy.u64(), entropy.u128(), entropy.below(1_000));
        assert_eq!(draw(Entropy::seeded(7)), draw(Entropy::seeded(7)));
        assert_ne!(draw(Entropy::seeded(7)), draw(Entropy::seeded(8)));
    }

    #[test]
    fn clones_share_the_stream() {
        let first = Entropy::seeded(7);
        let second = first.clone();
        assert_ne!(first.u64(), second.u64());
    }

    #[test]
    fn below_stays_below_its_bound() {
        let entropy = Entropy::seeded(1);
        assert!((0..1_000).all(|_| entropy.below(3) < 3));
        assert_eq!(entropy.below(1), 0);
        assert_eq!(entropy.below(0), 0);
    }
}
