//! Validates requests to Systems Manager.

pub mod parameter;
pub mod session;
