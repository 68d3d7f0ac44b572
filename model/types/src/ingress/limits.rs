//! The limits of ingress.

/// The most hosts that the ingress program is given, so that their DNS records fit into one packet.
pub const INGRESS_HOSTS: usize = 8;

/// The most options, named hosts or addresses of the ingress program. A request with more is rejected.
pub const INGRESS_LIST_ITEMS: usize = 32;

/// The longest token or option of the ingress program. A longer one is rejected, and a longer error is cut.
pub const INGRESS_TEXT_BYTES: usize = 2_048;

/// The most CIDR blocks in a list of trusted proxies. A request with more is rejected.
pub const TRUSTED_RANGES: usize = 256;

/// The longest time, in seconds, that a withdrawn host may be set to wait for its last clients.
pub const INGRESS_DRAIN_SECONDS: u32 = 3_600;

/// The number of hosts that check the public ports of each host.
pub const PORT_WITNESSES: usize = 2;

/// The most public ports of a host that are checked: 80, 443 and the lowest others.
pub const CHECKED_PORTS: usize = 8;

/// The most load balancers whose ports are checked, because the ports are listed at every heartbeat of every host.
pub const CHECKED_BALANCERS: usize = 100;
