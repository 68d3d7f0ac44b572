//! HTTP: client connections, rules, forwarding and connections to targets.

pub(crate) mod access_log;
pub(crate) mod cookie;
pub(crate) mod escape;
pub(crate) mod forward;
pub(crate) mod headers;
pub(crate) mod jwt;
pub(crate) mod parking;
pub(crate) mod path;
pub(crate) mod pattern;
pub(crate) mod pool;
pub(crate) mod relay;
pub(crate) mod response;
pub(crate) mod rule;
pub(crate) mod server;
pub(crate) mod stream;
pub(crate) mod upstream;
