//! The HTTP protocol, independent of the routing table: parsing, matching and connections to targets.

pub(crate) mod cookie;
pub(crate) mod escape;
pub(crate) mod fault;
pub(crate) mod front;
pub(crate) mod hop_by_hop;
pub(crate) mod interim;
pub(crate) mod jwt;
pub(crate) mod parking;
pub(crate) mod path;
pub(crate) mod pattern;
pub(crate) mod relay;
pub(crate) mod session;
pub(crate) mod status;
pub(crate) mod stream;
pub(crate) mod upstream;
