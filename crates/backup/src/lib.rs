//! Copies data: into and out of repositories in restic's format, and from one host to another. See
//! docs/design/volumes-and-backups.md.
//!
//! Everything here blocks, and opens no connection. Controllers use [`repository`]. The volume tool of a host uses
//! [`volume`] and [`transfer`], and talks [`protocol`] on its standard streams.
#![forbid(unsafe_code)]

mod archive;
mod backend;
mod blocks;
mod capture;
mod download;
mod entry;
mod file_system;
pub mod protocol;
pub mod repository;
mod spool;
pub mod transfer;
mod unpack;
pub mod volume;

pub use entry::STAGING;
pub use file_system::FileSystem;
pub use unpack::SINGLE_FILE;

#[cfg(test)]
mod tests;
