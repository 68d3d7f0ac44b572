//! Systems Manager: parameters and sessions.

pub(crate) mod apply;
pub mod command;
pub mod limits;
pub mod parameter;
pub mod validate;
mod view;
