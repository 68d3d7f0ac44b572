//! Systems Manager: the handlers for parameters and sessions.

pub(super) mod definition;
mod parameter;
mod permissions;
mod public;
mod session;
