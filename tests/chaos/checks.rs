//! The invariant checks of a chaos run. `exclusive` runs all the time, and the others after each round of faults.

pub(crate) mod durability;
pub(crate) mod exclusive;
pub(crate) mod leaks;
pub(crate) mod recovery;
