//! CloudFormation's template language and resource types. The state of stacks is in the model, and the controller runs them.
//!
//! This crate does no I/O of its own: resource types reach the API through [`Api`].
#![forbid(unsafe_code)]

mod api;
pub mod blueprint;
pub mod dynamic;
pub mod limits;
pub mod nested;
pub mod resource;
pub mod template;

pub use api::{Api, Failure};
