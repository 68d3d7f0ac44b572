//! Systems Manager: the handlers for parameters and sessions.

pub(crate) mod definition;
mod parameter;
mod permissions;
mod public;
mod session;
