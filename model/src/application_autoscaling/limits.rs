//! The limits of Application Auto Scaling, and what happens when each is reached.

/// What became of a service that scales by itself; older ones are forgotten.
pub const ACTIVITIES_PER_SERVICE: usize = 200;

/// Services that scale by themselves, policies of one, scheduled actions of one, and steps of a policy; one more is refused. Source: Application
/// Auto Scaling user guide, "Quotas".
pub const SCALABLE_TARGETS: usize = 3_000;

/// See [`SCALABLE_TARGETS`].
pub const POLICIES_PER_TARGET: usize = 50;

/// See [`SCALABLE_TARGETS`].
pub const SCHEDULED_ACTIONS_PER_TARGET: usize = 200;

/// See [`SCALABLE_TARGETS`].
pub const STEPS_PER_POLICY: usize = 20;
