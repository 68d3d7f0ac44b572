//! The virtual IPs of load balancers.

pub(crate) mod address;
pub(crate) mod arp;
pub(crate) mod conflict;
pub(crate) mod takeover;
