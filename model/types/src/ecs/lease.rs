//! The timing of host leases, which keep a service with `atMostOne` from running two tasks at once.
//!
//! A controller grants a lease only after a linearizable read shows that the host is connected. So every lease of a
//! lost host began before the host was declared lost.

use std::time::Duration;

/// The attribute of instances whose agent stops fenced (`atMostOne`) tasks when the host's lease expires.
pub const CAPABILITY: &str = "berth.capability.fencing";

/// The duration of a host lease: long enough to outlast a leader election or an agent restart.
pub const DURATION: Duration = Duration::from_secs(20);

/// Time between the stop signal and SIGKILL after a lease has expired.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Allowance for clock differences between controllers, and for a busy host.
const MARGIN: Duration = Duration::from_secs(10);

/// Once a host has been declared lost for this long, its fenced (`atMostOne`) tasks have certainly exited.
pub const FENCED_AFTER: Duration = DURATION.saturating_add(STOP_TIMEOUT).saturating_add(MARGIN);
