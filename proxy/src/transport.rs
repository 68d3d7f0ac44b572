//! TCP and UDP: listening sockets, relayed connections and their timeouts.

pub(crate) mod cork;
pub(crate) mod keepalive;
pub(crate) mod listener;
pub(crate) mod proxy_protocol;
pub(crate) mod socket;
pub mod socket_store;
pub(crate) mod splice;
pub(crate) mod tcp;
pub(crate) mod timeout;
pub(crate) mod udp;
