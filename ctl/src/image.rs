//! Builds images with the local Docker and pushes them to the cluster's registry.
//!
//! Images travel through `docker save` and the ECR API, so Docker needs no login, certificate or route to the cluster.

mod archive;
mod blob;
mod build;
mod cache;
pub(crate) mod digest;
mod docker;
mod limits;
pub(crate) mod name;
mod platform;
pub(crate) mod ports;
mod push;
mod repository;
mod source;
pub(crate) mod volumes;

pub(crate) use build::{Build, Dockerfile, build};
pub(crate) use platform::Architecture;
pub(crate) use push::{Mode, push};
pub(crate) use repository::Repository;
pub(crate) use source::Source;
