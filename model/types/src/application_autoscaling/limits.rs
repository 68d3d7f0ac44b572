//! The limits of Application Auto Scaling, and what happens when each is reached.
//!
//! Manual section: Application Auto Scaling.

/// The number of scaling activities retained per service. Older activities are deleted.
pub const ACTIVITIES_PER_SERVICE: usize = 200;

/// The maximum number of scalable targets in a region. Registering more is rejected. Source for this and the following
/// limits: Application Auto Scaling user guide, "Quotas".
pub const SCALABLE_TARGETS: usize = 3_000;

/// The maximum number of scaling policies per scalable target. Creating more is rejected.
pub const POLICIES_PER_TARGET: usize = 50;

/// The maximum number of scheduled actions per scalable target. Creating more is rejected.
pub const SCHEDULED_ACTIONS_PER_TARGET: usize = 200;

/// The maximum number of step adjustments per policy. A policy with more is rejected.
pub const STEPS_PER_POLICY: usize = 20;

/// The shortest idle time of a service that sleeps, in seconds. A shorter one is rejected.
pub const MIN_IDLE_SECONDS: u32 = 5;

/// The maximum size of a predictive scaling policy. A larger one is rejected.
pub const PREDICTIVE_POLICY_BYTES: usize = 16 * 1024;
