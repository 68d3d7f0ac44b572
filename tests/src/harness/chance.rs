//! Seeded choices, for tests that draw what they do.

use berth_process::entropy::Entropy;

/// Draws from a deck that is refilled with `all` when it is empty, so that every card occurs before any occurs again.
pub fn draw<T: Copy>(random: &Entropy, deck: &mut Vec<T>, all: &[T]) -> T {
    if deck.is_empty() {
        deck.extend(all);
    }
    deck.swap_remove(index(random, deck.len()))
}

/// Returns any of `all`.
pub fn pick<T: Copy>(random: &Entropy, all: &[T]) -> T {
    all[index(random, all.len())]
}

/// Returns a number below `len`.
pub fn index(random: &Entropy, len: usize) -> usize {
    random.below(len as u64) as usize
}
