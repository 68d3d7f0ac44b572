//! Communication with the controllers, and the cached configuration.

pub(crate) mod cache;
pub(crate) mod connector;
pub(crate) mod credential;
mod fallback;
pub(crate) mod log_delivery;
pub(crate) mod replica;
mod reporter;
pub(crate) mod session;
