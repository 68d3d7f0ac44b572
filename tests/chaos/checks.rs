//! The invariant checks of a chaos run. The checks in the `exclusive` module run all the time, `calm` runs while faults last, and
//! the other checks run after each round of faults.

pub(crate) mod calm;
pub(crate) mod disruption;
pub(crate) mod durability;
pub(crate) mod exclusive;
pub(crate) mod leaks;
pub(crate) mod monitoring;
pub(crate) mod recovery;
