//! The timing of host leases, which keep a service with `atMostOne` from running twice.
//!
//! A controller grants a lease only from a linearized state in which the host is connected. So every lease of a lost host
//! began before the host was declared lost.

use std::time::Duration;

/// The attribute of instances that stop fenced tasks when their lease expires.
pub const CAPABILITY: &str = "berth.capability.fencing";

/// How long a lease lasts: enough for a leader election or an agent restart.
pub const DURATION: Duration = Duration::from_secs(20);

/// Time between the stop signal and SIGKILL after a lease has expired.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Allowance for clock differences between controllers, and for a busy host.
const MARGIN: Duration = Duration::from_secs(10);

/// How long after a host was declared lost its fenced tasks have certainly exited.
pub const FENCED_AFTER: Duration = DURATION.saturating_add(STOP_TIMEOUT).saturating_add(MARGIN);
