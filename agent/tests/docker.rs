//! Tests of the agent's engine against a real Docker daemon, at `BERTH_TEST_DOCKER_HOST` or on the default socket.
//! Without Docker, each test prints that it was skipped.
//!
//! The only image is built locally from the host's static busybox, so the tests need no registry.

#[path = "docker/fields.rs"]
mod fields;
#[path = "docker/foreign_containers.rs"]
mod foreign_containers;
#[path = "docker/host.rs"]
mod host;
#[path = "docker/image.rs"]
mod image;
#[path = "docker/lifecycle.rs"]
mod lifecycle;
#[path = "docker/network.rs"]
mod network;
#[path = "docker/options.rs"]
mod options;
#[path = "docker/process.rs"]
mod process;
#[path = "docker/sandbox.rs"]
mod sandbox;
#[path = "docker/strays.rs"]
mod strays;
#[path = "docker/volumes.rs"]
mod volumes;
