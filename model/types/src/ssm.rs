//! Systems Manager: parameters and sessions.

pub mod command;
pub mod limits;
pub mod parameter;
