//! Machine drivers, which create, list and delete the machines of Auto Scaling groups.
//!
//! [`Drivers`] represents the operator's configuration file, and a [`Driver`] one table in it. Each call has a timeout,
//! and its result is validated. A driver stores nothing in the controller, because any controller may become the
//! leader. `docs/operate/capacity.md` describes the contract.
//!
//! [`ingress`] and [`dns`] reach other systems of the operator, for both the controller and the CLI.
#![forbid(unsafe_code)]

mod backend;
pub mod bootstrap;
pub mod check;
mod child;
mod config;
mod contract;
pub mod dns;
mod driver;
pub mod exec;
pub mod ingress;
mod libvirt;
mod limits;
pub mod local;
mod shape;
mod ssh;
mod validate;

pub use backend::Backend;
pub use config::{ConfigError, Drivers};
pub use contract::{
    CLUSTER_TAG, Code, Create, Description, Error, Join, Machine, Notice, Shape, State, feature,
};
pub use driver::{Driver, Verb};
#[doc(hidden)]
pub use {libvirt::fuzz as fuzz_virsh, ssh::fuzz as fuzz_ssh};
