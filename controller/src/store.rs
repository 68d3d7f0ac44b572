//! Data that is stored on the controllers' disks, outside the Raft log.

pub(crate) mod audit;
pub(crate) mod backups;
pub mod blobs;
pub(crate) mod copies;
mod epoch;
pub mod logs;
pub mod metrics;
pub(crate) mod prometheus;
mod s3_client;
pub(crate) mod warning;
