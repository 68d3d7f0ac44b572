//! The routing table, its target groups, and the choice of a target.

pub(crate) mod access;
pub(crate) mod candidates;
pub(crate) mod counters;
pub(crate) mod group;
pub(crate) mod outlier;
pub(crate) mod pool;
pub(crate) mod routes;
pub(crate) mod rule;
pub(crate) mod signal;
pub(crate) mod target;
