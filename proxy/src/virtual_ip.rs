//! The virtual IPs of load balancers.

pub(crate) mod address;
pub(crate) mod arp;
pub(crate) mod conflict;
mod ipv6;
pub(crate) mod takeover;
