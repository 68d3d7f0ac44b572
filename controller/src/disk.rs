//! The rules for a controller's disk, which Raft and the stores share.

pub(crate) mod budget;
pub(crate) mod set_aside;
