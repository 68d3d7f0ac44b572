//! The stored state of services that sleep when idle, or expire.
//!
//! A service with a desired count of 0 is either asleep or stopped. Only scaling puts it to sleep, and only a sleeping
//! service wakes. An operator who sets a count, even 0, ends the sleep.

use serde::{Deserialize, Serialize};

use super::{Bounds, Tables, Target};
use crate::core::id::ServiceKey;
use crate::core::time::Timestamp;

/// The feature level from which services can sleep and expire.
pub const LEVEL: u32 = 21;

/// When a service sleeps and expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lifetime {
    /// The time without a request after which the service sleeps.
    pub idle_s: Option<u32>,
    pub expires_at: Option<Timestamp>,
    /// The desired count that a sleeping service had. `None` unless it is asleep.
    pub count_before_sleep: Option<u32>,
}

// === impl Tables ===

impl Tables {
    pub fn lifetime(&self, service: &ServiceKey) -> Lifetime {
        self.lifetimes.get(service).copied().unwrap_or_default()
    }

    /// Returns whether a service has no tasks because it is idle, which is not an outage.
    pub fn is_asleep(&self, service: &ServiceKey) -> bool {
        self.lifetime(service).count_before_sleep.is_some()
    }

    /// Returns the desired count with which a service would wake, or `None` if it is not asleep or its maximum is 0.
    pub fn wake_count(&self, service: &ServiceKey) -> Option<u32> {
        let before = self.lifetime(service).count_before_sleep?;
        Some(self.target(service).map_or(before, |target| target.bounds.clamp(1))).filter(|count| *count > 0)
    }

    /// Ends a service's sleep if it can wake, and returns the desired count that the caller must set.
    pub fn wake(&mut self, service: &ServiceKey) -> Option<u32> {
        self.wake_count(service).inspect(|_| self.set_count_before_sleep(service, None))
    }

    pub fn set_count_before_sleep(&mut self, service: &ServiceKey, count: Option<u32>) {
        let known = self.lifetime(service);
        if known.idle_s.is_some() {
            self.lifetimes.insert(service.clone(), Lifetime { count_before_sleep: count, ..known });
        }
    }

    /// Returns the bounds for scaling policies. They leave the last task of a service with an idle time alone, because
    /// low load does not mean that there are no requests.
    pub fn policy_bounds(&self, target: &Target, desired_count: u32) -> Bounds {
        let keeps_one =
            desired_count > 0 && target.bounds.max > 0 && self.lifetime(&target.service).idle_s.is_some();
        Bounds { min: target.bounds.min.max(keeps_one.into()), ..target.bounds }
    }
}
