//! TLS with clients, with targets and between proxies.

pub(crate) mod certificates;
pub(crate) mod client;
pub(crate) mod identity;
pub(crate) mod server;
pub(crate) mod tunnel;
pub(crate) mod upstream;
