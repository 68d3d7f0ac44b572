//! Builds images with the local Docker and pushes them to the cluster's registry.
//!
//! Images travel through this program and the ECR API, so Docker needs no login, certificate or route to the cluster.

mod archive;
mod blob;
mod build;
mod cache;
pub mod digest;
mod docker;
mod export;
mod limits;
mod loopback;
pub mod name;
mod platform;
pub mod ports;
mod push;
mod repository;
mod source;
mod temporary_tag;
pub mod volumes;

pub(crate) use build::build_shared;
pub use build::{Build, Dockerfile, build};
pub use platform::Architecture;
pub use push::push;
pub use repository::{Mode, Repository};
pub use source::Source;
