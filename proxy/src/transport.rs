//! Sockets, copying between them, and their timeouts.

pub(crate) mod cork;
pub(crate) mod keepalive;
pub(crate) mod protocol;
pub(crate) mod proxy_protocol;
pub(crate) mod socket;
pub mod socket_store;
pub(crate) mod splice;
pub(crate) mod target;
pub(crate) mod timeout;
