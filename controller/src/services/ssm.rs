//! Systems Manager: the handlers for parameters and sessions.

mod parameter;
mod session;
