//! The commands that `berth --help` lists as "Administration commands".

pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod controller;
pub(crate) mod reconciler;
pub(crate) mod rotate;
