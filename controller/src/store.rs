//! Data that is stored on the controllers' disks, outside the Raft log.

pub mod logs;
pub mod metrics;
