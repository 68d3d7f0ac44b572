//! The arithmetic of a rolling deployment: computes from task counts how many tasks to start and to stop.
//!
//! A service's tasks fall into four categories. *Current* tasks belong to the primary deployment and stay. *Old* tasks
//! belong to deployments that are being replaced. *Draining* and *unhealthy* tasks belong to the primary deployment but
//! must still be replaced, because their instance is draining or their health check fails. Tasks that are not RUNNING
//! are counted only if they are current: in the other categories they serve no traffic and are stopped unconditionally.
//!
//! Invariants: starts never take the number of RUNNING and PENDING tasks above the ceiling (`maximumPercent`), and
//! stops never take the number of healthy tasks below the floor (`minimumHealthyPercent`). Source: ECS API,
//! `deploymentConfiguration`.

/// A service's actual and desired task counts. A RUNNING task counts as healthy only if it is known to be. Unknown
/// health counts as not healthy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    /// The desired number of tasks of the primary deployment.
    pub(super) desired: u32,
    /// The minimum number of healthy tasks.
    pub(super) min_healthy: u32,
    /// The maximum number of RUNNING and PENDING tasks.
    pub(super) max_running: u32,
    /// The number of RUNNING and PENDING tasks of every category, including those that are stopping.
    pub(super) occupied: u32,
    /// The number of tasks in `occupied` that will stop without further action, and so free room under
    /// `maximumPercent`.
    pub(super) leaving: u32,
    /// The number of the primary deployment's tasks that are not due to stop, including PENDING ones.
    pub(super) current: u32,
    /// The number of the primary deployment's tasks that are meant to keep running and are confirmed to exist. Only
    /// these can safely be counted as surplus.
    pub(super) current_settled: u32,
    /// The number of tasks in `current_settled` that are healthy.
    pub(super) current_healthy: u32,
    /// The number of running tasks of old deployments that are not known to be healthy.
    pub(super) old_not_healthy: u32,
    /// The number of healthy tasks of old deployments.
    pub(super) old_healthy: u32,
    /// The number of tasks of the primary deployment whose health check fails.
    pub(super) unhealthy: u32,
    /// The number of running tasks on DRAINING instances that are not known to be healthy.
    pub(super) draining_not_healthy: u32,
    /// The number of healthy tasks on DRAINING instances.
    pub(super) draining_healthy: u32,
}

/// The number of tasks to start now, and the number that must wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Starts {
    /// The number of tasks to start now.
    pub(super) now: u32,
    /// The number of further tasks that are needed but cannot start. `maximumPercent` would block them even after the
    /// stopping tasks have ended.
    pub(super) blocked: u32,
}

/// The number of tasks to stop in each category.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Stops {
    pub(super) old_not_healthy: u32,
    pub(super) old_healthy: u32,
    pub(super) unhealthy: u32,
    pub(super) draining_not_healthy: u32,
    pub(super) draining_healthy: u32,
    /// Surplus tasks of the primary deployment that are not known to be healthy.
    pub(super) current_not_healthy: u32,
    /// Surplus tasks of the primary deployment that are healthy.
    pub(super) current_healthy: u32,
}

// === impl Counts ===

impl Counts {
    /// Computes how many tasks to start: as many of the missing tasks as `maximumPercent` allows.
    pub(super) fn starts(&self) -> Starts {
        let wanted = self.desired.saturating_sub(self.current);
        let room = self.max_running.saturating_sub(self.occupied);
        let room_soon = self.max_running.saturating_sub(self.occupied - self.leaving);
        Starts { now: wanted.min(room), blocked: wanted.saturating_sub(room_soon) }
    }

    /// Computes how many tasks the service can do without. `waiting` new tasks cannot start until others stop, so that
    /// many unhealthy tasks make way for them. Any other task makes way only for a prepared replacement, which
    /// `service::stop_first` plans.
    pub(super) fn stops(&self, waiting: u32) -> Stops {
        let mut healthy = self.current_healthy + self.old_healthy + self.draining_healthy;
        let mut stops = Stops::default();

        // Tasks that are not known to be healthy may be the only ones serving.
        let needed = self.desired.saturating_sub(healthy);
        stops.old_not_healthy = self.old_not_healthy.saturating_sub(needed);
        let spare = (self.unhealthy + self.draining_not_healthy).saturating_sub(needed);
        stops.unhealthy = self.unhealthy.min(spare.max(waiting.saturating_sub(stops.old_not_healthy)));
        stops.draining_not_healthy = self.draining_not_healthy.min(spare.saturating_sub(stops.unhealthy));

        stops.old_healthy = self.old_healthy.min(healthy.saturating_sub(self.desired));
        healthy -= stops.old_healthy;
        stops.draining_healthy = self.draining_healthy.min(healthy.saturating_sub(self.desired));
        healthy -= stops.draining_healthy;

        let surplus = self.current_settled.saturating_sub(self.desired);
        stops.current_not_healthy = surplus.min(self.current_settled - self.current_healthy);
        let rest = (surplus - stops.current_not_healthy).min(self.current_healthy);
        stops.current_healthy = rest.min(healthy.saturating_sub(self.min_healthy));
        stops
    }
}

#[cfg(test)]
mod tests;
